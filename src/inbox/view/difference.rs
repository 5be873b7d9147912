//! Tells apart the requests of a list that have the same title.

use std::collections::{BTreeSet, HashMap};

use approval_api::display::groups::{self, Fields};
use approval_core::policy::Policy;

use super::{
    card::Card,
    text::{isolated, sentence},
};
use crate::proto::convert;

/// The maximum length of a name or a value. The request's page has all of it.
const MAX_CHARS: usize = 60;

/// Sets the `difference` of the cards that share their title with another.
pub(in crate::inbox) fn distinguish(cards: &mut [Card], policy: &Policy) {
    let mut by_title: HashMap<String, Vec<&mut Card>> = HashMap::new();
    for card in cards.iter_mut().filter(|card| card.summary.erase_time.is_none()) {
        by_title.entry(card.title.clone()).or_default().push(card);
    }
    for same in by_title.into_values().filter(|same| same.len() > 1) {
        let mut all: Vec<Fields> = Vec::new();
        for card in &same {
            let action =
                policy.actions().iter().find(|(name, _)| name.as_str() == card.summary.action);
            let rule = action.map(|(_, rule)| convert::presentation(rule)).unwrap_or_default();
            all.push(groups::fields(&card.context, &rule));
        }
        let Some(name) = first_difference(&all) else { continue };
        let label = isolated(&abbreviate(name));
        for (card, fields) in same.into_iter().zip(&all) {
            card.difference = sentence(&match fields.get(name) {
                Some(value) => format!("{label}: {}", isolated(&abbreviate(value))),
                None => format!("no {label}"),
            });
        }
    }
}

fn first_difference(all: &[Fields]) -> Option<&str> {
    let names: BTreeSet<&str> = all.iter().flat_map(|one| one.keys()).map(String::as_str).collect();
    names.into_iter().find(|name| all.windows(2).any(|two| two[0].get(*name) != two[1].get(*name)))
}

/// The beginning of the first line, with an ellipsis if there is more.
fn abbreviate(text: &str) -> String {
    let start: String = text.chars().take_while(|c| *c != '\n').take(MAX_CHARS).collect();
    if start == text.trim_end_matches('\n') { start } else { start + "…" }
}

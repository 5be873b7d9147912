//! Tells apart the requests of a list that have the same title.

use approval_display::{difference::differences, groups, parameters::rule_for};
use approval_policy::Policy;
use approval_service::proto::policy::presentation;

use super::{
    card::Card,
    text::{isolated, sentence},
};

/// Sets the `difference` of the cards that share their title with another.
pub(crate) fn distinguish(cards: &mut [Card], policy: &Policy) {
    let fields = |card: &Card| {
        let action = policy.actions().iter().find(|(name, _)| name.as_str() == card.summary.action);
        let rule = action.map(|(_, rule)| presentation(rule)).unwrap_or_default();
        groups::fields(&card.context, &rule_for(&card.summary, &rule))
    };
    let texts = differences(&*cards, |card| &card.summary, fields, isolated);
    for (card, text) in cards.iter_mut().zip(texts) {
        card.difference = sentence(&text);
    }
}

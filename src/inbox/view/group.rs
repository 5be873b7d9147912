//! Requests of one requester for one action: one row of the list, which leads to them.

use std::{borrow::Cow, collections::HashMap};

use approval_api::digest::Context;
use approval_core::{
    approval::Approval,
    policy::{severity::Severity, title},
};
use serde_json::value::RawValue;

use super::{
    card::Card,
    text::{self, Html, sentence},
};
use crate::proto::links::link;

/// Fewer requests have a row each.
const MIN_GROUP_SIZE: usize = 3;

/// A group shows this many titles, since its action alone does not say which commands wait.
const MAX_TITLES: usize = 3;

/// The fields of a query that select the requests of one requester.
pub(in crate::inbox) const REQUESTER: &str = "requester";
pub(in crate::inbox) const ON_BEHALF_OF: &str = "on_behalf_of";

pub(in crate::inbox) enum ListRow {
    One(Box<Card>),
    Several(Group),
}

pub(in crate::inbox) struct Group {
    pub(in crate::inbox) heading: Html,
    /// The first distinct titles, if they name values of the context.
    pub(in crate::inbox) titles: Vec<String>,
    pub(in crate::inbox) link: String,
    /// The time left of the one that expires first.
    pub(in crate::inbox) time_left: String,
    pub(in crate::inbox) colour: &'static str,
    /// How many have other values than the rest.
    pub(in crate::inbox) unusual: usize,
}

/// What the requests of a group share.
#[derive(PartialEq, Eq, Hash)]
struct GroupKey<'a>(&'a str, &'a str, &'a str);

impl<'a> GroupKey<'a> {
    fn of(approval: &'a Approval) -> Self {
        let operation = &approval.request.operation;
        let on_behalf_of = operation.on_behalf_of.as_ref().map_or("", |name| name.as_str());
        Self(operation.action.as_str(), operation.requested_by.as_str(), on_behalf_of)
    }
}

/// The rows of some requests, in their order. A group stands where its first request does. A
/// request of high severity always has its own row.
pub(in crate::inbox) fn rows(requests: Vec<(&Approval, Card)>) -> Vec<ListRow> {
    let mut sizes: HashMap<GroupKey<'_>, Vec<&Context>> = HashMap::new();
    let mut titles: HashMap<GroupKey<'_>, Vec<String>> = HashMap::new();
    for (approval, card) in &requests {
        if !card.is_severe {
            let titles = titles.entry(GroupKey::of(approval)).or_default();
            if card.title_has_values && titles.len() < MAX_TITLES && !titles.contains(&card.title) {
                titles.push(card.title.clone());
            }
            sizes
                .entry(GroupKey::of(approval))
                .or_default()
                .push(&approval.request.operation.context);
        }
    }
    let mut rows = Vec::new();
    for (approval, card) in requests {
        let key = GroupKey::of(approval);
        match sizes.get_mut(&key) {
            Some(contexts) if !card.is_severe && contexts.len() >= MIN_GROUP_SIZE => {
                let titles = titles.remove(&key).unwrap_or_default();
                rows.push(ListRow::Several(Group::new(approval, &card, contexts, titles)));
                // The others are in this row.
                contexts.clear();
            }
            Some(contexts) if !card.is_severe && contexts.is_empty() => {}
            _ => rows.push(ListRow::One(Box::new(card))),
        }
    }
    rows
}

impl Group {
    fn new(first: &Approval, card: &Card, contexts: &[&Context], titles: Vec<String>) -> Self {
        let GroupKey(action, requester, on_behalf_of) = GroupKey::of(first);
        let who = match on_behalf_of {
            "" => format!("by {}", text::name(requester)),
            name => format!("for {}", text::name(name)),
        };
        let words = title::words(&first.request.operation.action);
        let fields = [("action", action), (REQUESTER, requester), (ON_BEHALF_OF, on_behalf_of)];
        Self {
            heading: sentence(&format!("{words}: {}, {who}", contexts.len())),
            titles,
            link: link("/", &first.request.namespace, &fields),
            time_left: card.time_left.clone(),
            colour: card.colour,
            unusual: unusual(contexts).into_iter().filter(|is_unusual| *is_unusual).count(),
        }
    }
}

/// Which of some contexts have other values than the rest. Where most share a value, the others
/// stand out. Where each has its own, such as an id, none does.
pub(in crate::inbox) fn unusual(contexts: &[&Context]) -> Vec<bool> {
    type Members<'a> = HashMap<Cow<'a, str>, &'a RawValue>;
    let all: Vec<Members<'_>> =
        contexts.iter().map(|one| serde_json::from_str(one.as_str()).unwrap_or_default()).collect();
    let mut counts: HashMap<(&str, &str), usize> = HashMap::new();
    let mut named: HashMap<&str, usize> = HashMap::new();
    for (name, value) in all.iter().flatten() {
        *counts.entry((name, value.get())).or_default() += 1;
        *named.entry(name).or_default() += 1;
    }
    let is_majority = |count: usize| count * 2 > all.len();
    let usual = counts.iter().filter(|(_, count)| is_majority(**count)).map(|(member, _)| *member);
    let usual: Vec<(&str, &str)> = usual.collect();
    let is_unusual = |members: &Members<'_>| {
        let lacks = |(name, value): &(&str, &str)| {
            members.get(*name).is_none_or(|other| other.get() != *value)
        };
        usual.iter().any(lacks) || members.keys().any(|name| !is_majority(named[&**name]))
    };
    all.iter().map(is_unusual).collect()
}

/// Sorts requests as people should read them: the severe ones first, then those that expire first.
pub(in crate::inbox) fn order(severity: Severity, approval: &Approval) -> impl Ord + use<> {
    (std::cmp::Reverse(severity), approval.status.expire_time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contexts_that_differ_from_the_majority_are_unusual() {
        let unusual = |contexts: &[&str]| {
            let contexts: Vec<Context> =
                contexts.iter().map(|one| Context::from_canonical(one)).collect();
            unusual(&contexts.iter().collect::<Vec<_>>())
        };
        let ids = [r#"{"id":1}"#, r#"{"id":2}"#, r#"{"id":3}"#];
        assert_eq!(unusual(&ids), [false; 3]);
        let forced = [
            r#"{"force":false,"id":1}"#,
            r#"{"force":true,"id":2}"#,
            r#"{"force":false,"id":3}"#,
            r#"{"force":false,"id":4,"prod":1}"#,
            r#"{"id":5}"#,
        ];
        assert_eq!(unusual(&forced), [false, true, false, true, true]);
    }
}

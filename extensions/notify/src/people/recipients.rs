//! Who gets a direct message, and how many.
//!
//! A requester can put any address in `on_behalf_of`. So each requesting principal has its own
//! limits, and principals take turns.

use std::{collections::BTreeMap, time::Duration};

use approval_api::names::{OnBehalfOf, Principal};
use approval_core::approval::people::{Actor, People};
use tokio::time::Instant;

use super::allowance::Allowance;
use crate::channels::Addressee;

/// The prefix of the principals that are Slack users.
const SLACK_AUTHENTICATOR: &str = "slack";

/// How many different people one principal may address in [`REQUESTER_WINDOW`].
const MAX_RECIPIENTS: usize = 30;

/// How many of them may need a lookup. Slack allows the whole app 50 in a minute.
const MAX_LOOKUPS: usize = 10;

const REQUESTER_WINDOW: Duration = Duration::from_mins(1);

/// How long the result of a lookup is used, even if it found nobody.
const CACHE_DURATION: Duration = Duration::from_mins(10);

/// The Slack user of the listed person with this name, or else the name if it is an address.
pub(super) fn addressee(name: &OnBehalfOf, people: &People) -> Option<Addressee> {
    let mut principals = people.listed.iter().flat_map(|person| &person.principals);
    let listed = principals.find(|principal| {
        principal.authenticator() == SLACK_AUTHENTICATOR
            && people.is_name_of(name, &Actor::without_alias(principal))
    });
    if let Some(principal) = listed {
        return Some(Addressee::UserId(principal.subject().to_owned()));
    }

    name.as_str().parse::<lettre::Address>().ok()?;
    Some(Addressee::Address(name.as_str().to_ascii_lowercase()))
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Recipients {
    /// The time and the result of each recent lookup.
    lookups: BTreeMap<Addressee, (Instant, Option<String>)>,
    messages: BTreeMap<Addressee, Allowance>,
    requesters: BTreeMap<Principal, Requester>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Requester {
    /// When it first addressed each person, and whether that needed a lookup.
    addressed: BTreeMap<Addressee, (Instant, bool)>,
    last_served: Option<Instant>,
}

impl Recipients {
    /// Forgets what no longer counts.
    pub(super) fn expire(&mut self, now: Instant) {
        self.lookups.retain(|_, (time, _)| now - *time < CACHE_DURATION);
        self.messages.retain(|_, allowance| allowance.used(now) > 0);
        self.requesters.retain(|_, requester| {
            requester.addressed.retain(|_, (time, _)| now - *time < REQUESTER_WINDOW);
            !requester.addressed.is_empty()
        });
    }

    /// Counts a message against the limits. Returns false, and counts nothing, if it exceeds one.
    /// It counts against the person's allowance until `end`.
    pub(super) fn admit(
        &mut self,
        principal: &Principal,
        to: &Addressee,
        now: Instant,
        end: Instant,
    ) -> bool {
        let addressed = &mut self.requesters.entry(principal.clone()).or_default().addressed;
        let needs_lookup = !self.lookups.contains_key(to);
        let lookups = addressed.values().filter(|(_, was_looked_up)| *was_looked_up).count();
        let is_full = addressed.len() >= MAX_RECIPIENTS || needs_lookup && lookups >= MAX_LOOKUPS;
        if is_full && !addressed.contains_key(to) {
            return false;
        }

        let allowance = self.messages.entry(to.clone()).or_default();
        if !allowance.has_room(now) {
            return false;
        }
        allowance.spend(now, end);
        addressed.entry(to.clone()).or_insert((now, needs_lookup));
        true
    }

    /// When a principal's last message was attempted. The earliest goes next.
    pub(super) fn last_served(&self, principal: &Principal) -> Option<Instant> {
        self.requesters.get(principal)?.last_served
    }

    pub(super) fn mark_served(&mut self, principal: &Principal, now: Instant) {
        self.requesters.entry(principal.clone()).or_default().last_served = Some(now);
    }

    /// The result of a recent lookup: the user's id, or `None` if there is no such member.
    pub(super) fn cached(&self, addressee: &Addressee) -> Option<&Option<String>> {
        self.lookups.get(addressee).map(|(_, user)| user)
    }

    pub(super) fn remember(&mut self, addressee: Addressee, user: Option<String>, now: Instant) {
        self.lookups.insert(addressee, (now, user));
    }
}

#[cfg(test)]
mod tests {
    use approval_core::test_util::example_principal;

    use super::*;

    fn person(number: usize) -> Addressee {
        Addressee::Address(format!("person{number}@example.com"))
    }

    #[test]
    fn addressee_is_a_listed_slack_user_or_an_exact_address() {
        let policy =
            "people = [{ name = 'alice', principals = ['slack:U1'], aliases = ['a@x.example'] }]\n";
        let policy = approval_policy::file::parse(policy).unwrap();

        for (name, expected) in [
            ("alice", Some(Addressee::UserId("U1".to_owned()))),
            ("a@x.example", Some(Addressee::UserId("U1".to_owned()))),
            ("Bob@x.example", Some(Addressee::Address("bob@x.example".to_owned()))),
            ("bob", None),
            ("agent of alice", None),
            ("Bob <bob@x.example>", None),
        ] {
            let found = addressee(&OnBehalfOf::parse(name).unwrap(), policy.people());
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn each_principal_has_its_own_limits_for_a_minute() {
        let mut recipients = Recipients::default();
        let flood = example_principal("flood");
        let now = Instant::now();

        let looked_up =
            (0..100).filter(|n| recipients.admit(&flood, &person(*n), now, now)).count();
        assert_eq!(looked_up, MAX_LOOKUPS);
        assert!(recipients.admit(&example_principal("other"), &person(99), now, now));

        for number in 100..200 {
            recipients.remember(person(number), None, now);
        }
        let cached = (100..200).filter(|n| recipients.admit(&flood, &person(*n), now, now)).count();
        assert_eq!(looked_up + cached, MAX_RECIPIENTS);

        recipients.expire(now + REQUESTER_WINDOW);
        assert!(recipients.admit(&flood, &person(50), now + REQUESTER_WINDOW, now));
        assert!(recipients.cached(&person(100)).is_some());
        recipients.expire(now + CACHE_DURATION);
        assert!(recipients.cached(&person(100)).is_none());
    }
}

//! The counts of one backend, in a bounded amount of memory.

use std::collections::HashMap;

use jiff::Timestamp;

use super::{FieldNames, Group, TrafficOutcome};

/// Maximum number of groups per backend, in memory and in the database.
pub const MAX_GROUPS: usize = 1_000;

/// Maximum number of groups besides the overflow groups, of which there is one per outcome.
pub const MAX_NAMED_GROUPS: usize = MAX_GROUPS - TrafficOutcome::ALL.len();

/// How often the requests of a group were seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Count {
    pub requests: u64,
    pub first_time: Timestamp,
    pub last_time: Timestamp,
    /// The field names of one recent request. Empty for allowed requests.
    pub names: FieldNames,
}

impl Count {
    pub fn once(time: Timestamp, names: FieldNames) -> Self {
        Self { requests: 1, first_time: time, last_time: time, names }
    }

    fn add(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.first_time = self.first_time.min(other.first_time);
        self.last_time = self.last_time.max(other.last_time);
    }
}

/// Counts requests in at most [`MAX_GROUPS`] groups. No request is lost: the rest goes to the
/// overflow groups.
#[derive(Clone, Debug, Default)]
pub struct Tally(HashMap<Group, Count>);

impl Tally {
    pub fn add(&mut self, group: Group, count: Count) {
        if let Some(known) = self.0.get_mut(&group) {
            return known.add(&count);
        }
        // A sender can invent paths but not gated routes, so half of the capacity is reserved for
        // those.
        let is_route = !group.action.is_empty() && group.target.is_empty();
        let limit = if is_route { MAX_NAMED_GROUPS } else { MAX_GROUPS / 2 };
        if self.0.len() < limit || group.is_overflow() {
            self.0.insert(group, count);
        } else if !is_route && !group.action.is_empty() {
            self.add(Group { target: String::new(), ..group }, count);
        } else {
            self.add_to_overflow(group.outcome, count);
        }
    }

    pub fn add_to_overflow(&mut self, outcome: TrafficOutcome, count: Count) {
        self.add(Group::overflow(outcome), Count { names: FieldNames::default(), ..count });
    }

    pub fn into_counts(self) -> Vec<(Group, Count)> {
        self.0.into_iter().collect()
    }
}

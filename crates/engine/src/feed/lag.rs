//! Measures how long tails have been behind their logs.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use approval_api::names::Namespace;
use approval_store::log::Position;

/// For each lagging tail: the end of the log when it was found lagging, and the time of that. The
/// tail has caught up when it reaches that position, even if there are newer events.
#[derive(Default)]
pub(super) struct LagTracker(HashMap<Namespace, (i64, Instant)>);

impl LagTracker {
    /// Compares a tail with its log.
    pub(super) fn observe(
        &mut self,
        namespace: Namespace,
        published: Option<Position>,
        head: Position,
    ) {
        let reached = published.map_or(i64::MIN, |published| published.revision);
        if self.0.get(&namespace).is_some_and(|(goal, _)| reached >= *goal) {
            self.0.remove(&namespace);
        }
        if published == Some(head) {
            self.0.remove(&namespace);
        } else {
            self.0.entry(namespace).or_insert_with(|| (head.revision, Instant::now()));
        }
    }

    /// Keeps only the tails that are still behind the revision that they have to reach.
    pub(super) fn retain(&mut self, is_behind: impl Fn(&Namespace, i64) -> bool) {
        self.0.retain(|namespace, (goal, _)| is_behind(namespace, *goal));
    }

    /// The longest delay of any tail.
    pub(super) fn longest(&self) -> Duration {
        self.0.values().map(|(_, since)| since.elapsed()).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tail_lags_until_it_reaches_the_observed_head() {
        let at = |revision| Position { revision, tag: revision };
        let log = Namespace::default_namespace;
        let since = |lag: &LagTracker| lag.0.get(&log()).map(|(_, since)| *since);

        let mut lag = LagTracker::default();
        lag.observe(log(), Some(at(3)), at(3));
        assert_eq!(since(&lag), None, "it is at the end");

        lag.observe(log(), Some(at(3)), at(5));
        let first = since(&lag).unwrap();
        lag.observe(log(), Some(at(4)), at(9));
        assert_eq!(since(&lag), Some(first), "it has not come to 5");

        lag.observe(log(), Some(at(5)), at(12));
        assert!(since(&lag).unwrap() > first, "it keeps up with a busy log");

        lag.observe(log(), None, at(12));
        assert!(since(&lag).is_some(), "it has yet to begin");

        lag.observe(log(), Some(at(1)), at(1));
        assert_eq!(since(&lag), None, "the log is another one");

        lag.observe(log(), Some(at(1)), at(2));
        lag.retain(|_, _| false);
        assert_eq!(lag.longest(), Duration::ZERO);
    }
}

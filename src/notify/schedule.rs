//! Decides which namespace's events a webhook gets next. Each namespace has at most one turn at a
//! time, which keeps its events in order, and its own backoff.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    time::Duration,
};

use approval_api::names::Namespace;
use approval_store::log::Position;
use jiff::Timestamp;
use tokio::time::Instant;

use super::{
    Delays,
    delivery::{Backoff, SendError},
};

/// The maximum number of concurrent turns, and so of requests to one receiver.
const MAX_TURNS: usize = 16;

/// Retries may hang until their timeout, so they must leave room for other namespaces.
const MAX_RETRY_TURNS: usize = MAX_TURNS / 2;

/// After this many failures without a delivery in between, the receiver counts as down.
const FAILURES_UNTIL_DOWN: usize = 16;

/// The time between two attempts while the receiver is down. It does not grow, because the receiver
/// may only be rejecting some namespaces, and the next attempt may be for another.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// The namespaces with undelivered events.
#[derive(Default)]
pub(super) struct Schedule {
    delays: Delays,

    /// Namespaces whose last turn did not fail.
    ready: VecDeque<Backlog>,
    /// Namespaces whose backoff is over.
    retries: VecDeque<Backlog>,
    backing_off: BTreeMap<(Instant, Namespace), Backlog>,
    /// Every namespace that is queued, backing off, unsubscribed or having its turn, with the time
    /// of its oldest undelivered event once that was read.
    waiting_since: HashMap<Namespace, Option<Timestamp>>,
    turns: usize,
    retry_turns: usize,
    /// The number of namespaces whose last turn failed.
    stuck: usize,
    consecutive_failures: usize,
    last_start: Option<Instant>,
    was_last_a_retry: bool,
    was_last_the_newest: bool,
}

/// The undelivered events of one namespace.
pub(super) struct Backlog {
    pub(super) namespace: Namespace,
    /// All events up to here are delivered.
    pub(super) cursor: Position,
    /// Set if the last turn failed.
    backoff: Option<Backoff>,
}

impl Backlog {
    pub(super) fn is_retry(&self) -> bool {
        self.backoff.is_some()
    }
}

/// The result of a turn.
pub(super) struct Turn {
    pub(super) backlog: Backlog,
    /// Whether the receiver accepted any event.
    pub(super) has_delivered: bool,
    /// The time of the last event that was attempted.
    pub(super) event_time: Option<Timestamp>,
    pub(super) end: TurnEnd,
}

pub(super) enum TurnEnd {
    CaughtUp,
    HasMore,
    /// The event after the cursor was not delivered.
    Failed(SendError),
}

impl Schedule {
    pub(super) fn new(delays: Delays) -> Self {
        Self { delays, ..Self::default() }
    }

    /// Queues a namespace, unless it is scheduled already.
    pub(super) fn insert(&mut self, namespace: Namespace, cursor: Position) {
        if !self.waiting_since.contains_key(&namespace) {
            self.waiting_since.insert(namespace.clone(), None);
            self.ready.push_back(Backlog { namespace, cursor, backoff: None });
        }
    }

    pub(super) fn queue_due_retries(&mut self, now: Instant) {
        while let Some(next) = self.backing_off.first_entry()
            && next.key().0 <= now
        {
            self.retries.push_back(next.remove());
        }
    }

    /// Starts a turn, if the limits allow one. Retries alternate with first attempts.
    pub(super) fn start_turn(&mut self, now: Instant) -> Option<Backlog> {
        let is_recent = self.last_start.is_some_and(|last| now < last + PROBE_INTERVAL);
        if self.turns >= MAX_TURNS || (self.is_receiver_down() && is_recent) {
            return None;
        }
        let is_retry = !self.retries.is_empty()
            && self.retry_turns < MAX_RETRY_TURNS
            && (self.ready.is_empty() || !self.was_last_a_retry);
        let backlog = if is_retry { self.retries.pop_front() } else { self.next_ready() }?;
        self.turns += 1;
        self.retry_turns += usize::from(is_retry);
        self.last_start = Some(now);
        self.was_last_a_retry = is_retry;
        Some(backlog)
    }

    /// While the receiver counts as down, the newest namespace alternates with the oldest. After a
    /// restart, all stuck namespaces are ready again, and a new event must not wait for a probe of
    /// each.
    fn next_ready(&mut self) -> Option<Backlog> {
        let takes_newest = self.is_receiver_down() && !self.was_last_the_newest;
        let backlog = if takes_newest { self.ready.pop_back() } else { self.ready.pop_front() }?;
        self.was_last_the_newest = takes_newest;
        Some(backlog)
    }

    pub(super) fn finish_turn(&mut self, turn: Turn, now: Instant) {
        let Turn { mut backlog, has_delivered, event_time, end } = turn;
        self.turns -= 1;
        let backoff = backlog.backoff.take();
        if backoff.is_some() {
            self.retry_turns -= 1;
            self.stuck -= 1;
        }
        if has_delivered {
            self.consecutive_failures = 0;
        } else if !matches!(end, TurnEnd::Failed(_)) {
            // The webhook subscribes to none of its events, so the turn sent no request.
            self.last_start = None;
        }
        self.waiting_since.insert(backlog.namespace.clone(), event_time);
        match end {
            TurnEnd::CaughtUp => {
                self.waiting_since.remove(&backlog.namespace);
            }
            TurnEnd::HasMore => self.ready.push_back(backlog),
            TurnEnd::Failed(failure) => {
                self.stuck += 1;
                self.consecutive_failures += 1;
                let backoff = backoff.filter(|_| !has_delivered).unwrap_or_default();
                let delay =
                    backlog.backoff.insert(backoff).next_delay(&failure, self.delays.first_retry);
                // The delay after `410 Gone` has no end.
                if let Some(due) = now.checked_add(delay) {
                    self.backing_off.insert((due, backlog.namespace.clone()), backlog);
                }
            }
        }
    }

    /// The namespaces whose turns come next.
    pub(super) fn upcoming(&self, limit: usize) -> Vec<(&Namespace, Option<Position>)> {
        let newest_count = if self.is_receiver_down() { limit / 4 } else { 0 };
        let newest = self.ready.iter().rev().take(newest_count);
        let oldest = self.ready.iter().take(self.ready.len().saturating_sub(newest_count));
        let backlogs = self.retries.iter().take(limit / 2).chain(newest).chain(oldest).take(limit);
        backlogs.map(|backlog| (&backlog.namespace, Some(backlog.cursor))).collect()
    }

    pub(super) fn is_receiver_down(&self) -> bool {
        self.consecutive_failures >= FAILURES_UNTIL_DOWN
    }

    pub(super) fn has_stuck_namespace(&self) -> bool {
        self.stuck > 0
    }

    pub(super) fn oldest_event_time(&self) -> Option<Timestamp> {
        self.waiting_since.values().flatten().min().copied()
    }
}

#[cfg(test)]
mod tests {
    use std::{iter, ops::Range};

    use super::*;

    fn insert(schedule: &mut Schedule, tenants: Range<usize>) {
        for tenant in tenants {
            let namespace = Namespace::parse(tenant.to_string()).unwrap();
            schedule.insert(namespace, Position { revision: 0, tag: 0 });
        }
    }

    fn start_all(schedule: &mut Schedule, now: Instant) -> Vec<Backlog> {
        schedule.queue_due_retries(now);
        iter::from_fn(|| schedule.start_turn(now)).collect()
    }

    fn failed(backlog: Backlog) -> Turn {
        let end = TurnEnd::Failed(SendError::retryable("no"));
        Turn { backlog, has_delivered: false, event_time: None, end }
    }

    fn delivered(backlog: Backlog) -> Turn {
        Turn { backlog, has_delivered: true, event_time: None, end: TurnEnd::HasMore }
    }

    #[test]
    fn receiver_that_is_down_gets_few_attempts_until_one_succeeds() {
        let mut schedule = Schedule::default();
        insert(&mut schedule, 0..20_000);
        let mut now = Instant::now();
        let mut attempts = 0;
        for _ in 0..1_000 {
            for backlog in start_all(&mut schedule, now) {
                attempts += 1;
                schedule.finish_turn(failed(backlog), now);
            }
            now += PROBE_INTERVAL / 10;
        }
        assert_eq!(attempts, MAX_TURNS + 99);
        let probe = schedule.start_turn(now).unwrap();
        schedule.finish_turn(delivered(probe), now);
        assert_eq!(start_all(&mut schedule, now).len(), MAX_TURNS);
    }

    /// A schedule whose first namespaces have failed, so that the receiver counts as down.
    fn with_receiver_down(tenants: Range<usize>, now: Instant) -> Schedule {
        let mut schedule = Schedule::default();
        insert(&mut schedule, tenants);
        for backlog in start_all(&mut schedule, now) {
            schedule.finish_turn(failed(backlog), now);
        }
        assert!(schedule.is_receiver_down());
        schedule
    }

    #[test]
    fn probes_alternate_between_the_newest_and_the_oldest_namespace() {
        let mut now = Instant::now();
        let mut schedule = with_receiver_down(0..1_000, now);
        insert(&mut schedule, 1_000..1_001);
        for expected in ["1000", "16", "999", "17"] {
            assert!(schedule.upcoming(4).iter().any(|(next, _)| next.as_str() == expected));
            now += PROBE_INTERVAL;
            let probe = schedule.start_turn(now).unwrap();
            assert_eq!(probe.namespace.as_str(), expected);
            schedule.finish_turn(failed(probe), now);
        }
    }

    #[test]
    fn turn_that_sends_nothing_does_not_delay_the_next_probe() {
        let start = Instant::now();
        let mut schedule = with_receiver_down(0..1_000, start);
        let now = start + PROBE_INTERVAL;
        for _ in 0..100 {
            let backlog = schedule.start_turn(now).unwrap();
            schedule.finish_turn(Turn { end: TurnEnd::CaughtUp, ..failed(backlog) }, now);
        }
        assert_eq!(start_all(&mut schedule, now).len(), 1);
    }

    #[test]
    fn hanging_retries_leave_turns_for_other_namespaces() {
        let mut schedule = Schedule::default();
        let now = Instant::now();
        insert(&mut schedule, 0..12);
        for backlog in start_all(&mut schedule, now) {
            schedule.finish_turn(failed(backlog), now);
        }
        let later = now + Duration::from_secs(2);
        assert_eq!(start_all(&mut schedule, later).len(), MAX_RETRY_TURNS);
        insert(&mut schedule, 12..100);
        assert_eq!(start_all(&mut schedule, later).len(), MAX_TURNS - MAX_RETRY_TURNS);
    }

    #[test]
    fn new_event_neither_starts_a_second_turn_nor_ends_a_backoff() {
        let mut schedule = Schedule::default();
        let now = Instant::now();
        insert(&mut schedule, 0..1);
        let backlog = schedule.start_turn(now).unwrap();
        insert(&mut schedule, 0..1);
        assert!(start_all(&mut schedule, now).is_empty());
        schedule.finish_turn(failed(backlog), now);
        insert(&mut schedule, 0..1);
        assert!(start_all(&mut schedule, now).is_empty());
    }

    #[test]
    fn busy_namespace_queues_behind_the_others() {
        let mut schedule = Schedule::default();
        let now = Instant::now();
        insert(&mut schedule, 0..2);
        let busy = schedule.start_turn(now).unwrap();
        schedule.finish_turn(delivered(busy), now);
        assert_eq!(schedule.start_turn(now).unwrap().namespace.as_str(), "1");
    }
}

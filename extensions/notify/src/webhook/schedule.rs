//! Decides which namespace's events a webhook gets next. Each namespace has at most one pass at a
//! time, which keeps its events in order. A namespace that fails leaves the schedule, and its
//! cursor's row says when it returns.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use approval_api::names::Namespace;
use approval_service::extension::deliveries::{Backlog, MAX_RETRY_WAIT, Position, Retry};
use jiff::Timestamp;
use tokio::time::Instant;

use crate::delivery::{Backoff, SendError};

/// The maximum number of concurrent passes, and so of requests to one receiver.
const MAX_PASSES: usize = 16;

/// Retries may hang until their timeout, so they must leave room for other namespaces.
const MAX_RETRY_PASSES: usize = MAX_PASSES / 2;

/// After this many failures without a delivery in between, the receiver counts as down.
const FAILURES_UNTIL_DOWN: usize = 16;

/// The time between two attempts while the receiver is down. It does not grow, because the receiver
/// may only be rejecting some namespaces, and the next attempt may be for another.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// The namespaces with undelivered events.
#[derive(Default)]
pub(super) struct Schedule {
    /// Namespaces whose last pass did not fail.
    ready: VecDeque<Backlog>,
    /// Namespaces whose backoff is over.
    retries: VecDeque<Backlog>,
    /// Every namespace that is queued or having its pass, with the time of its oldest undelivered
    /// event once that was read.
    waiting_since: HashMap<Namespace, Option<Timestamp>>,
    passes: usize,
    retry_passes: usize,
    consecutive_failures: usize,
    last_start: Option<Instant>,
    was_last_a_retry: bool,
}

/// The result of a pass.
pub(super) struct Pass {
    pub(super) backlog: Backlog,
    /// Whether the receiver accepted any event.
    pub(super) has_delivered: bool,
    /// The time of the last event that was attempted.
    pub(super) event_time: Option<Timestamp>,
    pub(super) end: PassEnd,
}

pub(super) enum PassEnd {
    CaughtUp,
    HasMore,
    /// The event after the cursor was not delivered.
    Failed(SendError),
}

impl Pass {
    /// The next attempt, if the pass has failed. Even `410 Gone` gets one, because it may come from
    /// a misrouted deployment.
    pub(super) fn retry(&self, first_retry: Duration, now: Instant) -> Option<Retry> {
        let PassEnd::Failed(failure) = &self.end else { return None };
        let earlier = if self.has_delivered { 0 } else { self.backlog.failures };
        let mut backoff = Backoff { failures: earlier as usize, ..Backoff::default() };
        let delay = backoff.next_delay(failure, first_retry);
        Some(Retry {
            failures: earlier + 1,
            due: now + delay.min(MAX_RETRY_WAIT),
            event_time: self.event_time,
        })
    }
}

impl Schedule {
    /// Queues a namespace, unless it is scheduled already.
    pub(super) fn insert(&mut self, backlog: Backlog) {
        if !self.waiting_since.contains_key(&backlog.namespace) {
            self.waiting_since.insert(backlog.namespace.clone(), None);
            let queue = if backlog.failures > 0 { &mut self.retries } else { &mut self.ready };
            queue.push_back(backlog);
        }
    }

    /// Whether a namespace is queued, or its events are being sent.
    pub(super) fn contains(&self, namespace: &Namespace) -> bool {
        self.waiting_since.contains_key(namespace)
    }

    /// Starts a pass, if the limits allow one. Retries alternate with first attempts.
    pub(super) fn start_pass(&mut self, now: Instant) -> Option<Backlog> {
        let is_recent = self.last_start.is_some_and(|last| now < last + PROBE_INTERVAL);
        if self.passes >= MAX_PASSES || (self.is_receiver_down() && is_recent) {
            return None;
        }
        let is_retry = !self.retries.is_empty()
            && self.retry_passes < MAX_RETRY_PASSES
            && (self.ready.is_empty() || !self.was_last_a_retry);
        let backlog = if is_retry { self.retries.pop_front() } else { self.ready.pop_front() }?;
        self.passes += 1;
        self.retry_passes += usize::from(is_retry);
        self.last_start = Some(now);
        self.was_last_a_retry = is_retry;
        Some(backlog)
    }

    pub(super) fn finish_pass(&mut self, pass: Pass) {
        let Pass { backlog, has_delivered, event_time, end } = pass;
        self.passes -= 1;
        self.retry_passes -= usize::from(backlog.failures > 0);
        if has_delivered {
            self.consecutive_failures = 0;
        } else if !matches!(end, PassEnd::Failed(_)) {
            // The webhook subscribes to none of its events, so the pass sent no request.
            self.last_start = None;
        }
        self.waiting_since.remove(&backlog.namespace);
        match end {
            PassEnd::CaughtUp => {}
            PassEnd::HasMore => {
                self.waiting_since.insert(backlog.namespace.clone(), event_time);
                self.ready.push_back(Backlog { failures: 0, ..backlog });
            }
            PassEnd::Failed(_) => self.consecutive_failures += 1,
        }
    }

    /// The namespaces whose passes come next.
    pub(super) fn upcoming(&self, limit: usize) -> Vec<(&Namespace, Option<Position>)> {
        let backlogs = self.retries.iter().take(limit / 2).chain(&self.ready).take(limit);
        backlogs.map(|backlog| (&backlog.namespace, Some(backlog.cursor))).collect()
    }

    pub(super) fn is_receiver_down(&self) -> bool {
        self.consecutive_failures >= FAILURES_UNTIL_DOWN
    }

    pub(super) fn oldest_event_time(&self) -> Option<Timestamp> {
        self.waiting_since.values().flatten().min().copied()
    }
}

#[cfg(test)]
mod tests {
    use std::{iter, ops::Range};

    use super::*;

    fn insert(schedule: &mut Schedule, tenants: Range<usize>, failures: u32) {
        for tenant in tenants {
            let namespace = Namespace::parse(tenant.to_string()).unwrap();
            schedule.insert(Backlog {
                namespace,
                cursor: Position { revision: 0, tag: 0 },
                failures,
            });
        }
    }

    fn start_all(schedule: &mut Schedule, now: Instant) -> Vec<Backlog> {
        iter::from_fn(|| schedule.start_pass(now)).collect()
    }

    fn failed(backlog: Backlog) -> Pass {
        let end = PassEnd::Failed(SendError::retryable("no"));
        Pass { backlog, has_delivered: false, event_time: None, end }
    }

    fn delivered(backlog: Backlog) -> Pass {
        Pass { backlog, has_delivered: true, event_time: None, end: PassEnd::HasMore }
    }

    #[test]
    fn receiver_that_is_down_gets_few_attempts_until_one_succeeds() {
        let mut schedule = Schedule::default();
        insert(&mut schedule, 0..20_000, 0);

        let mut now = Instant::now();
        let mut attempts = 0;
        for _ in 0..1_000 {
            for backlog in start_all(&mut schedule, now) {
                attempts += 1;
                schedule.finish_pass(failed(backlog));
            }
            now += PROBE_INTERVAL / 10;
        }

        assert_eq!(attempts, MAX_PASSES + 99);

        let probe = schedule.start_pass(now).unwrap();
        schedule.finish_pass(delivered(probe));
        assert_eq!(start_all(&mut schedule, now).len(), MAX_PASSES);
    }

    /// A schedule whose first namespaces have failed, so that the receiver counts as down.
    fn with_receiver_down(tenants: Range<usize>, now: Instant) -> Schedule {
        let mut schedule = Schedule::default();
        insert(&mut schedule, tenants, 0);
        for backlog in start_all(&mut schedule, now) {
            schedule.finish_pass(failed(backlog));
        }
        assert!(schedule.is_receiver_down());
        schedule
    }

    #[test]
    fn pass_that_sends_nothing_does_not_delay_the_next_probe() {
        let start = Instant::now();
        let mut schedule = with_receiver_down(0..1_000, start);
        let now = start + PROBE_INTERVAL;
        for _ in 0..100 {
            let backlog = schedule.start_pass(now).unwrap();
            schedule.finish_pass(Pass { end: PassEnd::CaughtUp, ..failed(backlog) });
        }
        assert_eq!(start_all(&mut schedule, now).len(), 1);
    }

    #[test]
    fn hanging_retries_leave_passes_for_other_namespaces() {
        let mut schedule = Schedule::default();
        let now = Instant::now();
        insert(&mut schedule, 0..12, 1);
        assert_eq!(start_all(&mut schedule, now).len(), MAX_RETRY_PASSES);
        insert(&mut schedule, 12..100, 0);
        assert_eq!(start_all(&mut schedule, now).len(), MAX_PASSES - MAX_RETRY_PASSES);
    }

    #[test]
    fn new_event_starts_no_second_pass() {
        let mut schedule = Schedule::default();
        let now = Instant::now();
        insert(&mut schedule, 0..1, 0);
        schedule.start_pass(now).unwrap();
        insert(&mut schedule, 0..1, 0);
        assert!(start_all(&mut schedule, now).is_empty());
    }

    #[test]
    fn busy_namespace_queues_behind_the_others() {
        let mut schedule = Schedule::default();
        let now = Instant::now();
        insert(&mut schedule, 0..2, 0);
        let busy = schedule.start_pass(now).unwrap();
        schedule.finish_pass(delivered(busy));
        assert_eq!(schedule.start_pass(now).unwrap().namespace.as_str(), "1");
    }
}

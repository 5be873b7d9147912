//! Batching: jobs that arrive while a batch is in flight wait, and form the next batch.
//!
//! The callers of a large batch often come back together, shortly after it completes, so the next
//! batch waits briefly for them. Otherwise it would begin with the first caller alone, and the
//! others would need another batch.

use std::collections::HashMap;

use approval_api::names::Namespace;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// Jobs that wait for the same worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lane {
    /// Jobs of all namespaces. They share batches, and these wait only briefly for locks.
    Shared,
    /// Jobs of one namespace, while another transaction has locked its log or one of its approvals.
    /// Only these jobs wait.
    Of(Namespace),
}

/// The waiting jobs of each lane. A lane has an entry only while a worker takes its jobs.
pub(super) struct Queues<J> {
    by_lane: Mutex<HashMap<Lane, Vec<J>>>,
    /// Notified when jobs are added to a lane that already has some.
    joined: Notify,
}

/// The number of callers that we expect soon: the callers of the last batch, and the jobs that
/// waited at its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ExpectedCallers {
    size: usize,
    /// When to stop waiting for them.
    until: Instant,
}

impl ExpectedCallers {
    /// The callers to expect after a batch that began at `began`, answered `answered` callers and
    /// has just finished.
    pub(super) fn after(began: Instant, answered: usize, waiting: usize) -> Self {
        let now = Instant::now();
        Self { size: answered + waiting, until: now + (now - began) }
    }
}

impl<J> Default for Queues<J> {
    fn default() -> Self {
        Self { by_lane: Mutex::default(), joined: Notify::new() }
    }
}

impl<J> Queues<J> {
    /// Adds jobs to a lane. If this returns `true`, the lane has no worker yet, and the caller must
    /// start one.
    #[must_use]
    pub(super) fn push(&self, lane: &Lane, jobs: Vec<J>) -> bool {
        let mut queues = self.by_lane.lock();
        match queues.get_mut(lane) {
            Some(queue) => {
                queue.extend(jobs);
                self.joined.notify_one();
                false
            }
            None => {
                queues.insert(lane.clone(), jobs);
                true
            }
        }
    }

    pub(super) fn waiting(&self, lane: &Lane) -> usize {
        let queues = self.by_lane.lock();
        queues.get(lane).map_or(0, Vec::len)
    }

    /// Waits until the expected callers have joined the lane, or `max_size` of them.
    pub(super) async fn gather(&self, lane: &Lane, expected: ExpectedCallers, max_size: usize) {
        while self.waiting(lane) < expected.size.min(max_size) {
            if timeout_at(expected.until, self.joined.notified()).await.is_err() {
                return;
            }
        }
    }

    /// Takes all waiting jobs. Returns `None` if there are none, and the worker must then exit.
    pub(super) fn take(&self, lane: &Lane) -> Option<Vec<J>> {
        let mut queues = self.by_lane.lock();
        match queues.get_mut(lane) {
            Some(queue) if !queue.is_empty() => Some(std::mem::take(queue)),
            Some(_) | None => {
                queues.remove(lane);
                None
            }
        }
    }

    /// Puts jobs back, in front of those that have arrived since.
    pub(super) fn put_back(&self, lane: &Lane, mut jobs: Vec<J>) {
        if jobs.is_empty() {
            return;
        }
        let mut queues = self.by_lane.lock();
        let queue = queues.entry(lane.clone()).or_default();
        jobs.append(queue);
        *queue = jobs;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batch_waits_for_previous_callers_at_most_as_long_as_previous_batch_took() {
        let queues = Queues::default();
        let lane = Lane::Shared;
        let took = Duration::from_millis(10);
        let began = Instant::now();
        tokio::time::advance(took).await;
        let ended = Instant::now();
        let [single, three] = [1, 3].map(|answered| ExpectedCallers::after(began, answered, 0));

        assert!(queues.push(&lane, vec![1]));
        queues.gather(&lane, single, 128).await;
        assert_eq!(Instant::now(), ended, "a single caller does not wait");

        let late = async {
            tokio::time::sleep(took / 2).await;
            assert!(!queues.push(&lane, vec![2, 3]));
        };
        tokio::join!(queues.gather(&lane, three, 128), late);
        assert_eq!(Instant::now(), ended + took / 2, "all are here");

        queues.gather(&lane, ExpectedCallers::after(began, 9, 0), 3).await;
        assert_eq!(Instant::now(), ended + took / 2, "no more fit into a batch");

        let others = ExpectedCallers::after(ended, 9, 3);
        queues.gather(&lane, others, 128).await;
        assert_eq!(Instant::now(), ended + took, "they do not come back");
    }

    #[test]
    fn each_lane_has_one_worker_that_takes_jobs_in_order() {
        let queues = Queues::default();
        let a = Namespace::parse("a").unwrap();
        let own = Lane::Of(a);
        assert!(queues.push(&Lane::Shared, vec![1]));
        assert!(!queues.push(&Lane::Shared, vec![2]));
        assert!(queues.push(&own, vec![9]), "another lane has another worker");
        assert_eq!(queues.take(&Lane::Shared), Some(vec![1, 2]));
        assert!(!queues.push(&Lane::Shared, vec![4]), "the worker has not ended");
        queues.put_back(&Lane::Shared, vec![3]);
        assert_eq!(queues.take(&Lane::Shared), Some(vec![3, 4]));
        assert_eq!(queues.take(&Lane::Shared), None);
        assert!(queues.push(&Lane::Shared, vec![5]), "the worker has ended");
        assert_eq!((queues.take(&own), queues.take(&own)), (Some(vec![9]), None));
    }
}

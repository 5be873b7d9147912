//! Tracks which logs have changed, so that background jobs need not visit every log each second.
//!
//! Wake-ups name the changed logs. They can be lost, so a sweep also visits all logs: every second
//! in a small installation, and less often the more logs there are.

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use approval_api::{names::Namespace, selector::Selector};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use crate::{Store, StoreError, client::rows::Columns};

/// How much each log adds to the time between two sweeps.
const SWEEP_INTERVAL_PER_LOG: Duration = Duration::from_millis(5);

/// The longest time between two reads of all logs. With a job's own interval, a change without a
/// wake-up is noticed within 30 seconds.
const MAX_SWEEP_INTERVAL: Duration = Duration::from_secs(25);

/// How long the number of logs is cached.
const LOG_COUNT_TTL: Duration = Duration::from_mins(1);

/// Beyond this many changed logs, the job sweeps instead.
const MAX_CHANGED_LOGS: usize = 10_000;

const COUNT_LOGS: &str = "\
SELECT /* count_logs() */ count(*)::integer AS count FROM approval_authority.logs AS l";

/// The logs that one job still has to process.
#[derive(Debug, Default)]
pub struct ChangedLogs {
    changes: Mutex<Changes>,
    inserted: Notify,
}

#[derive(Debug, Default)]
struct Changes {
    namespaces: BTreeSet<Namespace>,
    /// `None`: a sweep is due now.
    last_sweep: Option<Instant>,
}

impl ChangedLogs {
    pub fn insert(&self, namespace: &Namespace) {
        let mut changes = self.changes.lock();
        changes.namespaces.insert(namespace.clone());
        if changes.namespaces.len() > MAX_CHANGED_LOGS {
            *changes = Changes::default();
        }
        self.inserted.notify_one();
    }

    /// Makes the next round a sweep. Call it when wake-ups may have been lost, or a round failed.
    pub fn insert_all(&self) {
        *self.changes.lock() = Changes::default();
        self.inserted.notify_one();
    }

    /// Returns once a log was inserted since this last returned. Only one task may wait.
    pub async fn until_inserted(&self) {
        self.inserted.notified().await;
    }

    /// Whether a wanted log has changed since the last round, or any log may have.
    pub fn may_contain(&self, is_wanted: impl Fn(&Namespace) -> bool) -> bool {
        let changes = self.changes.lock();
        changes.last_sweep.is_none() || changes.namespaces.iter().any(is_wanted)
    }

    /// The logs for the next round, possibly none. Reinsert any that the round does not finish.
    pub async fn take(&self, store: &Store) -> Result<Selector<Namespace>, StoreError> {
        Ok(self.take_at(Instant::now(), store.sweep_interval().await?))
    }

    fn take_at(&self, now: Instant, sweep_interval: Duration) -> Selector<Namespace> {
        let mut changes = self.changes.lock();
        let namespaces = mem::take(&mut changes.namespaces);
        if changes.last_sweep.is_some_and(|last| now < last + sweep_interval) {
            return Selector::Some(namespaces.into_iter().collect());
        }
        changes.last_sweep = Some(now);
        Selector::All
    }
}

/// The number of logs, and when they were counted.
pub(crate) type LogCount = Arc<Mutex<Option<(u32, Instant)>>>;

impl Store {
    /// The shortest time between two visits of all logs by one job: 5 ms for each log, and at most
    /// 25 s.
    pub async fn sweep_interval(&self) -> Result<Duration, StoreError> {
        let cached = *self.log_count.lock();
        let logs = match cached {
            Some((logs, counted)) if counted.elapsed() < LOG_COUNT_TTL => logs,
            Some(_) | None => {
                let lease = self.reading_connection().await?;
                let row = lease.row(COUNT_LOGS, &[]).await?;
                let logs = Columns::of(&row).count("count")?;
                *self.log_count.lock() = Some((logs, Instant::now()));
                logs
            }
        };
        Ok((SWEEP_INTERVAL_PER_LOG * logs).min(MAX_SWEEP_INTERVAL))
    }
}

/// The parameter of a statement about some logs: their names, or null for all.
pub(crate) fn names_or_null(namespaces: &Selector<Namespace>) -> Option<Vec<&str>> {
    match namespaces {
        Selector::All => None,
        Selector::Some(namespaces) => Some(namespaces.iter().map(Namespace::as_str).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sweep_finds_a_change_whose_wake_up_was_lost() {
        let changed = ChangedLogs::default();
        let start = Instant::now();
        let take =
            |seconds| changed.take_at(start + Duration::from_secs(seconds), MAX_SWEEP_INTERVAL);
        let default = Namespace::default_namespace();

        assert_eq!(take(0), Selector::All);

        changed.insert(&default);
        changed.insert(&default);
        assert_eq!(take(1), Selector::Some(vec![default]));
        assert_eq!(take(24), Selector::Some(Vec::new()));
        assert_eq!(take(25), Selector::All);

        changed.insert_all();
        assert_eq!(take(26), Selector::All);

        for number in 0..=MAX_CHANGED_LOGS {
            changed.insert(&Namespace::parse(number.to_string()).unwrap());
        }
        assert_eq!(take(27), Selector::All);
    }

    #[test]
    fn unwanted_log_is_no_change_unless_wake_ups_were_lost() {
        let changed = ChangedLogs::default();
        let wanted = Namespace::default_namespace();
        changed.take_at(Instant::now(), MAX_SWEEP_INTERVAL);

        changed.insert(&Namespace::parse("other").unwrap());
        assert!(!changed.may_contain(|log| *log == wanted));

        changed.insert(&wanted);
        assert!(changed.may_contain(|log| *log == wanted));

        changed.insert_all();
        assert!(changed.may_contain(|_| false));
    }
}

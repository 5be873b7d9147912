//! Detects a database that was restored under a running server, by noticing that a log has become
//! shorter.

use std::collections::{BTreeMap, HashMap};

use approval_api::names::Namespace;
use approval_runtime::telemetry::outage::report_lost_events;
use parking_lot::Mutex;

/// The last revision that this server has committed in each log.
#[derive(Default)]
pub(super) struct LogLengths(Mutex<HashMap<Namespace, i64>>);

impl LogLengths {
    /// Reports each log that has lost events, once. The caller must hold the locks of these logs.
    pub(super) fn check(&self, heads: &BTreeMap<Namespace, i64>) {
        let mut known = self.0.lock();
        for (namespace, head) in heads {
            if let Some(revision) = known.get_mut(namespace).filter(|known| **known > *head) {
                report_lost_events(namespace, *revision);
                *revision = *head;
            }
        }
    }

    /// Records a commit after `heads`. `logs` names the log of each new event.
    pub(super) fn record_commit<'a>(
        &self,
        mut heads: BTreeMap<Namespace, i64>,
        logs: impl Iterator<Item = &'a Namespace>,
    ) {
        for namespace in logs {
            if let Some(head) = heads.get_mut(namespace) {
                *head += 1;
            }
        }
        self.0.lock().extend(heads);
    }
}

//! Stops writing while the synchronous standby is down.
//!
//! A COMMIT waits for the standby even after its client has closed the connection, so every further
//! attempt would occupy another of the cluster's sessions. Cancelling it is no way out: the change
//! would become visible, and a failover would still lose it.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio_postgres::SimpleQueryMessage;

use crate::{Lease, Store, StoreError};

/// Healthy commits wait, too, but not for as long as `lock_timeout`. Without `track_activities`,
/// there are no start times, and any wait counts. A login that has switched to another role
/// cannot see its own sessions' waits, so this switches back.
const STUCK_COMMITS: &str = "\
SET LOCAL ROLE NONE;
SELECT /* check_standby() */ a.pid FROM pg_catalog.pg_stat_activity AS a
JOIN pg_catalog.pg_stat_activity AS own ON own.pid = pg_backend_pid()
WHERE a.datid = own.datid AND a.usesysid = own.usesysid AND a.wait_event = 'SyncRep'
    AND coalesce(a.query_start < own.query_start - interval '2.5 seconds', true)";

/// Counts the connections that were closed in the middle of their work. Each may have left a COMMIT
/// behind, or may have waited for the locks of one.
#[derive(Default)]
pub(crate) struct ClosedSessions {
    count: AtomicU64,
    /// The count before the last check that found no stuck session.
    checked: AtomicU64,
}

impl ClosedSessions {
    pub(super) fn add(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn unchecked(&self) -> Option<u64> {
        let count = self.count.load(Ordering::Acquire);
        (count > self.checked.load(Ordering::Acquire)).then_some(count)
    }
}

impl Lease {
    /// Fails if this session's primary has stuck commits, so a failover ends the refusal at once.
    /// While all is well, it sends no statement.
    pub(super) async fn check_standby(&self) -> Result<(), StoreError> {
        let Some(count) = self.closed_sessions.unchecked() else { return Ok(()) };
        // Not cached, because two statements cannot be prepared together.
        let stuck = self.with_timeout(self.simple_query(STUCK_COMMITS)).await?;
        if stuck.iter().any(|message| matches!(message, SimpleQueryMessage::Row(_))) {
            let why = "earlier commits are still waiting for the synchronous standby";
            return Err(StoreError::unavailable(why));
        }
        self.closed_sessions.checked.fetch_max(count, Ordering::AcqRel);
        Ok(())
    }
}

impl Store {
    /// Fails while writes are refused because the synchronous standby is down.
    pub async fn check_standby(&self) -> Result<(), StoreError> {
        if self.connector.closed_sessions.unchecked().is_none() {
            return Ok(());
        }
        self.connection().await?.check_standby().await
    }
}

//! Counts the requests of a period.
//!
//! Ids are UUIDv7, so a period is a range of the primary key, and older rows cost nothing. The
//! range is read in short statements, and a server runs one at a time, so no period and no number
//! of callers takes more than one connection from the gate.

use std::{
    collections::BTreeSet,
    ops::Range,
    time::{Duration, Instant},
};

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::stats::{Stats, StatsRecord};
use jiff::Timestamp;
use tokio_postgres::Row;
use uuid::Uuid;

use super::{
    listing::{Selection, first_id, selected},
    newest::status,
};
use crate::{
    Store, StoreError,
    client::rows::{Columns, sql_limit},
};

/// Rows that one statement reads.
const CHUNK_SIZE: usize = 1_000;

/// The maximum number of rows that one call reads. This bounds its memory.
const MAX_ROWS: usize = 1_000_000;

/// Approvals and budget uses, newest first. A budget use has no state. Its action is in its event,
/// and null once retention has deleted that.
const CHUNK: &str = "\
SELECT /* stats() */ r.id, r.workspace_id, r.time,
    coalesce(r.action, (
        SELECT e.budget_use ->> 'action' FROM approval_authority.events AS e
        WHERE e.namespace = $1 AND e.revision BETWEEN r.revision AND r.revision
        ORDER BY e.namespace, e.revision LIMIT 1
    )) AS action,
    r.state, r.decide_time, r.result
FROM (
    (
        SELECT a.id, a.workspace_id, a.create_time AS time, a.action, NULL::bigint AS revision,
            a.state, a.decide_time, a.result
        FROM approval_authority.approvals AS a
        WHERE a.namespace = $1 AND a.id >= $2 AND a.id < $3
        ORDER BY a.namespace DESC, a.id DESC LIMIT $4
    )
    UNION ALL
    (
        SELECT u.id, u.workspace_id, u.use_time, NULL, u.revision, NULL, NULL, NULL
        FROM approval_authority.budget_uses AS u
        WHERE u.namespace = $1 AND u.id >= $2 AND u.id < $3
        ORDER BY u.namespace DESC, u.id DESC LIMIT $4
    )
    ORDER BY id DESC LIMIT $4
) AS r
ORDER BY r.id DESC";

/// The statistics of a period, and whether they are incomplete.
#[derive(Debug)]
pub struct Counted {
    pub stats: Stats,
    /// Whether a limit was reached, so that `stats` has a shorter period.
    pub is_truncated: bool,
    /// Set if retention has deleted part of the period: records up to this time can be missing.
    pub deleted_until: Option<Timestamp>,
}

impl Store {
    /// Counts from the end of the period backwards, until its start or until `timeout` has passed.
    /// Each request is counted once, in the state that it has when its chunk is read.
    pub async fn stats<Pause: Future<Output = ()>>(
        &self,
        namespace: &Namespace,
        workspaces: &Selection,
        period: Range<Timestamp>,
        timeout: Duration,
        between_chunks: impl Fn() -> Pause,
    ) -> Result<Counted, StoreError> {
        let store = self.with_limits(self.limits.for_stats());
        let started = Instant::now();
        let name = namespace.as_str();
        let limit = sql_limit(CHUNK_SIZE);
        // An id has only the millisecond. `Stats` compares the exact times.
        let first = first_id(period.start.as_millisecond());
        let mut before = first_id(period.end.as_millisecond() + 1);

        let mut stats = Stats::new(period);
        let mut read = 0;
        let is_truncated = loop {
            if read > 0 {
                between_chunks().await;
            }

            let lease = store.reading_connection().await?;
            let rows = lease.rows(CHUNK, &[&name, &first, &before, &limit]).await?;
            let rows = rows.iter().map(CountedRow::read).collect::<Result<Vec<_>, _>>()?;
            let ids: BTreeSet<&str> = rows.iter().map(|row| row.workspace).collect();
            let ids = ids.into_iter().map(WorkspaceId::parse).collect::<Result<_, _>>();
            let ids =
                selected(&lease, namespace, workspaces, ids.map_err(StoreError::corrupt)?).await?;
            drop(lease);

            let visible: BTreeSet<&str> = ids.iter().map(WorkspaceId::as_str).collect();
            let records = rows.iter().filter(|row| visible.contains(row.workspace));
            records.filter_map(|row| row.record).for_each(|record| stats.add(&record));

            read += rows.len();
            let Some(last) = rows.get(CHUNK_SIZE - 1) else { break false };
            if read >= MAX_ROWS || started.elapsed() >= timeout {
                stats.truncate(last.time);
                break true;
            }
            before = last.id;
        };

        let deleted_until = self.log(namespace).await?.floor_time;
        let deleted_until = deleted_until.filter(|time| *time >= stats.period.start);
        Ok(Counted { stats, is_truncated, deleted_until })
    }
}

/// A row of `CHUNK`.
struct CountedRow<'a> {
    id: Uuid,
    workspace: &'a str,
    time: Timestamp,
    /// `None` for a budget use without its event, which lists leave out too.
    record: Option<StatsRecord<'a>>,
}

impl<'a> CountedRow<'a> {
    fn read(row: &'a Row) -> Result<Self, StoreError> {
        let columns = Columns::of(row);
        let id = columns.get("id")?;
        let workspace = columns.get("workspace_id")?;
        let time = columns.get("time")?;
        let action: Option<&str> = columns.get("action")?;
        let status = status(row)?;
        Ok(Self {
            id,
            workspace,
            time,
            record: action.map(|action| StatsRecord { action, time, status }),
        })
    }
}

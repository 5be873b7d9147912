//! Counts the requests of a period.
//!
//! Ids are UUIDv7, so a period is a range of the primary key, and older rows cost nothing. The
//! range is read in short statements, and a server runs one at a time, so no period and no number
//! of callers takes more than one connection from the gate.

use std::{
    collections::{BTreeSet, HashSet},
    ops::Range,
    time::{Duration, Instant},
};

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::stats::{Stats, StatsRecord};
use jiff::Timestamp;
use tokio_postgres::{Row, types::ToSql};
use uuid::Uuid;

use super::{
    listing::{Selection, first_id, selected},
    newest::status,
};
use crate::{
    Lease, Store, StoreError,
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
    r.state, r.decide_time, r.result, r.cancellation
FROM (
    (
        SELECT a.id, a.workspace_id, a.create_time AS time, a.action, NULL::bigint AS revision,
            a.state, a.decide_time, a.result, a.cancellation
        FROM approval_authority.approvals AS a
        WHERE a.namespace = $1 AND a.id >= $2 AND a.id < $3
        ORDER BY a.namespace DESC, a.id DESC LIMIT $4
    )
    UNION ALL
    (
        SELECT u.id, u.workspace_id, u.use_time, NULL, u.revision, NULL, NULL, NULL, NULL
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
    /// Each request is counted once, with the state and the place in the tree that it has when its
    /// chunk is read. With `visible_roots`, only the `workspaces` in those subtrees count.
    pub async fn stats<Pause: Future<Output = ()>>(
        &self,
        namespace: &Namespace,
        workspaces: &Selection,
        visible_roots: Option<&[WorkspaceId]>,
        period: Range<Timestamp>,
        timeout: Duration,
        between_chunks: impl Fn() -> Pause,
    ) -> Result<Counted, StoreError> {
        let store = self.with_limits(self.limits.for_stats());
        let started = Instant::now();
        let query = ChunkQuery { namespace, workspaces, visible_roots };
        // An id has only the millisecond. `Stats` compares the exact times.
        let first = first_id(period.start.as_millisecond());
        let mut before = first_id(period.end.as_millisecond() + 1);

        let mut stats = Stats::new(period);
        let mut read = 0;
        let is_truncated = loop {
            if read > 0 {
                between_chunks().await;
            }

            let chunk = query.read(&store, first..before).await?;
            let rows = chunk.rows.iter().map(CountedRow::read).collect::<Result<Vec<_>, _>>()?;

            let visible: BTreeSet<&str> = chunk.selected.iter().map(WorkspaceId::as_str).collect();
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

struct Chunk {
    /// The rows of `CHUNK`, from all workspaces.
    rows: Vec<Row>,
    /// The workspaces whose rows count.
    selected: HashSet<WorkspaceId>,
}

/// The arguments of [`Store::stats`] that apply to every chunk.
struct ChunkQuery<'a> {
    namespace: &'a Namespace,
    workspaces: &'a Selection,
    visible_roots: Option<&'a [WorkspaceId]>,
}

impl ChunkQuery<'_> {
    /// The newest chunk in a range of ids. Its rows and the tree come from one snapshot, so that a
    /// move cannot add the requests of another team.
    async fn read(&self, store: &Store, ids: Range<Uuid>) -> Result<Chunk, StoreError> {
        let needs_tree =
            self.visible_roots.is_some() || matches!(self.workspaces, Selection::Below(_));
        if !needs_tree {
            let lease = store.reading_connection().await?;
            return self.read_on(&lease, ids).await;
        }

        let tx = store.new_snapshot().await?;
        let chunk = tx.begin_snapshot_with(self.read_on(&tx, ids)).await?;
        tx.rollback().await?;
        Ok(chunk)
    }

    async fn read_on(&self, on: &Lease, ids: Range<Uuid>) -> Result<Chunk, StoreError> {
        let parameters: [&(dyn ToSql + Sync); 4] =
            [&self.namespace.as_str(), &ids.start, &ids.end, &sql_limit(CHUNK_SIZE)];
        let (selection, rows) = tokio::try_join!(
            biased;
            self.workspaces.within(on, self.namespace, self.visible_roots),
            on.rows(CHUNK, &parameters),
        )?;

        let selected = selected(on, self.namespace, &selection, workspaces_of(&rows)?).await?;
        Ok(Chunk { rows, selected })
    }
}

fn workspaces_of(rows: &[Row]) -> Result<HashSet<WorkspaceId>, StoreError> {
    let mut ids: BTreeSet<&str> = BTreeSet::new();
    for row in rows {
        ids.insert(Columns::of(row).get("workspace_id")?);
    }
    ids.into_iter().map(|id| WorkspaceId::parse(id).map_err(StoreError::corrupt)).collect()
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

//! Finds and locks approvals. [`columns`](self::columns) writes them.

use std::collections::BTreeMap;

use approval_api::names::{Namespace, Principal};
use approval_core::approval::{Approval, ApprovalKey, Decision, Event};
use serde_json::{Value, json};
use tokio_postgres::{Row, Statement, types::ToSql};
use uuid::Uuid;

use self::columns::{approval_with_last_run, last_run_column, request, status};
use super::{
    Connection, Lease, Store, StoreError,
    client::rows::{Columns, parts},
};

pub(super) mod columns;
pub mod due;
pub mod erase;
pub mod listing;
pub(super) mod newest;
pub(super) mod pending;
pub mod stats;
pub mod uses;

const CHUNK_SIZE: i64 = 1_000;

/// Both parts of each approval, locking its row. It returns the latest row version, even after
/// waiting for a lock. The last run is not read, because it can change until the log is locked.
macro_rules! lock {
    ($label:literal, $how:literal) => {
        concat!(
            $label,
            "
SELECT ",
            request!("a."),
            ", ",
            status!("a."),
            ", NULL::jsonb AS last_run
FROM unnest($1::text[], $2::uuid[]) AS q (namespace, id)
CROSS JOIN LATERAL (
    SELECT ",
            request!("a."),
            ", ",
            status!("a."),
            "
    FROM approval_authority.approvals AS a WHERE a.namespace = q.namespace AND a.id = q.id ",
            $how,
            "
) AS a"
        )
    };
}

pub(super) const LOCK: &str = lock!(
    "-- lock_approvals(): in one order everywhere, so that no two wait for each other",
    "FOR UPDATE"
);

pub(super) const LOCK_FREE: &str =
    lock!("-- lock_free_approvals(): those that nobody else has locked", "FOR UPDATE SKIP LOCKED");

const READ: &str = concat!(
    "-- read_approvals()
SELECT ",
    request!("a."),
    ", ",
    status!("a."),
    ", ",
    last_run_column!("a.state", ""),
    "
FROM unnest($1::text[], $2::uuid[]) AS q (namespace, id)
JOIN approval_authority.approvals AS a ON a.namespace = q.namespace AND a.id = q.id"
);

const APPROVED_BY: &str =
    "-- approved_by(): a chunk of the open approvals, and which of them rest on some principals
SELECT o.approval_id, a.state = 'APPROVED' AND a.verdicts @> ANY($4::jsonb[]) FROM (
    SELECT o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = $1 AND o.approval_id > $2 ORDER BY o.namespace, o.approval_id LIMIT $3
) AS o
CROSS JOIN LATERAL (
    SELECT a.state, a.verdicts FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.id = o.approval_id OFFSET 0
) AS a
ORDER BY o.approval_id";

impl Store {
    pub async fn approval(
        &self,
        namespace: &Namespace,
        id: Uuid,
    ) -> Result<Option<Approval>, StoreError> {
        let lease = self.lookup_connection().await?;
        Ok(find(&lease, &[(namespace.clone(), id)]).await?.into_values().next())
    }

    /// The unused approvals of all namespaces that one of these principals has approved.
    pub async fn approved_by(
        &self,
        principals: &[Principal],
    ) -> Result<Vec<(Namespace, Uuid)>, StoreError> {
        let verdict = |approver| json!([{ "approver": approver, "decision": Decision::Approve }]);
        let verdicts: Vec<Value> = principals.iter().map(verdict).collect();
        let mut approved = Vec::new();
        for namespace in self.namespaces().await? {
            let (mut last, mut is_complete) = (Uuid::nil(), false);
            while !is_complete {
                let lease = self.reading_connection().await?;
                let parameters: [&(dyn ToSql + Sync); 4] =
                    [&namespace.as_str(), &last, &CHUNK_SIZE, &verdicts];
                let rows = lease.rows(APPROVED_BY, &parameters).await?;
                for row in &rows {
                    let mut columns = Columns::of(row);
                    last = columns.next()?;
                    if columns.next()? {
                        approved.push((namespace.clone(), last));
                    }
                }
                is_complete = (rows.len() as i64) < CHUNK_SIZE;
            }
        }
        Ok(approved)
    }
}

/// Reads a namespace and an id.
pub(super) fn key(row: &Row) -> Result<ApprovalKey, StoreError> {
    let mut columns = Columns::of(row);
    Ok((columns.name(Namespace::parse)?, columns.next()?))
}

/// Some approvals as they are now.
pub(super) async fn find(
    on: &Lease,
    keys: &[ApprovalKey],
) -> Result<BTreeMap<ApprovalKey, Approval>, StoreError> {
    on.with_timeout(async { read(on, &on.prepare_cached(READ).await?, keys).await }).await
}

/// Runs `READ`, `LOCK` or `LOCK_FREE`.
pub(super) async fn read(
    connection: &Connection,
    statement: &Statement,
    keys: impl IntoIterator<Item = &ApprovalKey>,
) -> Result<BTreeMap<ApprovalKey, Approval>, StoreError> {
    let (namespaces, ids) = parts(keys);
    if ids.is_empty() {
        return Ok(BTreeMap::new());
    }
    let rows = connection.query(statement, &[&namespaces, &ids]).await?;
    rows.iter()
        .map(|row| {
            let approval = approval_with_last_run(&mut Columns::of(row))?;
            Ok((approval.key(), approval))
        })
        .collect()
}

/// The rows after some events: new ones, and changed ones with the version they had before.
pub(super) fn rows_after<'a>(
    events: impl Iterator<Item = &'a Event>,
) -> (Vec<&'a Approval>, Vec<(u32, &'a Approval)>) {
    let mut rows: BTreeMap<ApprovalKey, (u32, &Approval)> = BTreeMap::new();
    for event in events {
        let before = event.approval.status.version - 1;
        rows.entry(event.approval.key()).or_insert((before, &event.approval)).1 = &event.approval;
    }
    let (new, changed): (Vec<_>, Vec<_>) = rows.into_values().partition(|(before, _)| *before == 0);
    (new.into_iter().map(|(_, approval)| approval).collect(), changed)
}

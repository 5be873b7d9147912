//! Row locks on approvals.
//!
//! The log's lock already excludes other batches, but `erase` and retention don't take it. So a
//! transaction also locks its approvals: after the log, and only in namespaces whose log it holds.
//!
//! It never waits for one while it holds a log, because a stop would wait, too. It skips the row,
//! rolls back, [waits](Store::wait_for_approval) for that row alone, and starts again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use approval_api::names::Namespace;
use approval_core::approval::{ApprovalKey, LiftedDenial, PartialApproval};
use tokio_postgres::Row;
use uuid::Uuid;

use super::{columns, decode, lifted_denials};
use crate::{
    Lease, Store, StoreError,
    client::{
        read_limit::ReadLimit,
        rows::{Columns, parts},
    },
};

pub(crate) static LOCK: LazyLock<String> = LazyLock::new(|| {
    let keys = "unnest($1::text[], $2::uuid[]) AS q (namespace, id)";
    statement("/* lock_approvals() */", keys, Extent::Whole)
});

/// Returns the first approval that it skips.
const LOCK_IDS: &str = "\
SELECT /* lock_ids() */ q.id FROM unnest($2::uuid[]) AS q (id)
WHERE NOT EXISTS (
    SELECT a.id FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.id = q.id FOR UPDATE SKIP LOCKED
)
LIMIT 1";

const WAIT: &str = "\
SELECT /* wait_for_approval() */ a.id FROM approval_authority.approvals AS a
WHERE a.namespace = $1 AND a.id = $2 FOR UPDATE";

/// How much of each approval is read.
#[derive(Clone, Copy)]
pub(crate) enum Extent {
    /// Everything, and the lifted denials that a verdict on it depends on.
    Whole,
    /// Only what commands on other approvals need.
    Partial,
}

/// Locks and reads the approvals with the `namespace` and `id` of a table `q`. A row that exists
/// but is skipped has only its key, so that it never looks absent.
pub(crate) fn statement(label: &str, keys: &str, extent: Extent) -> String {
    let (approval, lifted) = match extent {
        Extent::Whole => (columns::all(), lifted_denials::COLUMN),
        Extent::Partial => (columns::partial(), "NULL::jsonb AS lifted_denials"),
    };
    format!(
        "\
SELECT {label} q.namespace AS key_namespace, q.id AS key_id, {approval}, {lifted}
FROM {keys}
LEFT JOIN LATERAL (
    SELECT {approval} FROM approval_authority.approvals AS a
    WHERE a.namespace = q.namespace AND a.id = q.id FOR UPDATE SKIP LOCKED
) AS a ON true
WHERE a.id IS NOT NULL OR EXISTS (
    SELECT s.id FROM approval_authority.approvals AS s
    WHERE s.namespace = q.namespace AND s.id = q.id OFFSET 0
)"
    )
}

/// The result of a [`statement`].
#[derive(Default)]
pub(crate) struct Locked {
    pub(crate) approvals: BTreeMap<ApprovalKey, PartialApproval>,
    /// The lifted denials that restrict the self-approval of these approvals.
    pub(crate) lifted_denials: BTreeMap<ApprovalKey, Vec<LiftedDenial>>,
    /// The approvals that another transaction has locked.
    pub(crate) blocked: BTreeSet<ApprovalKey>,
}

impl Locked {
    pub(crate) fn from_rows(rows: &[Row], extent: Extent) -> Result<Self, StoreError> {
        let mut locked = Self::default();
        for columns in rows.iter().map(Columns::of) {
            let key = (columns.parse("key_namespace", Namespace::parse)?, columns.get("key_id")?);
            if columns.get::<Option<Uuid>>("id")?.is_none() {
                locked.blocked.insert(key);
                continue;
            }
            let approval = match extent {
                Extent::Whole => decode::approval(&columns)?.into(),
                Extent::Partial => decode::partial(&columns)?,
            };
            locked.approvals.insert(key.clone(), approval);
            if let Some(lifted) = columns.optional_json("lifted_denials")? {
                locked.lifted_denials.insert(key, lifted);
            }
        }
        Ok(locked)
    }

    /// If both have an approval, `other` has the one that is kept.
    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.approvals.extend(other.approvals);
        self.lifted_denials.extend(other.lifted_denials);
        self.blocked.extend(other.blocked);
        self
    }
}

/// Locks and reads some approvals.
pub(crate) async fn lock_approvals(
    tx: &Lease,
    keys: &[ApprovalKey],
    limit: ReadLimit,
) -> Result<Locked, StoreError> {
    if keys.is_empty() {
        return Ok(Locked::default());
    }
    let (namespaces, ids) = parts(keys);
    Locked::from_rows(&tx.rows_within(limit, &LOCK, &[&namespaces, &ids]).await?, Extent::Whole)
}

/// Locks existing approvals without reading them. Returns one that is blocked, unless it has locked
/// all.
pub(crate) async fn lock_ids(
    tx: &Lease,
    namespace: &Namespace,
    ids: &[Uuid],
) -> Result<Option<ApprovalKey>, StoreError> {
    if ids.is_empty() {
        return Ok(None);
    }
    let rows = tx.rows(LOCK_IDS, &[&namespace.as_str(), &ids]).await?;
    rows.first().map(|row| Ok((namespace.clone(), Columns::of(row).get("id")?))).transpose()
}

impl Store {
    /// Waits until no other transaction has locked an approval. The caller must hold no log.
    /// [`StoreError::Busy`] if that takes longer than the lock timeout.
    pub async fn wait_for_approval(&self, (namespace, id): &ApprovalKey) -> Result<(), StoreError> {
        self.begin().await?.rollback_with(WAIT, &[&namespace.as_str(), id]).await
    }
}

//! Row locks on approvals.
//!
//! The log's lock already excludes other batches, but `erase` and retention don't take it. So a
//! transaction also locks its approvals: after the log, and only in namespaces whose log it holds.
//!
//! A transaction never waits for an approval's row lock while it holds a log's lock, because an
//! emergency stop needs the log's lock and would be held up. Instead it skips the row, rolls back,
//! [waits](Store::wait_for_approval) for that row alone, and starts again.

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
        rows::{Columns, namespaces_and_ids},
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
    /// All columns, and the lifted denials: see [`Locked::lifted_denials`].
    Whole,
    /// Only what commands on other approvals need.
    Partial,
}

/// Builds a statement that locks and reads approvals. `keys` is the SQL of a FROM item named `q`,
/// with the columns `namespace` and `id`.
///
/// If another transaction has locked an approval, its row has only `key_namespace` and `key_id`. So
/// a skipped approval is never mistaken for one that does not exist.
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
    /// For each approval, who has lifted somebody else's denial of its operation. Such a person
    /// cannot self-approve a request that was made before the cooldown would have ended.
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

    /// If both contain the same approval, the copy in `other` wins.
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
    let (namespaces, ids) = namespaces_and_ids(keys);
    Locked::from_rows(&tx.rows_within(limit, &LOCK, &[&namespaces, &ids]).await?, Extent::Whole)
}

/// Locks existing approvals without reading them. Returns `None` if it has locked them all, or else
/// the first approval that another transaction has locked.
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
    /// Waits until this approval's row is unlocked. The caller must not hold a log's lock.
    /// [`StoreError::Busy`] if that takes longer than the lock timeout.
    pub async fn wait_for_approval(&self, (namespace, id): &ApprovalKey) -> Result<(), StoreError> {
        self.begin().await?.rollback_with(WAIT, &[&namespace.as_str(), id]).await
    }
}

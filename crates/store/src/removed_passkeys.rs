//! Which passkeys were removed, and what was done with them.

use std::collections::BTreeSet;

use approval_api::names::{Namespace, OnBehalfOf, WorkspaceId};
use approval_core::approval::{ApprovalKey, Decision, EntryKind};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio_postgres::Row;
use uuid::Uuid;

use super::{Lease, Store, StoreError, client::rows::Columns, lock_mode::LockMode};

/// An unknown passkey counts as removed.
pub(crate) const REMOVED: &str = "\
SELECT /* removed_passkeys() */ q.id FROM unnest($1::uuid[]) AS q (id)
WHERE NOT EXISTS (
    SELECT p.id FROM approval_authority.passkeys AS p WHERE p.id = q.id AND p.remove_time IS NULL
)";

/// This statement reads all events. An index would slow down every call, for a command that is
/// rarely run.
const EFFECTS: &str = "\
SELECT /* passkey_effects() */ e.namespace, e.type, coalesce(e.approval_id, e.stop_id) AS id,
    e.workspace_id, e.requester, e.event_time
FROM approval_authority.events AS e
WHERE e.passkeys ?| $1::text[]
    OR e.type IN ('APPROVED', 'CONSUMED') AND e.verdicts @> ANY ($2::jsonb[])
        AND (e.type = 'CONSUMED' OR EXISTS (
            SELECT o.approval_id FROM approval_authority.open_approvals AS o
            WHERE o.namespace = e.namespace AND o.approval_id = e.approval_id
        ))
ORDER BY e.event_time DESC, e.revision DESC";

/// An event that a passkey, or its removal, has brought about.
#[derive(Clone, Debug)]
pub struct PasskeyEffect {
    pub namespace: Namespace,
    /// A verdict was voided, an approval was revoked or consumed, a denial was lifted, or a stop
    /// was resumed. `Approved`: the approval is unused, and has its quorum without the passkey.
    pub kind: EntryKind,
    /// The approval or the stop.
    pub id: Uuid,
    pub workspace_id: WorkspaceId,
    /// The requester that a stop names.
    pub requester: Option<OnBehalfOf>,
    pub time: Timestamp,
}

impl Store {
    /// The open approvals of all namespaces that were approved with one of these removed passkeys.
    pub async fn approved_with(&self, removed: &[Uuid]) -> Result<Vec<ApprovalKey>, StoreError> {
        // A batch that began before the removal can still commit a verdict. Each holds its log's
        // lock, and all later ones see the removal.
        for namespace in self.namespaces().await? {
            let log = self.lock_log(&namespace, LockMode::Wait).await?;
            log.tx.rollback().await?;
        }
        self.open_with_verdict(&approving_verdicts(removed), &["PENDING", "APPROVED"], |_| true)
            .await
    }

    /// What was done with these passkeys, as far as retention has kept it and nobody has erased it.
    pub async fn passkey_effects(&self, ids: &[Uuid]) -> Result<Vec<PasskeyEffect>, StoreError> {
        let names: Vec<String> = ids.iter().map(Uuid::to_string).collect();
        // The pool's connections would time out on a long log.
        let client = self.unpooled().await?;
        client
            .query(EFFECTS, &[&names, &approving_verdicts(ids)])
            .await?
            .iter()
            .map(effect)
            .collect()
    }
}

/// Patterns for `verdicts @>`.
fn approving_verdicts(passkeys: &[Uuid]) -> Vec<Value> {
    passkeys.iter().map(|id| json!([{ "passkeys": [id], "decision": Decision::Approve }])).collect()
}

fn effect(row: &Row) -> Result<PasskeyEffect, StoreError> {
    let columns = Columns::of(row);
    Ok(PasskeyEffect {
        namespace: columns.parse("namespace", Namespace::parse)?,
        kind: EntryKind::try_from(columns.get::<String>("type")?).map_err(StoreError::corrupt)?,
        id: columns.get("id")?,
        workspace_id: columns.parse("workspace_id", WorkspaceId::parse)?,
        requester: columns.get::<Option<&str>>("requester")?.map(OnBehalfOf::stored),
        time: columns.get("event_time")?,
    })
}

/// The passkeys among `ids` that were removed. Call it after the log is locked. Without passkeys,
/// it sends no statement.
pub(crate) async fn among(tx: &Lease, ids: Vec<Uuid>) -> Result<BTreeSet<Uuid>, StoreError> {
    if ids.is_empty() {
        return Ok(BTreeSet::new());
    }
    let rows = tx.rows(REMOVED, &[&ids]).await?;
    rows.iter().map(|row| Columns::of(row).get("id")).collect()
}

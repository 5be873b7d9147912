//! Finds approvals. `locks` locks them, and `columns` writes them.

use std::{collections::BTreeMap, sync::LazyLock};

use approval_api::names::{Namespace, Principal, WorkspaceId};
use approval_core::approval::{
    Approval, ApprovalKey, ApprovalView, Decision, EventKind, NewEntry, PartialApproval,
};
use serde_json::{Value, json};
use tokio_postgres::{Row, types::ToSql};
use uuid::Uuid;

use super::{
    Lease, Store, StoreError,
    client::{
        read_limit::ReadLimit,
        rows::{Columns, namespaces_and_ids},
    },
};
use crate::workspaces;

mod by_id;
pub(super) mod columns;
pub(super) mod decode;
pub mod due;
pub mod facts;
pub mod history;
pub(super) mod lifted_denials;
pub mod listing;
pub(super) mod locks;
pub(super) mod newest;
pub(super) mod pending;
mod pending_expiry;
pub mod questions;
mod recently_approved;
pub mod requesters;
pub(super) mod sizes;
pub mod stats;
pub mod uses;

const CHUNK_SIZE: i64 = 1_000;

pub(crate) static READ: LazyLock<String> = LazyLock::new(|| {
    let series_status = columns::series_status("a.state", "true");
    let approval = columns::all();
    let lifted = lifted_denials::COLUMN;
    format!(
        "\
SELECT /* read_approvals() */ {approval}, {lifted}, {series_status},
    CASE WHEN a.result IS NOT NULL OR a.state = 'DENIED' THEN (
        SELECT CASE WHEN e.type IN ('RESULT_REPORTED', 'DENIAL_LIFTED') THEN jsonb_build_object(
            'actor', e.actor, 'actor_alias', e.actor_alias, 'time', e.event_time, 'note', e.note
        ) END
        FROM approval_authority.events AS e
        WHERE e.namespace = a.namespace AND e.approval_id = a.id AND e.version = a.version
    ) END AS follow_up
FROM unnest($1::text[], $2::uuid[]) AS q (namespace, id)
CROSS JOIN LATERAL (
    SELECT {approval} FROM approval_authority.approvals AS a
    WHERE a.namespace = q.namespace AND a.id = q.id OFFSET 0
) AS a"
    )
});

/// A chunk of a namespace's open approvals. `approvers` is null unless the approval's state is in
/// `$5` and its verdicts contain one of the patterns in `$4`.
const OPEN_WITH_VERDICT: &str = "\
SELECT /* open_with_verdict() */ o.approval_id,
    CASE WHEN a.state = ANY($5::text[]) AND a.verdicts @> ANY($4::jsonb[])
        THEN jsonb_path_query_array(a.verdicts, '$[*].approver') END AS approvers
FROM (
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
    ) -> Result<Option<ApprovalView>, StoreError> {
        let lease = self.lookup_connection().await?;
        Ok(find(&lease, &[(namespace.clone(), id)], ReadLimit::NONE).await?.into_values().next())
    }

    /// The approvals with these ids, newest first.
    pub async fn approvals_by_id(
        &self,
        namespace: &Namespace,
        ids: &[Uuid],
    ) -> Result<Vec<ApprovalView>, StoreError> {
        let keys: Vec<ApprovalKey> = ids.iter().map(|id| (namespace.clone(), *id)).collect();
        let lease = self.reading_connection().await?;
        Ok(find(&lease, &keys, ReadLimit::NONE).await?.into_values().rev().collect())
    }

    /// An approval, and its workspace with the ancestors, in one round trip.
    pub async fn approval_with_path(
        &self,
        namespace: &Namespace,
        id: Uuid,
    ) -> Result<Option<(ApprovalView, Vec<WorkspaceId>)>, StoreError> {
        let lease = self.lookup_connection().await?;
        let keys = [(namespace.clone(), id)];
        let (found, placements) = tokio::try_join!(
            find(&lease, &keys, ReadLimit::NONE),
            workspaces::placements_of_approvals(&lease, &keys),
        )?;
        Ok(found.into_values().zip(placements).next().map(|(view, (_, placement))| {
            let path = workspaces::into_path(placement, &view.request.operation.workspace_id);
            (view, path)
        }))
    }

    /// The approvals of all namespaces that are in the state `APPROVED`, and have an approving
    /// verdict from a principal that `is_wanted` selects.
    pub async fn approved_by(
        &self,
        is_wanted: impl Fn(&Principal) -> bool,
    ) -> Result<Vec<(Namespace, Uuid)>, StoreError> {
        let approving = [json!([{ "decision": Decision::Approve }])];
        self.open_with_verdict(&approving, &["APPROVED"], is_wanted).await
    }

    /// The open approvals in one of `states` whose verdicts contain one of the JSON patterns, and
    /// that have an approver whom `is_wanted` selects.
    pub(crate) async fn open_with_verdict(
        &self,
        verdicts: &[Value],
        states: &[&str],
        is_wanted: impl Fn(&Principal) -> bool,
    ) -> Result<Vec<ApprovalKey>, StoreError> {
        let mut matching = Vec::new();
        for namespace in self.namespaces().await? {
            let mut last = Uuid::nil();
            let mut is_complete = false;
            while !is_complete {
                let lease = self.reading_connection().await?;
                let parameters: [&(dyn ToSql + Sync); 5] =
                    [&namespace.as_str(), &last, &CHUNK_SIZE, &verdicts, &states];
                let rows = lease.rows(OPEN_WITH_VERDICT, &parameters).await?;
                for row in &rows {
                    let columns = Columns::of(row);
                    last = columns.get("approval_id")?;
                    // A damaged row must not hide the others, so invalid approvers are skipped.
                    let approvers: Vec<Value> =
                        columns.optional_json("approvers")?.unwrap_or_default();
                    let mut approvers =
                        approvers.iter().filter_map(|one| Principal::parse(one.as_str()?).ok());
                    if approvers.any(|approver| is_wanted(&approver)) {
                        matching.push((namespace.clone(), last));
                    }
                }
                is_complete = (rows.len() as i64) < CHUNK_SIZE;
            }
        }
        Ok(matching)
    }
}

/// Reads a namespace and an id.
pub(super) fn key(row: &Row) -> Result<ApprovalKey, StoreError> {
    let columns = Columns::of(row);
    Ok((columns.parse("namespace", Namespace::parse)?, columns.get("approval_id")?))
}

/// Some approvals as they are now.
pub(super) async fn find(
    on: &Lease,
    keys: &[ApprovalKey],
    limit: ReadLimit,
) -> Result<BTreeMap<ApprovalKey, ApprovalView>, StoreError> {
    let mut found = BTreeMap::new();
    if keys.is_empty() {
        return Ok(found);
    }
    let (namespaces, ids) = namespaces_and_ids(keys);
    for row in &on.rows_within(limit, &READ, &[&namespaces, &ids]).await? {
        let columns = Columns::of(row);
        let mut view = decode::view(&columns)?;
        view.annotations.follow_up = columns.optional_json("follow_up")?;
        view.annotations.lifted_denials =
            columns.optional_json("lifted_denials")?.unwrap_or_default();
        found.insert(view.key(), view);
    }
    Ok(found)
}

/// Reduces a batch's events to the rows to insert and update, with each approval's last state.
pub(super) fn rows_after<'a>(entries: &'a [(Namespace, NewEntry)]) -> Result<Rows<'a>, StoreError> {
    let mut new = BTreeMap::new();
    let mut changed = BTreeMap::new();
    for event in entries.iter().filter_map(|(_, entry)| entry.of_approval()) {
        let key = event.approval.key();
        let approval = &event.approval;
        // In a workspace with a parent, a new request escalates in the batch that creates it. That
        // escalation becomes part of the INSERT.
        if event.is_request() || (event.kind == EventKind::Escalated && new.contains_key(&key)) {
            let whole = approval.whole().ok_or_else(|| {
                StoreError::Internal("a part of a new request is missing".to_owned())
            })?;
            new.insert(key, (whole, approval));
        } else {
            // Keep the version from before the approval's first change in this batch, which UPDATE
            // checks, and the state after its last change.
            let version_before = approval.status.version - 1;
            let (_, latest) = changed.entry(key).or_insert((version_before, approval));
            *latest = approval;
        }
    }
    let (changed_after_insert, changed): (Vec<_>, Vec<_>) =
        changed.into_values().partition(|(_, approval)| new.contains_key(&approval.key()));
    Ok(Rows { changed, new: new.into_values().collect(), changed_after_insert })
}

/// The rows that a batch writes, in this order. Each update has the version that it replaces.
pub(super) struct Rows<'a> {
    pub(super) changed: Vec<(u32, &'a PartialApproval)>,
    /// The same approval twice: whole for the request columns, and partial for the status columns.
    pub(super) new: Vec<(Approval, &'a PartialApproval)>,
    /// New requests that a later call of the batch has changed. An insert cannot set every column.
    pub(super) changed_after_insert: Vec<(u32, &'a PartialApproval)>,
}

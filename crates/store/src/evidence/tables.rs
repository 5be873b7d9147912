//! Reads `stops`, `denials`, `budget_uses` and `workspaces` for an audit.

use std::pin::pin;

use approval_evidence::{
    audit::Audit,
    tables::{DenialRow, StopRow, TableRow, Totals, UseRow, WorkspaceRow},
};
use futures_util::TryStreamExt;
use tokio_postgres::Client;

use crate::{StoreError, client::rows::Columns};

const STOPS: &str = "\
SELECT /* stops_to_check() */ s.id, s.workspace_id, s.requester, s.aliases, s.reason, s.stopped_by,
    s.stopped_by_alias, s.stop_time, s.resume_time, s.is_swept, s.is_merged
FROM approval_authority.stops AS s WHERE s.namespace = $1";

const DENIALS: &str = "\
SELECT /* denials_to_check() */ d.approval_id, encode(d.denial_hash, 'hex') AS denial_hash,
    d.workspace_id, d.action, d.deny_time, d.cooldown_end, d.kind
FROM approval_authority.denials AS d WHERE d.namespace = $1";

/// Reads the budget uses in the order of their running totals.
const USES: &str = "\
SELECT /* uses_to_check() */ u.revision, u.id, u.workspace_id, u.principal, u.budget,
    u.amount::text, u.use_time, u.end_time, u.key, encode(u.request_hash, 'hex') AS request_hash,
    u.on_behalf_of, u.total_amount::text, u.total_calls
FROM approval_authority.budget_uses AS u WHERE u.namespace = $1
ORDER BY u.namespace, u.budget, u.principal, u.use_time, u.revision";

const WORKSPACES: &str = "\
SELECT /* workspaces_to_check() */ w.id, w.tags, w.revision FROM approval_authority.workspaces AS w
WHERE w.namespace = $1";

type ReadRow = fn(Columns<'_>) -> Result<TableRow, StoreError>;

/// Passes all rows of a namespace to an audit that has seen all its events.
pub(super) async fn check(
    client: &Client,
    namespace: &str,
    audit: &mut Audit,
) -> Result<(), StoreError> {
    let tables: [(&str, &str, ReadRow); 4] = [
        ("stops", STOPS, stop),
        ("denials", DENIALS, denial),
        ("budget_uses", USES, budget_use),
        ("workspaces", WORKSPACES, workspace),
    ];
    for (table, statement, read) in tables {
        let mut rows = pin!(client.query_raw(statement, [namespace]).await?);
        while let Some(row) = rows.try_next().await? {
            match read(Columns::of(&row)) {
                Ok(row) => audit.check_row(row),
                Err(failure) => audit.unreadable_row(table, &failure.to_string()),
            }
        }
    }
    Ok(())
}

fn stop(columns: Columns<'_>) -> Result<TableRow, StoreError> {
    Ok(TableRow::Stop(StopRow {
        id: columns.get("id")?,
        workspace_id: columns.get("workspace_id")?,
        requester: columns.get("requester")?,
        aliases: columns.get("aliases")?,
        reason: columns.get("reason")?,
        stopped_by: columns.get("stopped_by")?,
        stopped_by_alias: columns.get("stopped_by_alias")?,
        stop_time: columns.get("stop_time")?,
        resume_time: columns.get("resume_time")?,
        is_swept: columns.get("is_swept")?,
        is_merged: columns.get("is_merged")?,
    }))
}

fn denial(columns: Columns<'_>) -> Result<TableRow, StoreError> {
    Ok(TableRow::Denial(DenialRow {
        approval_id: columns.get("approval_id")?,
        denial_hash: columns.get("denial_hash")?,
        workspace_id: columns.get("workspace_id")?,
        action: columns.get("action")?,
        deny_time: columns.get("deny_time")?,
        cooldown_end: columns.get("cooldown_end")?,
        kind: columns.get("kind")?,
    }))
}

fn budget_use(columns: Columns<'_>) -> Result<TableRow, StoreError> {
    let row = UseRow {
        revision: columns.get::<i64>("revision")?.cast_unsigned(),
        id: columns.get("id")?,
        workspace_id: columns.get("workspace_id")?,
        principal: columns.get("principal")?,
        budget: columns.get("budget")?,
        amount: columns.parse("amount", str::parse)?,
        use_time: columns.get("use_time")?,
        end_time: columns.get("end_time")?,
        key: columns.get("key")?,
        request_hash: columns.get("request_hash")?,
        on_behalf_of: columns.get("on_behalf_of")?,
    };
    Ok(TableRow::Use(
        row,
        Totals {
            total_amount: columns.get("total_amount")?,
            total_calls: columns.get("total_calls")?,
        },
    ))
}

fn workspace(columns: Columns<'_>) -> Result<TableRow, StoreError> {
    Ok(TableRow::Workspace(WorkspaceRow {
        id: columns.get("id")?,
        tags: columns.optional_json("tags")?.unwrap_or_default(),
        revision: columns.get::<i64>("revision")?.cast_unsigned(),
    }))
}

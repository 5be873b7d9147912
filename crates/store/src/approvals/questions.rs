//! Finds the requests that approvers sent back before another one, in any workspace.

use approval_api::names::WorkspaceId;
use approval_core::approval::Request;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use crate::{
    Lease, StoreError,
    client::rows::{Columns, sql_limit},
};

/// How many of an action's requests for a change are searched. Each took a person's decision, so a
/// requester cannot push its own out of this range.
const MAX_SEARCHED: usize = 1_000;

/// It reads no context: PostgreSQL stores the length beside a long value.
const QUESTIONS: &str = "\
SELECT /* questions() */ a.id, a.workspace_id, a.context_bytes FROM (
    SELECT d.approval_id, d.deny_time FROM approval_authority.denials AS d
    WHERE d.namespace = $1 AND d.action = $2 AND d.kind = 'CHANGE_REQUESTED'
        AND d.deny_time <= $3 AND d.deny_time > $3 - interval '24 hours'
    ORDER BY d.deny_time DESC LIMIT $6
) AS d
CROSS JOIN LATERAL (
    SELECT a.id, a.workspace_id, a.requested_by, a.on_behalf_of, a.erase_time,
        octet_length(a.context) AS context_bytes
    FROM approval_authority.approvals AS a WHERE a.namespace = $1 AND a.id = d.approval_id OFFSET 0
) AS a
WHERE a.requested_by = $4 AND a.on_behalf_of = $5 AND a.erase_time IS NULL
ORDER BY d.deny_time DESC";

/// A request that an approver sent back with a question.
pub struct SentBackRequest {
    pub id: Uuid,
    pub workspace_id: WorkspaceId,
    pub context_bytes: usize,
}

/// The requests of the same principal, user and action that were sent back in the 24 hours before
/// this one, newest first. Erased ones are left out.
pub(super) async fn sent_back_before(
    on: &Lease,
    request: &Request,
) -> Result<Vec<SentBackRequest>, StoreError> {
    let operation = &request.operation;
    let parameters: [&(dyn ToSql + Sync); 6] = [
        &request.namespace.as_str(),
        &operation.action.as_str(),
        &request.create_time,
        &operation.requested_by.as_str(),
        &operation.on_behalf_of.as_ref().map_or("", |name| name.as_str()),
        &sql_limit(MAX_SEARCHED),
    ];

    let mut found = Vec::new();
    for row in &on.rows(QUESTIONS, &parameters).await? {
        let columns = Columns::of(row);
        found.push(SentBackRequest {
            id: columns.get("id")?,
            workspace_id: columns.parse("workspace_id", WorkspaceId::parse)?,
            context_bytes: columns.count("context_bytes")? as usize,
        });
    }
    Ok(found)
}

//! Finds the requests that approvers sent back with a question, in any workspace.

use approval_api::names::WorkspaceId;
use approval_core::approval::{Request, Verdict, workspace::MAX_DEPTH};
use tokio_postgres::types::{Json, ToSql};
use uuid::Uuid;

use crate::{
    Lease, Store, StoreError,
    client::rows::{Columns, sql_limit},
    workspaces::texts,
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

/// The newest request with each question, among those in the subtrees of `$7`. Null selects all
/// workspaces. People's questions come first, because a requester can make a program ask any
/// number.
const DISTINCT_QUESTIONS: &str = "\
SELECT /* distinct_questions() */ q.id, q.workspace_id, q.verdict, q.requests,
    count(*) OVER ()::integer AS total
FROM (
    SELECT DISTINCT ON (a.question) a.id, a.workspace_id, a.verdict, a.by_reviewer, d.deny_time,
        count(*) OVER (PARTITION BY a.question)::integer AS requests
    FROM (
        SELECT d.approval_id, d.deny_time FROM approval_authority.denials AS d
        WHERE d.namespace = $1 AND d.action = $2 AND d.kind = 'CHANGE_REQUESTED'
            AND d.deny_time > $3::timestamptz - interval '24 hours'
        ORDER BY d.deny_time DESC LIMIT $6
    ) AS d
    CROSS JOIN LATERAL (
        SELECT a.id, a.workspace_id, a.verdicts -> -1 AS verdict,
            a.verdicts -> -1 ->> 'reason' AS question,
            a.verdicts -> -1 -> 'by_reviewer' IS NOT NULL AS by_reviewer,
            a.requested_by, a.on_behalf_of, a.erase_time
        FROM approval_authority.approvals AS a
        WHERE a.namespace = $1 AND a.id = d.approval_id OFFSET 0
    ) AS a
    WHERE a.requested_by = $4 AND a.on_behalf_of = $5 AND a.erase_time IS NULL
        AND ($7::text[] IS NULL OR EXISTS (
            WITH RECURSIVE path (id, length) AS (
                SELECT a.workspace_id::text COLLATE \"C\", 1
                UNION ALL
                SELECT w.parent_id::text, p.length + 1 FROM path AS p
                CROSS JOIN LATERAL (
                    SELECT w.parent_id FROM approval_authority.workspaces AS w
                    WHERE w.namespace = $1 AND w.id = p.id OFFSET 0
                ) AS w
                WHERE p.length < $8::bigint
            )
            SELECT p.id FROM path AS p WHERE p.id = ANY ($7)
        ))
    ORDER BY a.question, a.by_reviewer, d.deny_time DESC
) AS q
ORDER BY q.by_reviewer, q.deny_time DESC LIMIT $9";

/// The first few of a requester's distinct questions.
#[derive(Default)]
pub struct DistinctQuestions {
    pub first: Vec<AskedQuestion>,
    /// How many there are in all.
    pub total: usize,
}

/// A question, and the last request that was sent back with it.
pub struct AskedQuestion {
    pub approval_id: Uuid,
    pub workspace_id: WorkspaceId,
    pub verdict: Verdict,
    /// How many requests were sent back with the same words.
    pub requests: u32,
}

impl Store {
    /// The questions to a request's principal, user and action, from 24 hours before that request
    /// until now. `roots` limits them to some subtrees. It reads no context.
    pub async fn distinct_questions(
        &self,
        request: &Request,
        roots: Option<&[WorkspaceId]>,
        limit: usize,
    ) -> Result<DistinctQuestions, StoreError> {
        let operation = &request.operation;
        let parameters: [&(dyn ToSql + Sync); 9] = [
            &request.namespace.as_str(),
            &operation.action.as_str(),
            &request.create_time,
            &operation.requested_by.as_str(),
            &operation.on_behalf_of.as_ref().map_or("", |name| name.as_str()),
            &sql_limit(MAX_SEARCHED),
            &roots.map(texts),
            &sql_limit(MAX_DEPTH),
            &sql_limit(limit),
        ];
        let lease = self.reading_connection().await?;

        let mut questions = DistinctQuestions::default();
        for row in &lease.rows(DISTINCT_QUESTIONS, &parameters).await? {
            let columns = Columns::of(row);
            questions.total = columns.count("total")? as usize;
            questions.first.push(AskedQuestion {
                approval_id: columns.get("id")?,
                workspace_id: columns.parse("workspace_id", WorkspaceId::parse)?,
                verdict: columns.get::<Json<_>>("verdict")?.0,
                requests: columns.count("requests")?,
            });
        }
        Ok(questions)
    }
}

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

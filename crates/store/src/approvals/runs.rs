//! Finds what became of earlier requests for an operation, so that nobody unknowingly approves a
//! second payment, or an operation that a colleague has revoked.

use std::collections::HashMap;

use approval_api::names::{Namespace, OnBehalfOf};
use approval_core::approval::{OperationResult, Request};
use jiff::Timestamp;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use crate::{
    Store, StoreError,
    client::rows::{Columns, column, ordinal_to_index},
};

/// The earlier runs of each operation, with an approval or on a budget, and its last revocation and
/// stop. Those two use the denial hash, and count until a run that was *approved* after them. The
/// time of the run would not do, because a requester can keep an older approval and use it later.
const EARLIER_RUNS: &str = "\
SELECT /* earlier_runs() */ q.ordinal, r.run_time, r.result, r.approval_id,
    revoked.id AS revoked_id, revoked.close_time AS revoke_time,
    stopped.id AS stopped_id, stopped.close_time AS stop_time,
    (
        SELECT count(*)::integer FROM (
            SELECT a.id FROM approval_authority.approvals AS a
            WHERE a.request_hash = q.request_hash AND a.namespace = $1
                AND a.consume_time > (SELECT approval_authority.clock() - interval '24 hours')
            ORDER BY a.consume_time DESC LIMIT 100
        ) AS recent
    ) AS recent_count,
    (
        SELECT max(c.close_time) FROM (
            SELECT a.close_time FROM approval_authority.approvals AS a
            WHERE a.request_hash = q.request_hash AND a.namespace = $1
                AND a.cancellation = '{\"cause\": \"RESTORE\"}'
        ) AS c
        WHERE c.close_time > coalesce(r.run_time, '-infinity')
    ) AS restore_time
FROM unnest($2::bytea[], $3::bytea[]) WITH ORDINALITY AS q (request_hash, denial_hash, ordinal)
LEFT JOIN LATERAL (
    (
        SELECT a.consume_time AS run_time, a.result, a.id AS approval_id
        FROM approval_authority.approvals AS a
        WHERE a.request_hash = q.request_hash AND a.namespace = $1 AND a.consume_time IS NOT NULL
        ORDER BY a.consume_time DESC LIMIT 1
    )
    UNION ALL
    (
        SELECT u.use_time, NULL, NULL FROM approval_authority.budget_uses AS u
        WHERE u.request_hash = q.request_hash AND u.namespace = $1 ORDER BY u.use_time DESC LIMIT 1
    )
    ORDER BY run_time DESC LIMIT 1
) AS r ON true
CROSS JOIN LATERAL (
    SELECT greatest(
        (
            SELECT a.decide_time FROM approval_authority.approvals AS a
            WHERE a.request_hash = q.denial_hash AND a.namespace = $1 AND a.consume_time IS NOT NULL
            ORDER BY a.consume_time DESC LIMIT 1
        ),
        (
            SELECT a.decide_time FROM approval_authority.approvals AS a
            WHERE a.denial_hash = q.denial_hash AND a.namespace = $1 AND a.consume_time IS NOT NULL
            ORDER BY a.consume_time DESC LIMIT 1
        ),
        '-infinity'
    ) AS decide_time
) AS approved_run
LEFT JOIN LATERAL (
    SELECT a.id, a.close_time FROM approval_authority.approvals AS a
    WHERE coalesce(a.denial_hash, a.request_hash) = q.denial_hash AND a.namespace = $1
        AND a.cancellation IS NULL AND a.closed_by <> a.requested_by
    ORDER BY a.close_time DESC LIMIT 1
) AS revoked ON revoked.close_time >= approved_run.decide_time
LEFT JOIN LATERAL (
    SELECT a.id, a.close_time FROM approval_authority.approvals AS a
    WHERE coalesce(a.denial_hash, a.request_hash) = q.denial_hash AND a.namespace = $1
        AND a.cancellation ->> 'cause' = 'STOP'
    ORDER BY a.close_time DESC LIMIT 1
) AS stopped ON stopped.close_time >= approved_run.decide_time";

/// The last approval of an action in a workspace, whether or not it was used. `max_pending` keeps
/// the open approvals of a workspace few.
const LAST_APPROVED: &str = "\
(
    SELECT /* last_approved_before() */ a.id FROM approval_authority.approvals AS a
    WHERE a.workspace_id = $2 AND a.action = $3 AND a.namespace = $1 AND a.id < $4
        AND a.consumed_by IS NOT NULL
    ORDER BY a.id DESC LIMIT 1
)
UNION ALL
(
    SELECT a.id FROM (
        SELECT o.approval_id, o.action FROM approval_authority.open_approvals AS o
        WHERE o.namespace = $1 AND o.workspace_id = $2 OFFSET 0
    ) AS o
    CROSS JOIN LATERAL (
        SELECT a.id FROM approval_authority.approvals AS a
        WHERE a.namespace = $1 AND a.id = o.approval_id AND a.state = 'APPROVED' OFFSET 0
    ) AS a
    WHERE o.action = $3 AND o.approval_id < $4
)
ORDER BY id DESC LIMIT 1";

/// A requester's previous request for an action in a workspace. It stops at the first match. No
/// index has the requester, because every request would pay for it.
const PREVIOUS_REQUEST: &str = "\
SELECT /* previous_request() */ a.id FROM (
    SELECT a.id, a.action, a.requested_by, a.on_behalf_of FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.workspace_id = $2 AND a.id < $4
    ORDER BY a.namespace DESC, a.workspace_id DESC, a.id DESC LIMIT 500
) AS a
WHERE a.action = $3 AND a.requested_by = $5 AND a.on_behalf_of = $6 ORDER BY a.id DESC LIMIT 1";

/// The runs of one operation, by any requester, and the runs that people have prevented.
#[derive(Clone, Copy, Debug)]
pub struct EarlierRuns {
    pub last_time: Option<Timestamp>,
    pub last_result: Option<OperationResult>,
    /// The approval of the last run. `None` if a budget allowed it.
    pub last_approval_id: Option<Uuid>,
    /// The approvals that it consumed in the last 24 hours, counted up to 100.
    pub recent_count: u32,
    /// When a restore cancelled an open approval for it, unless it has run since.
    pub restore_time: Option<Timestamp>,
    /// The last request that a principal other than its requester revoked. `None` once the
    /// operation has been approved again, and has run.
    pub revoked: Option<ClosedRequest>,
    /// The same for the last request that a stop cancelled.
    pub stopped: Option<ClosedRequest>,
}

#[derive(Clone, Copy, Debug)]
pub struct ClosedRequest {
    pub id: Uuid,
    pub close_time: Timestamp,
}

impl ClosedRequest {
    fn from_nullable(id: Option<Uuid>, close_time: Option<Timestamp>) -> Option<Self> {
        Some(Self { id: id?, close_time: close_time? })
    }
}

impl Store {
    /// The newest earlier request for the same workspace and action that is approved or consumed.
    pub async fn last_approved_before(
        &self,
        request: &Request,
    ) -> Result<Option<Uuid>, StoreError> {
        let parameters: [&(dyn ToSql + Sync); 4] = [
            &request.namespace.as_str(),
            &request.operation.workspace_id.as_str(),
            &request.operation.action.as_str(),
            &request.id,
        ];
        let lease = self.reading_connection().await?;
        let rows = lease.rows(LAST_APPROVED, &parameters).await?;
        rows.first().map(|row| Columns::of(row).get("id")).transpose()
    }

    /// The requester's previous request for the same workspace and action, if it is among the 500
    /// before this one in the workspace.
    pub async fn previous_request(&self, request: &Request) -> Result<Option<Uuid>, StoreError> {
        let operation = &request.operation;
        let on_behalf_of = operation.on_behalf_of.as_ref().map_or("", OnBehalfOf::as_str);
        let parameters: [&(dyn ToSql + Sync); 6] = [
            &request.namespace.as_str(),
            &operation.workspace_id.as_str(),
            &operation.action.as_str(),
            &request.id,
            &operation.requested_by.as_str(),
            &on_behalf_of,
        ];
        let lease = self.reading_connection().await?;
        let rows = lease.rows(PREVIOUS_REQUEST, &parameters).await?;
        rows.first().map(|row| Columns::of(row).get("id")).transpose()
    }

    /// The history of each request's operation, by the request's id. Requests without a history are
    /// left out, and erased approvals don't count.
    pub async fn earlier_runs(
        &self,
        namespace: &Namespace,
        requests: &[&Request],
    ) -> Result<HashMap<Uuid, EarlierRuns>, StoreError> {
        let mut found = HashMap::new();
        if requests.is_empty() {
            return Ok(found);
        }
        let hashes = column(requests, |request| &request.operation.request_hash.as_bytes()[..]);
        let denial_hashes =
            column(requests, |request| &request.operation.denial_hash.as_bytes()[..]);
        let lease = self.reading_connection().await?;
        for row in
            &lease.rows(EARLIER_RUNS, &[&namespace.as_str(), &hashes, &denial_hashes]).await?
        {
            let columns = Columns::of(row);
            let request = requests[ordinal_to_index(columns.get("ordinal")?, requests.len())?];
            let runs = EarlierRuns {
                last_time: columns.get("run_time")?,
                last_result: columns.parse_optional("result", str::parse)?,
                last_approval_id: columns.get("approval_id")?,
                recent_count: columns.count("recent_count")?,
                restore_time: columns.get("restore_time")?,
                revoked: ClosedRequest::from_nullable(
                    columns.get("revoked_id")?,
                    columns.get("revoke_time")?,
                ),
                stopped: ClosedRequest::from_nullable(
                    columns.get("stopped_id")?,
                    columns.get("stop_time")?,
                ),
            };
            let may_have_run = runs.last_time.is_some() || runs.restore_time.is_some();
            if may_have_run || runs.revoked.is_some() || runs.stopped.is_some() {
                found.insert(request.id, runs);
            }
        }
        Ok(found)
    }
}

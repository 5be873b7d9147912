//! Finds what became of earlier requests, so that nobody unknowingly approves a second payment, or
//! an operation that a colleague has denied.

use std::collections::HashMap;

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::approval::{
    Approval, Request,
    history::{EndedRequest, Ending, MAX_COUNT},
};
use tokio_postgres::{Row, types::ToSql};
use uuid::Uuid;

use crate::{
    Lease, Store, StoreError,
    client::rows::{Columns, column, ordinal_to_index, sql_limit},
};

/// The latest ending of each kind, for each request. The kinds have separate index ranges, so no
/// number of unapproved requests can hide an ending, or make it slow to find.
///
/// - `refusal`: a person's no covers the same variants as a denial, and lasts until a run that was
///   *approved* after it. The time of the run would not do, because a requester can keep an older
///   approval and use it later. Nor would a variant's run, which may have been a dry run.
///   If a variant has the latest denial or revocation, the exact operation's is returned too. It is
///   looked for among the last [`MAX_COUNT`].
/// - `action_run`: likewise, the action's failure or request for a change lasts until a run that
///   was approved after it. A failure counts from its report, because no earlier approver can have
///   known of it. No index has the result, because reports would no longer be HOT updates, so a
///   failure is looked for among the last [`MAX_COUNT`] runs.
/// - A reviewer's approval ends neither, because no person has read the warning. A person's
///   approval is looked for among the last [`MAX_COUNT`] runs.
/// - A variant's run is also looked for among the last [`MAX_COUNT`]. Only runs of the exact
///   operation can hide it, and those have their own ending.
/// - The action's denials and revocations skip the variants that `refusal` names, and the exact
///   operation: `refusal` has its latest one, unless a run has ended that. They are looked for
///   among the last [`MAX_COUNT`], each of which took a person's decision. The count of denials
///   skips the exact operation too.
/// - `SENT_BACK` is counted among the action's last [`MAX_COUNT`] requests for a change. Its kind
///   is a subquery, so that the planner cannot choose the index of all workspaces' questions.
/// - A failure of the exact operation is `FAILED` instead of `ACTION_FAILED`.
/// - An erased request counts only among the action's endings, so the operation stays hidden. An
///   erased revocation does not count, because the index recognises it by the erased names.
const HISTORY: &str = "\
SELECT /* history() */ q.ordinal, e.kind, e.time, e.count::integer, e.id, a.workspace_id, a.result,
    coalesce(a.request_hash <> q.request_hash AND a.erase_time IS NULL, false) AS is_other,
    coalesce(a.by_reviewer, false) AS by_reviewer,
    CASE WHEN length(a.quote) > $8::bigint THEN left(a.quote, $8::integer - 1) || '…'
        ELSE coalesce(a.quote, '') END AS quote
FROM unnest($2::bytea[], $3::bytea[], $4::text[], $5::text[], $6::timestamptz[],
        $9::text[], $10::text[])
    WITH ORDINALITY AS q (request_hash, denial_hash, workspace_id, action, create_time,
        requested_by, on_behalf_of, ordinal)
CROSS JOIN LATERAL (
    WITH last_run AS (
        (
            SELECT a.id, a.consume_time AS time FROM approval_authority.approvals AS a
            WHERE a.request_hash = q.request_hash AND a.namespace = $1
                AND a.consume_time IS NOT NULL
            ORDER BY a.consume_time DESC LIMIT 1
        )
        UNION ALL
        (
            SELECT NULL, u.use_time FROM approval_authority.budget_uses AS u
            WHERE u.request_hash = q.request_hash AND u.namespace = $1
            ORDER BY u.use_time DESC LIMIT 1
        )
        ORDER BY time DESC LIMIT 1
    ), approved_run AS (
        SELECT a.decide_time FROM (
            SELECT a.decide_time, a.consume_time, a.reviewable, a.verdicts
            FROM approval_authority.approvals AS a
            WHERE a.request_hash = q.request_hash AND a.namespace = $1
                AND a.consume_time IS NOT NULL
            ORDER BY a.consume_time DESC LIMIT $7
        ) AS a
        WHERE NOT a.reviewable OR a.verdicts -> -1 -> 'by_reviewer' IS NULL
        ORDER BY a.consume_time DESC LIMIT 1
    ), action_run AS (
        SELECT a.decide_time FROM (
            SELECT a.decide_time, a.consume_time, a.reviewable, a.verdicts
            FROM approval_authority.approvals AS a
            WHERE a.workspace_id = q.workspace_id AND a.action = q.action AND a.namespace = $1
                AND a.consumed_by IS NOT NULL
            ORDER BY a.consume_time DESC LIMIT $7
        ) AS a
        WHERE NOT a.reviewable OR a.verdicts -> -1 -> 'by_reviewer' IS NULL
        ORDER BY a.consume_time DESC LIMIT 1
    ), denial_kind (kind) AS (
        VALUES ('DENIED'), ('LIFTED'), ('CHANGE_REQUESTED')
    ), refusal AS (
        SELECT DISTINCT r.kind, r.id, r.time FROM (
            SELECT k.kind, d.id, d.time FROM denial_kind AS k
            CROSS JOIN LATERAL (
                SELECT d.approval_id AS id, d.deny_time AS time FROM approval_authority.denials AS d
                WHERE d.kind = k.kind AND d.denial_hash = q.denial_hash AND d.namespace = $1 AND (
                    SELECT a.erase_time IS NULL FROM approval_authority.approvals AS a
                    WHERE a.namespace = $1 AND a.id = d.approval_id
                )
                ORDER BY d.deny_time DESC LIMIT 1
            ) AS d
            UNION ALL
            (
                SELECT 'REVOKED', a.id, a.close_time FROM approval_authority.approvals AS a
                WHERE coalesce(a.denial_hash, a.request_hash) = q.denial_hash AND a.namespace = $1
                    AND a.cancellation IS NULL AND a.closed_by <> a.requested_by
                ORDER BY a.close_time DESC LIMIT 1
            )
            UNION ALL
            SELECT k.kind, d.id, d.time FROM denial_kind AS k
            CROSS JOIN LATERAL (
                SELECT d.id, d.time FROM (
                    SELECT d.approval_id AS id, d.deny_time AS time
                    FROM approval_authority.denials AS d
                    WHERE d.kind = k.kind AND d.denial_hash = q.denial_hash AND d.namespace = $1
                    ORDER BY d.deny_time DESC LIMIT $7
                ) AS d
                WHERE q.request_hash = (
                    SELECT a.request_hash FROM approval_authority.approvals AS a
                    WHERE a.namespace = $1 AND a.id = d.id
                )
                ORDER BY d.time DESC LIMIT 1
            ) AS d
            UNION ALL
            (
                SELECT 'REVOKED', a.id, a.close_time FROM (
                    SELECT a.id, a.request_hash, a.close_time FROM approval_authority.approvals AS a
                    WHERE coalesce(a.denial_hash, a.request_hash) = q.denial_hash
                        AND a.namespace = $1
                        AND a.cancellation IS NULL AND a.closed_by <> a.requested_by
                    ORDER BY a.close_time DESC LIMIT $7
                ) AS a
                WHERE a.request_hash = q.request_hash
                ORDER BY a.close_time DESC LIMIT 1
            )
            UNION ALL
            (
                SELECT 'STOPPED', a.id, a.close_time FROM approval_authority.approvals AS a
                WHERE coalesce(a.denial_hash, a.request_hash) = q.denial_hash AND a.namespace = $1
                    AND a.cancellation ->> 'cause' = 'STOP'
                ORDER BY a.close_time DESC LIMIT 1
            )
        ) AS r
        WHERE r.time >= ALL (SELECT run.decide_time FROM approved_run AS run)
    )
    SELECT r.kind, r.id, r.time, 0 AS count FROM refusal AS r
    UNION ALL
    SELECT 'RAN', run.id, run.time, (
        SELECT count(*) FROM (
            SELECT a.consume_time FROM approval_authority.approvals AS a
            WHERE a.request_hash = q.request_hash AND a.namespace = $1
                AND a.consume_time > (SELECT approval_authority.clock() - interval '24 hours')
            ORDER BY a.consume_time DESC LIMIT $7
        ) AS recent
    )
    FROM last_run AS run
    UNION ALL
    (
        SELECT 'VARIANT_RAN', a.id, a.consume_time, 0 FROM (
            SELECT a.id, a.request_hash, a.consume_time FROM approval_authority.approvals AS a
            WHERE a.denial_hash = q.denial_hash AND a.namespace = $1 AND a.consume_time IS NOT NULL
            ORDER BY a.consume_time DESC LIMIT $7
        ) AS a
        WHERE a.request_hash <> q.request_hash
        ORDER BY a.consume_time DESC LIMIT 1
    )
    UNION ALL
    SELECT 'RESTORED', a.id, a.close_time, 0 FROM (
        SELECT a.id, a.close_time FROM approval_authority.approvals AS a
        WHERE a.request_hash = q.request_hash AND a.namespace = $1
            AND a.cancellation = '{\"cause\": \"RESTORE\"}'
        ORDER BY a.close_time DESC LIMIT 1
    ) AS a
    WHERE a.close_time > ALL (SELECT run.time FROM last_run AS run)
    UNION ALL
    SELECT 'ACTION_' || k.kind, d.approval_id, d.deny_time, (
        SELECT count(*) FROM (
            SELECT d.deny_time FROM approval_authority.denials AS d
            WHERE d.namespace = $1 AND d.workspace_id = q.workspace_id AND d.action = q.action
                AND d.kind IN ('DENIED', 'LIFTED')
                AND d.deny_time > q.create_time - interval '24 hours'
                AND (d.denial_hash <> q.denial_hash OR q.request_hash IS DISTINCT FROM (
                    SELECT a.request_hash FROM approval_authority.approvals AS a
                    WHERE a.namespace = $1 AND a.id = d.approval_id
                ))
            LIMIT $7
        ) AS recent
    )
    FROM denial_kind AS k
    CROSS JOIN LATERAL (
        SELECT d.approval_id, d.deny_time FROM (
            SELECT d.approval_id, d.denial_hash, d.deny_time FROM approval_authority.denials AS d
            WHERE d.namespace = $1 AND d.workspace_id = q.workspace_id AND d.action = q.action
                AND d.kind = k.kind AND d.deny_time > least(
                    q.create_time - interval '24 hours',
                    CASE k.kind WHEN 'CHANGE_REQUESTED' THEN
                        coalesce((SELECT run.decide_time FROM action_run AS run), '-infinity')
                    END
                )
            ORDER BY d.deny_time DESC LIMIT $7
        ) AS d
        WHERE d.approval_id <> ALL (ARRAY(SELECT r.id FROM refusal AS r))
            AND (d.denial_hash <> q.denial_hash OR q.request_hash IS DISTINCT FROM (
                SELECT a.request_hash FROM approval_authority.approvals AS a
                WHERE a.namespace = $1 AND a.id = d.approval_id
            ))
        ORDER BY d.deny_time DESC LIMIT 1
    ) AS d
    UNION ALL
    (
        SELECT 'SENT_BACK', d.id, d.time, count(*) OVER () FROM (
            SELECT d.approval_id AS id, d.deny_time AS time FROM approval_authority.denials AS d
            WHERE d.namespace = $1 AND d.workspace_id = q.workspace_id AND d.action = q.action
                AND d.kind = (SELECT 'CHANGE_REQUESTED') AND d.deny_time <= q.create_time
                AND d.deny_time > q.create_time - interval '24 hours'
            ORDER BY d.deny_time DESC LIMIT $7
        ) AS d
        WHERE (
            SELECT a.requested_by = q.requested_by AND a.on_behalf_of = q.on_behalf_of
                AND a.erase_time IS NULL
            FROM approval_authority.approvals AS a WHERE a.namespace = $1 AND a.id = d.id
        )
        ORDER BY d.time DESC LIMIT 1
    )
    UNION ALL
    (
        SELECT 'ACTION_REVOKED', a.id, a.close_time, 0 FROM (
            SELECT a.id, a.request_hash, a.denial_hash, a.close_time
            FROM approval_authority.approvals AS a
            WHERE a.workspace_id = q.workspace_id AND a.action = q.action AND a.namespace = $1
                AND a.cancellation IS NULL AND a.closed_by <> a.requested_by
                AND a.close_time > q.create_time - interval '24 hours'
            ORDER BY a.close_time DESC LIMIT $7
        ) AS a
        WHERE a.id <> ALL (ARRAY(SELECT r.id FROM refusal AS r))
            AND (coalesce(a.denial_hash, a.request_hash) <> q.denial_hash
                OR a.request_hash <> q.request_hash)
        ORDER BY a.close_time DESC LIMIT 1
    )
    UNION ALL
    (
        SELECT CASE a.request_hash WHEN q.request_hash THEN 'FAILED' ELSE 'ACTION_FAILED' END,
            a.id, a.consume_time, 0
        FROM (
            SELECT a.id, a.request_hash, a.version, a.consume_time, a.result
            FROM approval_authority.approvals AS a
            WHERE a.workspace_id = q.workspace_id AND a.action = q.action AND a.namespace = $1
                AND a.consumed_by IS NOT NULL
            ORDER BY a.consume_time DESC LIMIT $7
        ) AS a
        WHERE a.result IN ('FAILED', 'UNKNOWN')
            AND a.id IS DISTINCT FROM (SELECT run.id FROM last_run AS run)
            AND (SELECT run.decide_time FROM action_run AS run) <= ALL (
                SELECT report.event_time FROM approval_authority.events AS report
                WHERE report.namespace = $1 AND report.approval_id = a.id
                    AND report.version = a.version
            )
        ORDER BY a.consume_time DESC LIMIT 1
    )
) AS e
LEFT JOIN LATERAL (
    SELECT a.workspace_id, a.request_hash, a.result, a.erase_time,
        a.verdicts -> -1 -> 'by_reviewer' = 'true' AS by_reviewer, CASE a.state
        WHEN 'DENIED' THEN a.verdicts -> -1 ->> 'reason'
        WHEN 'REVOKED' THEN a.close_reason
    END AS quote
    FROM approval_authority.approvals AS a WHERE a.namespace = $1 AND a.id = e.id OFFSET 0
) AS a ON true";

/// The approval of an action in a workspace that was most recently approved or used, before an
/// optional time. `max_pending` keeps the open approvals of a workspace few.
const LAST_APPROVED: &str = "\
(
    SELECT /* last_approved() */ a.id, a.consume_time AS time FROM approval_authority.approvals AS a
    WHERE a.workspace_id = $2 AND a.action = $3 AND a.namespace = $1 AND a.consumed_by IS NOT NULL
        AND a.consume_time < coalesce($4::timestamptz, 'infinity')
    ORDER BY a.consume_time DESC LIMIT 1
)
UNION ALL
(
    SELECT a.id, a.decide_time FROM (
        SELECT o.approval_id, o.action FROM approval_authority.open_approvals AS o
        WHERE o.namespace = $1 AND o.workspace_id = $2 OFFSET 0
    ) AS o
    CROSS JOIN LATERAL (
        SELECT a.id, a.decide_time FROM approval_authority.approvals AS a
        WHERE a.namespace = $1 AND a.id = o.approval_id AND a.state = 'APPROVED' OFFSET 0
    ) AS a
    WHERE o.action = $3 AND a.decide_time < coalesce($4, 'infinity')
)
ORDER BY time DESC LIMIT 1";

impl Store {
    /// The latest ending of each kind, by the id of the pending request. Requests without any are
    /// left out. A stop has no quotation, because not every reader may see its reason.
    pub async fn history(
        &self,
        namespace: &Namespace,
        requests: &[&Request],
        max_quote_chars: usize,
    ) -> Result<HashMap<Uuid, Vec<Ending>>, StoreError> {
        if requests.is_empty() {
            return Ok(HashMap::new());
        }
        read(&self.reading_connection().await?, namespace, requests, max_quote_chars).await
    }
}

/// The request for the same workspace and action that was most recently approved or used. Once
/// `approval` is no longer pending, later ones don't count.
pub(super) async fn last_approved(
    on: &Lease,
    approval: &Approval,
) -> Result<Option<Uuid>, StoreError> {
    let request = &approval.request;
    let close_time = approval.closing().map(|closing| closing.time);
    let parameters: [&(dyn ToSql + Sync); 4] = [
        &request.namespace.as_str(),
        &request.operation.workspace_id.as_str(),
        &request.operation.action.as_str(),
        &approval.status.decide_time.or(close_time),
    ];
    let rows = on.rows(LAST_APPROVED, &parameters).await?;
    rows.first().map(|row| Columns::of(row).get("id")).transpose()
}

/// See [`Store::history`].
pub(super) async fn read(
    on: &Lease,
    namespace: &Namespace,
    requests: &[&Request],
    max_quote_chars: usize,
) -> Result<HashMap<Uuid, Vec<Ending>>, StoreError> {
    let mut history: HashMap<Uuid, Vec<Ending>> = HashMap::new();
    if requests.is_empty() {
        return Ok(history);
    }

    let parameters: [&(dyn ToSql + Sync); 10] = [
        &namespace.as_str(),
        &column(requests, |request| &request.operation.request_hash.as_bytes()[..]),
        &column(requests, |request| &request.operation.denial_hash.as_bytes()[..]),
        &column(requests, |request| request.operation.workspace_id.as_str()),
        &column(requests, |request| request.operation.action.as_str()),
        &column(requests, |request| request.create_time),
        &i64::from(MAX_COUNT),
        &sql_limit(max_quote_chars),
        &column(requests, |request| request.operation.requested_by.as_str()),
        &column(requests, |request| {
            request.operation.on_behalf_of.as_ref().map_or("", |name| name.as_str())
        }),
    ];
    for row in &on.rows(HISTORY, &parameters).await? {
        let index = ordinal_to_index(Columns::of(row).get("ordinal")?, requests.len())?;
        let id = requests[index].id;
        let ending = ending(row)?;
        // The request itself may have ended since it was read.
        if ending.request.as_ref().is_none_or(|earlier| earlier.id != id) {
            history.entry(id).or_default().push(ending);
        }
    }
    Ok(history)
}

fn ending(row: &Row) -> Result<Ending, StoreError> {
    let columns = Columns::of(row);
    let request = match columns.parse_optional("workspace_id", WorkspaceId::parse)? {
        Some(workspace_id) => Some(EndedRequest {
            id: columns.get("id")?,
            workspace_id,
            quote: columns.get("quote")?,
        }),
        None => None,
    };
    Ok(Ending {
        kind: columns.parse("kind", str::parse)?,
        time: columns.get("time")?,
        count: columns.count("count")?,
        result: columns.parse_optional("result", str::parse)?,
        is_other_operation: columns.get("is_other")?,
        by_reviewer: columns.get("by_reviewer")?,
        request,
    })
}

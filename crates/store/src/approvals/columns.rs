//! The columns of an approval: their lists, how they are read, and how they are written. All three
//! have the same order. Each list takes the name of its table: `request!("a.")` is
//! `a.id, a.namespace` and so on.

use std::sync::Arc;

use approval_api::{
    digest::{Context, RequestHash},
    names::{Action, Alias, IdempotencyKey, Namespace, OnBehalfOf, Principal, Text, WorkspaceId},
};
use approval_core::approval::{
    Approval, ApprovalStatus, Closing, Consumption, Operation, OperationResult, Request, State,
    Verdict, series::Run,
};
use jiff::{SignedDuration, Timestamp};
use tokio_postgres::{
    Statement,
    types::{Json, ToSql},
};

use crate::{
    Connection, StoreError,
    client::rows::{Columns, column, milliseconds},
};

/// Columns as SQL.
macro_rules! list {
    ($table:literal: $first:ident $($column:ident)*) => {
        concat!($table, stringify!($first) $(, ", ", $table, stringify!($column))*)
    };
}

/// The immutable columns.
macro_rules! request {
    ($table:literal) => {
        $crate::approvals::columns::list!($table:
            id namespace workspace_id action context request_hash denial_hash display_digest requested_by
            on_behalf_of requester_alias reason approvals_required approved_ttl_ms deny_cooldown_ms
            escalate_after_ms self_approval policy_digest recent_denials create_time approvers_from
            condition series_hash budget_excess first_request_time)
    };
}

/// The columns that events change.
macro_rules! status {
    ($table:literal) => {
        $crate::approvals::columns::list!($table:
            state version verdicts additional_reasons expire_time decide_time consume_time consumed_by
            consumed_key cooldown_end result close_time closed_by close_reason cancellation
            escalated_to escalate_time stale_time)
    };
}

/// The status after an event, from the columns of `events AS e`. Events hold neither the
/// idempotency key nor the escalations. The additional reasons are the current ones, from
/// `approvals AS a`.
///
/// The last run follows. It is also the current one, but a later run is left out if the event does
/// not show the request as stale: an approver who saw both would not have been warned. Last is
/// the time of erasure, which applies to all events.
macro_rules! status_after_event {
    () => {
        concat!("e.state, e.version, e.verdicts, a.additional_reasons, e.expire_time, e.decide_time, e.consume_time, e.consumed_by,
    NULL::text AS consumed_key, e.cooldown_end, e.result,
    CASE WHEN e.state IN ('EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED') THEN e.event_time END AS close_time,
    CASE WHEN e.state IN ('EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED') THEN e.actor END AS closed_by,
    CASE WHEN e.state IN ('EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED') THEN e.note END AS close_reason,
    e.cancellation,
    NULL::text AS escalated_to, NULL::timestamptz AS escalate_time, e.stale_time, ",
            $crate::approvals::columns::last_run_column!(
                "e.state",
                " AND (e.stale_time IS NOT NULL OR (s.last_run ->> 'time')::timestamptz < e.event_time)"
            ), ", a.erase_time")
    };
}

/// The last run in the series of `approvals AS a`, if the approval is open. It is read in the same
/// statement as the approval, so that the two agree on whether it is stale.
///
/// The time of a restore after that run follows, if the approval is pending.
macro_rules! last_run_column {
    ($state:literal, $condition:literal) => {
        concat!(
            "CASE WHEN a.series_hash IS NOT NULL AND ", $state, " IN ('PENDING', 'APPROVED') THEN (
        SELECT s.last_run FROM approval_authority.series AS s WHERE s.namespace = a.namespace AND s.series_hash = a.series_hash",
            $condition, ") END AS last_run,
    CASE WHEN a.series_hash IS NOT NULL AND ", $state, " = 'PENDING' THEN (
        SELECT max(r.restore_time) FROM approval_authority.restores AS r WHERE r.restore_time > coalesce((
            SELECT (s.last_run ->> 'time')::timestamptz FROM approval_authority.series AS s
            WHERE s.namespace = a.namespace AND s.series_hash = a.series_hash
        ), '-infinity')) END AS restore_time"
        )
    };
}

/// The columns of `approvals AS a` that complete an event.
macro_rules! beside_event {
    () => {
        concat!($crate::approvals::columns::request!("a."), ", a.additional_reasons, a.erase_time")
    };
}

/// The length of the large text columns of `approvals AS a`. PostgreSQL knows it without reading
/// them.
macro_rules! text_bytes {
    () => {
        "octet_length(a.context) + octet_length(a.reason) + octet_length(a.additional_reasons::text)"
    };
}

/// Erases the columns of `approvals AS a` that can identify a person, except the verdicts.
macro_rules! erased {
    () => {
        "context = '{}', request_hash = decode(repeat('00', 32), 'hex'), denial_hash = NULL, series_hash = NULL, budget_excess = NULL,
    requested_by = 'erased:erased', requester_alias = NULL, on_behalf_of = '', reason = '', additional_reasons = '[]', consumed_key = NULL, close_reason = NULL,
    consumed_by = CASE WHEN a.consumed_by IS NOT NULL THEN 'erased:erased' END,
    closed_by = CASE WHEN a.closed_by IS NOT NULL THEN 'erased:erased' END"
    };
}

pub(crate) use beside_event;
pub(crate) use erased;
pub(crate) use last_run_column;
pub(crate) use list;
pub(crate) use request;
pub(crate) use status;
pub(crate) use status_after_event;
pub(crate) use text_bytes;

/// The columns of a new approval. The others have their defaults, and the service may not write
/// them here.
macro_rules! new {
    () => {
        concat!(
            request!(""),
            ", state, version, expire_time, escalated_to, escalate_time, stale_time"
        )
    };
}

pub(crate) const INSERT: &str = concat!(
    "-- insert_approvals()
INSERT INTO approval_authority.approvals (",
    new!(),
    ")
SELECT ",
    new!(),
    "
FROM unnest($1::uuid[], $2::text[], $3::text[], $4::text[], $5::text[], $6::bytea[], $7::bytea[], $8::text[], $9::text[], $10::text[],
    $11::text[], $12::text[], $13::integer[], $14::bigint[], $15::bigint[], $16::jsonb[], $17::boolean[], $18::text[],
    $19::integer[], $20::timestamptz[], $21::jsonb[], $22::text[], $23::bytea[], $24::jsonb[], $25::timestamptz[],
    $26::text[], $27::integer[], $28::timestamptz[], $29::text[], $30::timestamptz[], $31::timestamptz[]
) AS n (",
    new!(),
    ")"
);

pub(crate) const UPDATE: &str = concat!(
    "-- update_approvals(): all of them from the version that was read, or it fails with a division by zero
WITH updated AS (
    UPDATE approval_authority.approvals AS a SET (",
    status!(""),
    ") = ROW (",
    status!("n."),
    ")
    FROM unnest($1::text[], $2::uuid[], $3::integer[], $4::text[], $5::integer[], $6::jsonb[], $7::jsonb[], $8::timestamptz[],
        $9::timestamptz[], $10::timestamptz[], $11::text[], $12::text[], $13::timestamptz[], $14::text[], $15::timestamptz[],
        $16::text[], $17::text[], $18::jsonb[], $19::text[], $20::timestamptz[], $21::timestamptz[]
    ) AS n (namespace, id, version_read, ",
    status!(""),
    ")
    WHERE a.namespace = n.namespace AND a.id = n.id AND a.version = n.version_read RETURNING a.id
)
SELECT 1 / (count(*) = cardinality($2::uuid[]))::integer FROM updated"
);

fn read_request(columns: &mut Columns<'_>) -> Result<Request, StoreError> {
    Ok(Request {
        id: columns.next()?,
        namespace: columns.name(Namespace::parse)?,
        operation: operation(columns)?,
        requester_alias: columns.optional_name(Alias::parse)?,
        reason: columns.name(Text::parse)?,
        approvals_required: columns.count()?,
        approved_ttl: SignedDuration::from_millis(columns.next()?),
        deny_cooldown: SignedDuration::from_millis(columns.next()?),
        escalate_after: columns
            .next::<Json<Vec<i64>>>()?
            .0
            .into_iter()
            .map(SignedDuration::from_millis)
            .collect(),
        self_approval: columns.next()?,
        policy_digest: columns.next::<&str>()?.into(),
        recent_denials: columns.count()?,
        create_time: columns.next()?,
        approvers_from: columns.next::<Json<Vec<Principal>>>()?.0.into(),
        condition: columns.next::<Option<&str>>()?.map(Arc::from),
        series: columns.next::<Option<&[u8]>>()?.map(hash).transpose()?,
        excess: columns.next::<Option<Json<_>>>()?.map(|Json(excess)| excess),
        first_request_time: columns.next()?,
    })
}

fn hash(bytes: &[u8]) -> Result<RequestHash, StoreError> {
    RequestHash::from_bytes(bytes).map_err(StoreError::corrupt)
}

fn operation(columns: &mut Columns<'_>) -> Result<Operation, StoreError> {
    let workspace_id = columns.name(WorkspaceId::parse)?;
    let action = columns.name(Action::parse)?;
    let context = Context::from_canonical(columns.next()?);
    let request_hash = hash(columns.next()?)?;
    let denial_hash = columns.next::<Option<&[u8]>>()?.map(hash).transpose()?;
    if denial_hash == Some(request_hash) {
        return Err(StoreError::corrupt("denial_hash repeats request_hash"));
    }
    Ok(Operation {
        workspace_id,
        action,
        context,
        request_hash,
        denial_hash: denial_hash.unwrap_or(request_hash),
        // It needed an approval.
        is_fully_declared: false,
        is_ambiguous: false,
        other_workspaces: Vec::new(),
        may_ignore_case: false,
        other_denial_hashes: Vec::new(),
        display_digest: columns.next::<Option<&str>>()?.map(Arc::from),
        requested_by: columns.name(Principal::parse)?,
        on_behalf_of: match columns.next()? {
            "" => None,
            name => Some(OnBehalfOf::stored(name)),
        },
    })
}

fn read_status(columns: &mut Columns<'_>) -> Result<ApprovalStatus, StoreError> {
    let state = columns.name(str::parse::<State>)?;
    let version = columns.count()?;
    let Json(verdicts): Json<Vec<Verdict>> = columns.next()?;
    let Json(additional_reasons): Json<Vec<Text>> = columns.next()?;
    let expire_time = columns.next()?;
    let decide_time = columns.next()?;
    let consume_time: Option<Timestamp> = columns.next()?;
    let consumed_by = columns.optional_name(Principal::parse)?;
    let consumed_key = columns.optional_name(IdempotencyKey::parse)?;
    let consumption = match (consume_time, consumed_by) {
        (Some(time), Some(by)) => Some(Consumption { time, by, key: consumed_key }),
        (None, None) if consumed_key.is_none() => None,
        _ => return Err(StoreError::corrupt("a consumption lacks consume_time or consumed_by")),
    };
    let cooldown_end = columns.next()?;
    let result = columns.optional_name(str::parse::<OperationResult>)?;
    let close_time: Option<Timestamp> = columns.next()?;
    let by = columns.optional_name(Principal::parse)?;
    let reason = columns.optional_name(Text::parse)?;
    let cancellation = columns.next::<Option<Json<_>>>()?.map(|Json(cause)| cause);
    if close_time.is_none() && (by.is_some() || reason.is_some() || cancellation.is_some()) {
        return Err(StoreError::corrupt(
            "closed_by, close_reason or cancellation without close_time",
        ));
    }
    Ok(ApprovalStatus {
        state,
        version,
        verdicts,
        additional_reasons,
        expire_time,
        decide_time,
        consumption,
        cooldown_end,
        result,
        closing: close_time.map(|time| Box::new(Closing { time, by, reason, cancellation })),
        escalated_to: columns.optional_name(WorkspaceId::parse)?,
        escalate_time: columns.next()?,
        stale_time: columns.next()?,
    })
}

/// Reads both parts of an approval. No two rows give the same approval: an audit relies on that.
pub(crate) fn approval(columns: &mut Columns<'_>) -> Result<Approval, StoreError> {
    let request = Arc::new(read_request(columns)?);
    Ok(Approval {
        request,
        status: read_status(columns)?,
        last_run: None,
        restore_time: None,
        previous_denial: None,
        erase_time: None,
        follow_up: None,
    })
}

/// Reads both parts of an approval, and then the last run of its series, a later restore, and its
/// time of erasure.
pub(crate) fn approval_with_last_run(columns: &mut Columns<'_>) -> Result<Approval, StoreError> {
    let approval = approval(columns)?;
    Ok(Approval {
        last_run: last_run(columns)?,
        restore_time: columns.next()?,
        erase_time: columns.next()?,
        ..approval
    })
}

pub(crate) fn last_run(columns: &mut Columns<'_>) -> Result<Option<Arc<Run>>, StoreError> {
    Ok(columns.next::<Option<Json<Run>>>()?.map(|Json(run)| Arc::new(run)))
}

/// Runs `INSERT`.
pub(crate) async fn insert(
    connection: &Connection,
    statement: &Statement,
    new: &[&Approval],
) -> Result<(), tokio_postgres::Error> {
    if new.is_empty() {
        return Ok(());
    }
    let requests: Vec<&Request> = new.iter().map(|approval| &*approval.request).collect();
    let statuses: Vec<&ApprovalStatus> = new.iter().map(|approval| &approval.status).collect();
    let parameters: [&(dyn ToSql + Sync); 31] = [
        &column(&requests, |r| r.id),
        &column(&requests, |r| r.namespace.as_str()),
        &column(&requests, |r| r.operation.workspace_id.as_str()),
        &column(&requests, |r| r.operation.action.as_str()),
        &column(&requests, |r| r.operation.context.as_str()),
        &column(&requests, |r| r.operation.request_hash.as_bytes().as_slice()),
        &column(&requests, |r| {
            r.operation.own_denial_hash().map(|hash| hash.as_bytes().as_slice())
        }),
        &column(&requests, |r| r.operation.display_digest.as_deref()),
        &column(&requests, |r| r.operation.requested_by.as_str()),
        &column(&requests, |r| r.operation.on_behalf_of.as_ref().map_or("", OnBehalfOf::as_str)),
        &column(&requests, |r| r.requester_alias.as_ref().map(Alias::as_str)),
        &column(&requests, |r| r.reason.as_str()),
        &column(&requests, |r| r.approvals_required.cast_signed()),
        &column(&requests, |r| milliseconds(r.approved_ttl)),
        &column(&requests, |r| milliseconds(r.deny_cooldown)),
        &column(&requests, |r| {
            Json(r.escalate_after.iter().copied().map(milliseconds).collect::<Vec<i64>>())
        }),
        &column(&requests, |r| r.self_approval),
        &column(&requests, |r| &*r.policy_digest),
        &column(&requests, |r| r.recent_denials.cast_signed()),
        &column(&requests, |r| r.create_time),
        &column(&requests, |r| Json(&*r.approvers_from)),
        &column(&requests, |r| r.condition.as_deref()),
        &column(&requests, |r| r.series.as_ref().map(|hash| hash.as_bytes().as_slice())),
        &column(&requests, |r| r.excess.as_ref().map(Json)),
        &column(&requests, |r| r.first_request_time),
        &column(&statuses, |s| s.state.as_str()),
        &column(&statuses, |s| s.version.cast_signed()),
        &column(&statuses, |s| s.expire_time),
        &column(&statuses, |s| s.escalated_to.as_ref().map(WorkspaceId::as_str)),
        &column(&statuses, |s| s.escalate_time),
        &column(&statuses, |s| s.stale_time),
    ];
    connection.execute(statement, &parameters).await?;
    Ok(())
}

/// Runs `UPDATE` for approvals that are still at their expected version. If one is not, the
/// statement fails, because COMMIT may already be on its way.
pub(crate) async fn update(
    connection: &Connection,
    statement: &Statement,
    changed: &[(u32, &Approval)],
) -> Result<(), tokio_postgres::Error> {
    if changed.is_empty() {
        return Ok(());
    }
    let statuses: Vec<&ApprovalStatus> =
        changed.iter().map(|(_, approval)| &approval.status).collect();
    let consumptions = column(&statuses, |s| s.consumption.as_ref());
    let closings = column(&statuses, |s| s.closing.as_deref());
    let parameters: [&(dyn ToSql + Sync); 21] = [
        &column(changed, |(_, approval)| approval.request.namespace.as_str()),
        &column(changed, |(_, approval)| approval.id()),
        &column(changed, |(version_read, _)| version_read.cast_signed()),
        &column(&statuses, |s| s.state.as_str()),
        &column(&statuses, |s| s.version.cast_signed()),
        &column(&statuses, |s| Json(&s.verdicts)),
        &column(&statuses, |s| Json(&s.additional_reasons)),
        &column(&statuses, |s| s.expire_time),
        &column(&statuses, |s| s.decide_time),
        &column(&consumptions, |c| c.map(|c| c.time)),
        &column(&consumptions, |c| c.map(|c| c.by.as_str())),
        &column(&consumptions, |c| c.and_then(|c| c.key.as_ref()).map(IdempotencyKey::as_str)),
        &column(&statuses, |s| s.cooldown_end),
        &column(&statuses, |s| s.result.map(OperationResult::as_str)),
        &column(&closings, |c| c.map(|c| c.time)),
        &column(&closings, |c| c.and_then(|c| c.by.as_ref()).map(Principal::as_str)),
        &column(&closings, |c| c.and_then(|c| c.reason.as_ref()).map(Text::as_str)),
        &column(&closings, |c| c.and_then(|c| c.cancellation).map(Json)),
        &column(&statuses, |s| s.escalated_to.as_ref().map(WorkspaceId::as_str)),
        &column(&statuses, |s| s.escalate_time),
        &column(&statuses, |s| s.stale_time),
    ];
    connection.execute(statement, &parameters).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    /// Otherwise a new column would survive `erase` by accident.
    #[test]
    fn each_column_is_erased_or_kept_on_purpose() {
        let kept = "id namespace workspace_id action approvals_required self_approval policy_digest \
            recent_denials approvers_from condition state version verdicts cooldown_end result escalated_to \
            cancellation display_digest";
        for column in concat!(request!(""), ", ", status!("")).split(", ") {
            let is_time = column.ends_with("_time") || column.ends_with("_ms");
            let is_kept = is_time || kept.split(' ').any(|kept| kept == column);
            let is_erased = concat!(" ", erased!()).contains(&format!(" {column} = "));
            assert_ne!(is_kept, is_erased, "{column}");
        }
    }

    /// Otherwise an old event would show a new column with its current value, or with none.
    #[test]
    fn each_column_is_copied_into_events_or_left_out_on_purpose() {
        let not_copied = "additional_reasons consumed_key close_time closed_by close_reason \
            cancellation escalated_to escalate_time";
        for column in status!("").split(", ") {
            assert!(
                status_after_event!().contains(&format!("e.{column}"))
                    || not_copied.split(' ').any(|name| name == column),
                "copy {column} in log/append.rs and evidence/leaves.rs of this crate, and in \
                 crates/core/src/evidence/leaf.rs"
            );
        }
    }
}

//! Reads an approval from a row with the [columns](super::columns) of `approvals`.

use std::{collections::BTreeMap, sync::Arc};

use approval_api::{
    digest::{Context, RequestHash},
    names::{Action, Alias, IdempotencyKey, Namespace, OnBehalfOf, Principal, Text, WorkspaceId},
};
use approval_core::approval::{
    Annotations, Approval, ApprovalStatus, ApprovalView, CancelCause, Closing, Consumption,
    Operation, OperationKey, OperationResult, PartialApproval, Request, RequestSummary, State,
    Verdict,
    people::ClaimedNames,
    series::{Run, SeriesHash},
};
use jiff::{SignedDuration, Timestamp};
use serde::de::IgnoredAny;
use tokio_postgres::types::Json;

use crate::{StoreError, client::rows::Columns};

fn read_request(columns: &Columns<'_>) -> Result<Request, StoreError> {
    Ok(Request {
        id: columns.get("id")?,
        namespace: columns.parse("namespace", Namespace::parse)?,
        operation: operation(columns)?,
        requester_alias: columns.parse_optional("requester_alias", Alias::parse)?,
        requester_names: columns.optional_json("requester_names")?.unwrap_or_default(),
        reason: columns.parse("reason", Text::parse)?,
        approvals_required: columns.count("approvals_required")?,
        approved_ttl: SignedDuration::from_millis(columns.get("approved_ttl_ms")?),
        deny_cooldown: SignedDuration::from_millis(columns.get("deny_cooldown_ms")?),
        escalate_after: columns
            .get::<Json<Vec<i64>>>("escalate_after_ms")?
            .0
            .into_iter()
            .map(SignedDuration::from_millis)
            .collect(),
        self_approval: columns.get("self_approval")?,
        needs_confirmation: columns.get("needs_confirmation")?,
        is_reviewable: columns.get("reviewable")?,
        policy_digest: columns.get::<&str>("policy_digest")?.into(),
        create_time: columns.get("create_time")?,
        approvers_from: columns.get::<Json<Vec<Principal>>>("approvers_from")?.0.into(),
        tags: columns.optional_json("tags")?.unwrap_or_default(),
        condition: columns.get::<Option<&str>>("condition")?.map(Arc::from),
        series: columns.get::<Option<&[u8]>>("series_hash")?.map(series_hash).transpose()?,
        excess: columns.optional_json("budget_excess")?,
        first_request_time: columns.get("first_request_time")?,
    })
}

pub(crate) fn hash(bytes: &[u8]) -> Result<RequestHash, StoreError> {
    RequestHash::from_bytes(bytes).map_err(StoreError::corrupt)
}

pub(crate) fn series_hash(bytes: &[u8]) -> Result<SeriesHash, StoreError> {
    Ok(SeriesHash::new(*hash(bytes)?.as_bytes()))
}

fn operation(columns: &Columns<'_>) -> Result<Operation, StoreError> {
    let context = Context::from_canonical(columns.get("context")?);
    let OperationKey { workspace_id, action, request_hash, requested_by, on_behalf_of } =
        operation_key(columns)?;
    Ok(Operation {
        workspace_id,
        action,
        context,
        request_hash,
        denial_hash: denial_hash(columns, request_hash)?,
        display_digest: columns.get::<Option<&str>>("display_digest")?.map(Arc::from),
        requested_by,
        on_behalf_of,
    })
}

fn operation_key(columns: &Columns<'_>) -> Result<OperationKey, StoreError> {
    Ok(OperationKey {
        workspace_id: columns.parse("workspace_id", WorkspaceId::parse)?,
        action: columns.parse("action", Action::parse)?,
        request_hash: hash(columns.get("request_hash")?)?,
        requested_by: columns.parse("requested_by", Principal::parse)?,
        on_behalf_of: match columns.get("on_behalf_of")? {
            "" => None,
            name => Some(OnBehalfOf::stored(name)),
        },
    })
}

fn denial_hash(
    columns: &Columns<'_>,
    request_hash: RequestHash,
) -> Result<RequestHash, StoreError> {
    let own = columns.get::<Option<&[u8]>>("denial_hash")?.map(hash).transpose()?;
    if own == Some(request_hash) {
        return Err(StoreError::corrupt("denial_hash repeats request_hash"));
    }
    Ok(own.unwrap_or(request_hash))
}

fn read_status(columns: &Columns<'_>) -> Result<ApprovalStatus, StoreError> {
    let state = columns.parse("state", str::parse::<State>)?;
    let version = columns.count("version")?;
    let verdicts = read_verdicts(columns)?;
    let expire_time = columns.get("expire_time")?;
    let decide_time = columns.get("decide_time")?;
    let consumption = read_consumption(columns)?;
    let cooldown_end = columns.get("cooldown_end")?;
    let result = columns.parse_optional("result", str::parse::<OperationResult>)?;
    let closing = read_closing(columns)?;

    Ok(ApprovalStatus {
        state,
        version,
        verdicts,
        expire_time,
        decide_time,
        consumption,
        cooldown_end,
        result,
        closing: closing.map(Box::new),
        escalated_to: columns.parse_optional("escalated_to", WorkspaceId::parse)?,
        escalate_time: columns.get("escalate_time")?,
        stale_time: columns.get("stale_time")?,
    })
}

fn read_verdicts(columns: &Columns<'_>) -> Result<Vec<Verdict>, StoreError> {
    let Json(mut verdicts): Json<Vec<Verdict>> = columns.get("verdicts")?;
    let mut names: BTreeMap<String, ClaimedNames> =
        columns.optional_json("approver_names")?.unwrap_or_default();
    for verdict in &mut verdicts {
        verdict.claimed_names = names.remove(verdict.approver.as_str()).unwrap_or_default();
    }
    Ok(verdicts)
}

fn read_consumption(columns: &Columns<'_>) -> Result<Option<Consumption>, StoreError> {
    let consume_time: Option<Timestamp> = columns.get("consume_time")?;
    let consumed_by = columns.parse_optional("consumed_by", Principal::parse)?;
    let consumed_key = columns.parse_optional("consumed_key", IdempotencyKey::parse)?;

    match (consume_time, consumed_by) {
        (Some(time), Some(by)) => Ok(Some(Consumption { time, by, key: consumed_key })),
        (None, None) if consumed_key.is_none() => Ok(None),
        _ => Err(StoreError::corrupt("a consumption lacks consume_time or consumed_by")),
    }
}

fn read_closing(columns: &Columns<'_>) -> Result<Option<Closing>, StoreError> {
    let close_time: Option<Timestamp> = columns.get("close_time")?;
    let by = columns.parse_optional("closed_by", Principal::parse)?;
    let alias = columns.parse_optional("closed_by_alias", Alias::parse)?;
    if alias.is_some() && by.is_none() {
        return Err(StoreError::corrupt("closed_by_alias without closed_by"));
    }

    let reason = columns.parse_optional("close_reason", Text::parse)?;
    let cancellation = cancellation(columns)?;
    if close_time.is_none() && (by.is_some() || reason.is_some() || cancellation.is_some()) {
        return Err(StoreError::corrupt(
            "closed_by, close_reason or cancellation without close_time",
        ));
    }

    Ok(close_time.map(|time| Closing { time, by, alias, reason, cancellation }))
}

/// Reads a whole approval.
///
/// Decoding must lose nothing: rows that differ must decode differently, or fail. Otherwise an
/// audit of the decoded approval would miss a column that was tampered with.
pub(crate) fn approval(columns: &Columns<'_>) -> Result<Approval, StoreError> {
    Ok(Approval {
        request: Arc::new(read_request(columns)?),
        additional_reasons: columns.get::<Json<Vec<Text>>>("additional_reasons")?.0,
        status: read_status(columns)?,
        erase_time: columns.get("erase_time")?,
    })
}

/// Reads the columns of [`partial`](super::columns::partial).
pub(crate) fn partial(columns: &Columns<'_>) -> Result<PartialApproval, StoreError> {
    let operation = operation_key(columns)?;
    let request = RequestSummary {
        id: columns.get("id")?,
        namespace: columns.parse("namespace", Namespace::parse)?,
        denial_hash: denial_hash(columns, operation.request_hash)?,
        operation,
        requester_alias: columns.parse_optional("requester_alias", Alias::parse)?,
        requester_names: columns.optional_json("requester_names")?.unwrap_or_default(),
        create_time: columns.get("create_time")?,
        series: columns.get::<Option<&[u8]>>("series_hash")?.map(series_hash).transpose()?,
        is_over_budget: columns.optional_json::<IgnoredAny>("budget_excess")?.is_some(),
        first_request_time: columns.get("first_request_time")?,
    };
    Ok(PartialApproval::new(Arc::new(request), read_status(columns)?))
}

/// Reads the series' last run and the time of a later restore, which
/// [`series_status`](super::columns::series_status) selects. `follow_up` and `lifted_denials` stay
/// empty, for the callers that select them to fill in.
pub(crate) fn annotations(columns: &Columns<'_>) -> Result<Annotations, StoreError> {
    Ok(Annotations {
        last_run: last_run(columns)?,
        restore_time: columns.get("restore_time")?,
        follow_up: None,
        lifted_denials: Vec::new(),
    })
}

pub(crate) fn view(columns: &Columns<'_>) -> Result<ApprovalView, StoreError> {
    Ok(ApprovalView { approval: approval(columns)?, annotations: annotations(columns)? })
}

pub(crate) fn cancellation(columns: &Columns<'_>) -> Result<Option<CancelCause>, StoreError> {
    let stored = columns.optional_json("cancellation")?;
    stored.as_ref().map(CancelCause::from_stored).transpose().map_err(StoreError::corrupt)
}

pub(crate) fn last_run(columns: &Columns<'_>) -> Result<Option<Arc<Run>>, StoreError> {
    Ok(columns.optional_json::<Run>("last_run")?.map(Arc::new))
}

//! Converts domain values to protobuf messages.

use approval_api::{money::Unit, names::WorkspaceId, proto};
use approval_core::{
    approval::{
        Annotations, Approval, ApprovalView, CancelCause, Decision, Operation, OperationResult,
        State, Verdict,
        budget::{BudgetUseEvent, Excess, ExcessCause},
        quorum::Missing,
        series::Run,
        stop::Stop,
        workspace::Tags,
    },
    error::Error,
};
use approval_display::{notices::balance, scan};
use approval_policy::{
    Policy,
    severity::Severity,
    title::{Description, Style},
};
use approval_store::workspaces::Workspace;
use jiff::{SignedDuration, Timestamp};
use prost_types::{Duration as ProtoDuration, Timestamp as ProtoTimestamp};

pub(crate) use self::requester::{denial_for_requester, for_requester, hide_aliases};
pub use self::{
    events::{ancestor_move, entry_type, event, event_type, stop_of_event},
    requester::hide_last_run,
};
use crate::proto::policy::{policy_change, presentation};

mod events;
mod requester;

/// Converts an approval.
///
/// # Errors
///
/// Fails if its stored context is not JSON, which would be a bug.
pub fn approval(
    approval: &Approval,
    annotations: &Annotations,
    policy: &Policy,
) -> Result<proto::Approval, Error> {
    let description = policy.describe(&approval.request.operation);
    with_context(described(approval, annotations, policy, &description), approval)
}

pub fn with_context(
    summary: proto::Approval,
    approval: &Approval,
) -> Result<proto::Approval, Error> {
    let context = proto::context::object(&approval.request.operation.context);
    Ok(proto::Approval { context: Some(context.map_err(Error::internal)?), ..summary })
}

/// Converts an approval without its context, which can be large.
pub fn summary(view: &ApprovalView, policy: &Policy) -> proto::Approval {
    described(view, &view.annotations, policy, &policy.describe(&view.request.operation))
}

/// A [`summary`] for a caller that needs the description, too.
pub fn described(
    approval: &Approval,
    annotations: &Annotations,
    policy: &Policy,
    description: &Description<'_>,
) -> proto::Approval {
    let operation = &approval.request.operation;
    let warnings = description.shell_warnings().cloned();
    let warnings = warnings.map(|warning| proto::ShellWarning {
        rule: warning.rule,
        message: warning.message,
        command: warning.command,
        match_count: warning.count.try_into().unwrap_or(i32::MAX),
    });
    let mut summary =
        without_highlights(approval, annotations, policy, description.title("", Style::PLAIN));
    // Only a reader knows the path. Without it, conditions that read it fail closed.
    let change = match policy_change(approval, policy, None) {
        proto::PolicyChange::Stricter | proto::PolicyChange::Refused
            if policy.reads_placement(&operation.action) =>
        {
            proto::PolicyChange::Unspecified
        }
        change => change,
    };
    summary.display_hints = Some(proto::DisplayHints {
        policy_change: change.into(),
        shell_warnings: warnings.collect(),
        highlights: scan::highlights(
            &operation.context,
            &presentation(&policy.display_rule(operation)),
        ),
        ..summary.display_hints.unwrap_or_default()
    });
    summary
}

/// A [`summary`] without the scan of the context for highlights, which only approvers need.
pub(crate) fn without_highlights(
    approval: &Approval,
    annotations: &Annotations,
    policy: &Policy,
    title: String,
) -> proto::Approval {
    let request = &approval.request;
    let status = &approval.status;
    let operation = &request.operation;
    let closing = approval.closing();

    let mut message = proto::Approval {
        id: request.id.to_string(),
        namespace: request.namespace.to_string(),
        workspace_id: operation.workspace_id.to_string(),
        action: operation.action.to_string(),
        reason: request.reason.to_string(),
        context: None,
        request_hash: operation.request_hash.to_string(),
        state: state(status.state).into(),
        requested_by: operation.requested_by.to_string(),
        requester_alias: name(request.requester_alias.as_ref()),
        on_behalf_of: name(operation.on_behalf_of.as_ref()),
        approvals_required: request.approvals_required.cast_signed(),
        verdicts: status.verdicts.iter().map(verdict).collect(),
        create_time: Some(timestamp(request.create_time)),
        expire_time: Some(timestamp(status.expire_time)),
        decide_time: status.decide_time.map(timestamp),
        consume_time: status.consumption.as_ref().map(|c| timestamp(c.time)),
        consumed_by: name(status.consumption.as_ref().map(|c| &c.by)),
        result: status.result.map_or(proto::OperationResult::Unspecified, result).into(),
        policy_digest: request.policy_digest.to_string(),
        version: status.version.cast_signed(),
        self_approval: request.self_approval,
        reviewable: request.is_reviewable,
        title,
        close_time: closing.as_ref().map(|closing| timestamp(closing.time)),
        closed_by: name(closing.as_ref().and_then(|closing| closing.by.as_ref())),
        closed_by_alias: name(closing.as_ref().and_then(|closing| closing.alias.as_ref())),
        close_reason: name(closing.as_ref().and_then(|closing| closing.reason.as_ref())),
        cancellation: cancellation(approval),
        additional_reasons: approval.additional_reasons.iter().map(ToString::to_string).collect(),
        cooldown_end_time: status.cooldown_end.map(timestamp),
        approvers_from: names(&request.approvers_from),
        condition: name(request.condition.as_ref()),
        series: series_status(approval, annotations, policy),
        display_hints: Some(proto::DisplayHints {
            severity: severity(approval, policy).into(),
            raw_values: policy.display_has_changed(operation),
            proxied: operation.own_denial_hash().is_some(),
            action_label: match status.state {
                State::Pending => policy.action_label(operation).unwrap_or_default(),
                _ => String::new(),
            },
            ..Default::default()
        }),
        reader_view: None,
        change_requested: approval.is_change_requested(),
        previous_denial_reason: String::new(),
        previous_change_requested: false,
        previous_denial_by_reviewer: false,
        budget_excess: request
            .excess
            .as_deref()
            .map(|over| excess(over, policy.budget_unit(operation, &over.budget).as_ref())),
        erase_time: approval.erase_time.map(timestamp),
        follow_up: annotations.follow_up.as_ref().map(|follow_up| proto::FollowUp {
            actor: follow_up.actor.to_string(),
            actor_alias: name(follow_up.actor_alias.as_ref()),
            time: Some(timestamp(follow_up.time)),
            note: name(follow_up.note.as_ref()),
        }),
    };
    set_missing(&mut message, approval, policy, &[]);
    message
}

/// Sets the hints that say which verdicts a pending request still needs. `path` is as for
/// [`Policy::lapses`].
pub fn set_missing(
    message: &mut proto::Approval,
    approval: &Approval,
    policy: &Policy,
    path: &[WorkspaceId],
) {
    if approval.state() != State::Pending {
        return;
    }
    let Missing { people, of_groups, groups } =
        approval.missing(&policy.people_for(approval, path));

    let hints = message.display_hints.get_or_insert_default();
    hints.missing_approvers = people.try_into().unwrap_or(i32::MAX);
    hints.missing_group_approvers = of_groups.try_into().unwrap_or(i32::MAX);
    hints.missing_groups = names(&groups);
}

fn series_status(
    approval: &Approval,
    annotations: &Annotations,
    policy: &Policy,
) -> Option<proto::SeriesStatus> {
    let request = &approval.request;
    let operation = &approval.request.operation;
    let series = proto::SeriesStatus {
        key_fields: request
            .series
            .and_then(|_| policy.actions().get(&operation.action)?.series_key.clone())
            .unwrap_or_default(),
        first_request_time: request.first_request_time.map(timestamp),
        stale_time: approval.status.stale_time.map(timestamp),
        last_run: annotations.last_run.as_deref().map(|last| run(last, operation)),
        restore_time: annotations.restore_time.map(timestamp),
    };
    // An erased approval has lost its series, but not its times.
    (request.series.is_some() || series != proto::SeriesStatus::default()).then_some(series)
}

/// A closed approval has none, because its approvers may have seen another policy's severity.
fn severity(approval: &Approval, policy: &Policy) -> proto::Severity {
    if !approval.state().is_open() {
        return proto::Severity::Unspecified;
    }
    match policy.severity(&approval.request) {
        Severity::Normal => proto::Severity::Normal,
        Severity::High => proto::Severity::High,
    }
}

fn run(run: &Run, shown_with: &Operation) -> proto::Run {
    proto::Run {
        id: run.time.as_microsecond().to_string(),
        title: run.title.clone().unwrap_or_default(),
        time: Some(timestamp(run.time)),
        approval_id: name(run.approval_id.as_ref()),
        result: run.result.map_or(proto::OperationResult::Unspecified, result).into(),
        same_operation: run.operation == shown_with.request_hash,
    }
}

pub fn stop(stop: &Stop) -> proto::Stop {
    let workspace = (!stop.is_everywhere()).then_some(&stop.workspace_id);
    proto::Stop {
        id: stop.id.to_string(),
        namespace: stop.namespace.to_string(),
        workspace_id: name(workspace),
        requester: name(stop.requester.as_ref()),
        reason: stop.reason.to_string(),
        stopped_by: stop.stopped_by.to_string(),
        stopped_by_alias: name(stop.stopped_by_alias.as_ref()),
        stop_time: Some(timestamp(stop.stop_time)),
        workspace_unregistered: None,
        resumption: None,
    }
}

/// Converts the use of a budget.
///
/// # Errors
///
/// Fails if its stored context is not JSON, which would be a bug.
pub fn budget_use(event: &BudgetUseEvent, policy: &Policy) -> Result<proto::BudgetUse, Error> {
    let used = &event.used;
    let operation = event.operation();
    let amount = event.used.amount.to_string();
    let unit = policy.budget_unit(&operation, &used.budget);
    Ok(proto::BudgetUse {
        id: used.id.to_string(),
        workspace_id: event.workspace_id.to_string(),
        action: used.action.to_string(),
        title: policy.title(&operation),
        raw_values: policy.display_has_changed(&operation),
        context: Some(proto::context::object(&used.context).map_err(Error::internal)?),
        request_hash: used.request_hash.clone(),
        requested_by: event.actor.to_string(),
        on_behalf_of: name(event.on_behalf_of.as_ref()),
        reason: event.reason.to_string(),
        budget: used.budget.clone(),
        formatted_amount: unit.map(|unit| unit.format(&amount)).unwrap_or_default(),
        amount,
        policy_digest: used.policy_digest.clone(),
        use_time: Some(timestamp(event.time)),
        erase_time: used.erase_time.map(timestamp),
    })
}

/// Converts the reason why an operation exceeded its budget. `unit`: see [`Policy::budget_unit`].
pub fn excess(excess: &Excess, unit: Option<&Unit>) -> proto::BudgetExcess {
    let cause = match excess.cause {
        ExcessCause::Sum => proto::BudgetExcessCause::Sum,
        ExcessCause::Calls => proto::BudgetExcessCause::Calls,
        ExcessCause::Restore => proto::BudgetExcessCause::Restore,
        ExcessCause::Blocked => proto::BudgetExcessCause::Blocked,
        ExcessCause::OpenRequest => proto::BudgetExcessCause::OpenRequest,
        ExcessCause::Stale => proto::BudgetExcessCause::Stale,
    };
    let [amount, left, max_total] =
        [&excess.amount, &excess.max_total.saturating_sub(&excess.used), &excess.max_total]
            .map(ToString::to_string);
    let balance =
        (excess.cause == ExcessCause::Sum).then(|| balance(unit, &amount, &left, &max_total));
    proto::BudgetExcess {
        balance: balance.unwrap_or_default(),
        budget: excess.budget.clone(),
        cause: cause.into(),
        used: excess.used.to_string(),
        max_total,
        amount,
        start_time: excess.since.map(timestamp),
    }
}

pub fn workspace(workspace: &Workspace) -> proto::Workspace {
    proto::Workspace {
        namespace: workspace.namespace.to_string(),
        id: workspace.id.to_string(),
        parent_id: name(workspace.parent_id.as_ref()),
        display_name: workspace.display_name.clone(),
        tags: Some(tags(&workspace.tags)),
    }
}

fn tags(tags: &Tags) -> proto::WorkspaceTags {
    proto::WorkspaceTags { names: tags.iter().map(ToString::to_string).collect() }
}

fn state(state: State) -> proto::ApprovalState {
    match state {
        State::Pending => proto::ApprovalState::Pending,
        State::Approved => proto::ApprovalState::Approved,
        State::Denied => proto::ApprovalState::Denied,
        State::Consumed => proto::ApprovalState::Consumed,
        State::Expired => proto::ApprovalState::Expired,
        State::Withdrawn => proto::ApprovalState::Withdrawn,
        State::Revoked => proto::ApprovalState::Revoked,
        State::Cancelled => proto::ApprovalState::Cancelled,
    }
}

fn cancellation(approval: &Approval) -> Option<proto::Cancellation> {
    let cause = approval.cancellation()?;
    let kind = match cause {
        CancelCause::Stop(_) => proto::CancellationCause::Stop,
        CancelCause::Restore => proto::CancellationCause::Restore,
        CancelCause::Denial(_) => proto::CancellationCause::Denial,
        CancelCause::WorkspaceMoved => proto::CancellationCause::WorkspaceMoved,
        CancelCause::WorkspaceTagsChanged => proto::CancellationCause::WorkspaceTagsChanged,
        CancelCause::WorkspaceDeleted => proto::CancellationCause::WorkspaceDeleted,
        CancelCause::StricterPolicy => proto::CancellationCause::StricterPolicy,
        CancelCause::RequesterRemoved => proto::CancellationCause::RequesterRemoved,
        CancelCause::Unknown => proto::CancellationCause::Unspecified,
    };
    Some(proto::Cancellation {
        cause: kind.into(),
        stop_id: name(cause.stop_id().as_ref()),
        denial_id: name(cause.denial_id().as_ref()),
    })
}

fn result(result: OperationResult) -> proto::OperationResult {
    match result {
        OperationResult::Succeeded => proto::OperationResult::Succeeded,
        OperationResult::Failed => proto::OperationResult::Failed,
        OperationResult::Unknown => proto::OperationResult::Unknown,
    }
}

fn verdict(verdict: &Verdict) -> proto::Verdict {
    let decision = match verdict.decision {
        Decision::Approve => proto::Decision::Approve,
        Decision::Deny => proto::Decision::Deny,
    };
    proto::Verdict {
        approver: verdict.approver.to_string(),
        approver_alias: name(verdict.alias.as_ref()),
        decision: decision.into(),
        reason: verdict.reason.to_string(),
        time: Some(timestamp(verdict.time)),
        groups: names(&verdict.groups),
        signed_with_passkey: verdict.signature.is_some(),
        by_reviewer: verdict.by_reviewer,
    }
}

fn names(names: &[impl ToString]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

/// An optional value as a string. Empty if it is `None`.
fn name(name: Option<&impl ToString>) -> String {
    name.map(ToString::to_string).unwrap_or_default()
}

pub fn timestamp(time: Timestamp) -> ProtoTimestamp {
    ProtoTimestamp { seconds: time.as_second(), nanos: time.subsec_nanosecond() }
}

pub(crate) fn duration(duration: SignedDuration) -> ProtoDuration {
    ProtoDuration { seconds: duration.as_secs(), nanos: duration.subsec_nanos() }
}

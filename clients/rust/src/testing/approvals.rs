//! The fake's approvals.

use std::collections::HashMap;

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};
use uuid::Uuid;

use super::{State, or_default, refusal, truncate_to_page, unsupported};
use crate::{
    ValidOperation,
    answer::matches_operation,
    proto::{
        self, Approval, ApprovalState, CancellationCause, Decision, Eligibility, OperationResult,
        Outcome,
    },
};

impl State {
    pub(crate) fn prepare(
        &mut self,
        operation: &ValidOperation,
    ) -> Result<proto::PrepareApprovalResponse, Status> {
        let index = self.join_or_create(operation)?;
        let approval = Some(self.for_requester(index, operation));
        Ok(proto::PrepareApprovalResponse { approval, ..Default::default() })
    }

    pub(crate) fn require(
        &mut self,
        operation: &ValidOperation,
        key: &str,
    ) -> Result<proto::RequireApprovalResponse, Status> {
        let index = match operation.message.approval_id.as_str() {
            "" => self.join_or_create(operation)?,
            id => self.named(operation, id)?,
        };

        let approval = &mut self.approvals[index];
        let consumed = self.keys.get(key).copied();
        let outcome = match (consumed, approval.state()) {
            (Some(consumed), _) if consumed != index => {
                return Err(refusal(Code::Aborted, "IDEMPOTENCY_KEY_REUSED"));
            }
            (Some(_), _) if approval.result() != OperationResult::Unspecified => {
                return Err(refusal(Code::Aborted, "IDEMPOTENCY_KEY_SPENT"));
            }
            (Some(_), _) | (None, ApprovalState::Approved) => {
                set_state(approval, ApprovalState::Consumed);
                self.keys.insert(key.to_owned(), index);
                Outcome::Approved
            }
            (None, ApprovalState::Pending) => Outcome::Pending,
            (None, ApprovalState::Denied) => Outcome::Denied,
            (None, _) => return Err(wrong_state("NOT_APPROVED", approval)),
        };

        Ok(proto::RequireApprovalResponse {
            outcome: outcome.into(),
            approval: Some(self.for_requester(index, operation)),
            replayed: consumed.is_some(),
            ..Default::default()
        })
    }

    pub(super) fn get(
        &self,
        request: &proto::GetApprovalRequest,
    ) -> Result<proto::GetApprovalResponse, Status> {
        let index = self.find(&request.namespace, &request.approval_id)?;
        Ok(proto::GetApprovalResponse { approval: Some(self.for_reader(&self.approvals[index])) })
    }

    pub(super) fn list(
        &self,
        request: &proto::ListApprovalsRequest,
    ) -> Result<proto::ListApprovalsResponse, Status> {
        if !request.person.is_empty()
            || !request.id_suffix.is_empty()
            || request.start_time.is_some()
            || request.end_time.is_some()
        {
            return Err(unsupported("filters by person, id or time"));
        }

        let end = match [&request.page_token, &request.before_id].iter().find(|id| !id.is_empty()) {
            Some(id) => self.find(&request.namespace, id)?,
            None => self.approvals.len(),
        };
        let listed = self.approvals[..end].iter().rev().filter(|one| self.is_listed(one, request));
        let mut approvals: Vec<Approval> = listed.map(|one| self.for_reader(one)).collect();
        let next_page_token =
            truncate_to_page(&mut approvals, request.page_size, |last| last.id.clone());
        Ok(proto::ListApprovalsResponse { approvals, next_page_token, ..Default::default() })
    }

    fn is_listed(&self, approval: &Approval, request: &proto::ListApprovalsRequest) -> bool {
        let is_in_workspaces = request.workspace_ids.iter().any(|id| {
            approval.workspace_id == *id
                || request.include_descendants && self.is_in_subtree(approval, id)
        });
        approval.namespace == or_default(&request.namespace)
            && request.budget_uses() != proto::BudgetUses::Only
            && (request.workspace_ids.is_empty() || is_in_workspaces)
            && (request.states.is_empty() || request.states.contains(&approval.state))
            && (request.actions.is_empty() || request.actions.contains(&approval.action))
            && (request.on_behalf_of.is_empty() || request.on_behalf_of == approval.on_behalf_of)
    }

    pub(super) fn decide(
        &mut self,
        request: &proto::DecideRequest,
    ) -> Result<proto::DecideResponse, Status> {
        let state = match request.decision() {
            Decision::Approve => ApprovalState::Approved,
            Decision::Deny if !request.reason.trim().is_empty() => ApprovalState::Denied,
            Decision::Deny | Decision::Unspecified => {
                return Err(refusal(Code::InvalidArgument, "FIELD_INVALID"));
            }
        };

        let index = self.find(&request.namespace, &request.approval_id)?;
        let approval = &mut self.approvals[index];
        if !request.request_hash.is_empty() && request.request_hash != approval.request_hash {
            return Err(refusal(Code::Aborted, "HASH_MISMATCH"));
        }

        if approval.state() == ApprovalState::Pending {
            set_state(approval, state);
            approval.verdicts.push(proto::Verdict {
                decision: request.decision,
                reason: request.reason.clone(),
                ..Default::default()
            });
            if state == ApprovalState::Denied {
                self.approvals[index].change_requested = request.allow_retry;
                self.apply_denial(index, !request.allow_retry);
            }
        } else if approval.state() != state {
            return Err(wrong_state("NOT_PENDING", approval));
        }
        Ok(proto::DecideResponse { approval: Some(self.approvals[index].clone()) })
    }

    pub(super) fn withdraw(
        &mut self,
        request: &proto::WithdrawApprovalRequest,
    ) -> Result<proto::WithdrawApprovalResponse, Status> {
        let index = self.find(&request.namespace, &request.approval_id)?;
        let approval = &mut self.approvals[index];
        if is_open(approval) {
            set_state(approval, ApprovalState::Withdrawn);
            approval.close_reason.clone_from(&request.reason);
        } else if approval.state() != ApprovalState::Withdrawn {
            return Err(wrong_state("NOT_PENDING", approval));
        }
        Ok(proto::WithdrawApprovalResponse { approval: Some(approval.clone()) })
    }

    pub(super) fn report(
        &mut self,
        request: &proto::ReportResultRequest,
    ) -> Result<proto::ReportResultResponse, Status> {
        let index = self.find(&request.namespace, &request.approval_id)?;
        let approval = &mut self.approvals[index];
        if approval.state() != ApprovalState::Consumed {
            return Err(wrong_state("NOT_CONSUMED", approval));
        }
        let replaceable =
            [OperationResult::Unspecified, OperationResult::Unknown, request.result()];
        if !replaceable.contains(&approval.result()) {
            return Err(refusal(Code::FailedPrecondition, "RESULT_RECORDED"));
        }
        approval.result = request.result;
        Ok(proto::ReportResultResponse { approval: Some(approval.clone()) })
    }

    /// An approval as the gate returns it, with any question about the request that it repeats.
    fn for_requester(&self, index: usize, operation: &ValidOperation) -> Approval {
        let mut approval = self.approvals[index].clone();
        let mut earlier = self.approvals[..index].iter();
        let denial = earlier
            .rfind(|one| one.state() == ApprovalState::Denied && is_own(one, operation))
            .filter(|denial| denial.change_requested);
        if let (Some(denial), ApprovalState::Pending) = (denial, approval.state()) {
            denial.denial_reason().clone_into(&mut approval.previous_denial_reason);
            approval.previous_change_requested = true;
        }
        approval
    }

    /// An approval as the calls that read return it. Everybody may decide.
    fn for_reader(&self, approval: &Approval) -> Approval {
        let eligibility = if approval.state() == ApprovalState::Pending {
            Eligibility::Allowed
        } else {
            Eligibility::NotPending
        };
        let name = self.workspace_name(approval);
        let mut approval = approval.clone();
        if !name.is_empty() {
            approval.title += &format!(" ({name})");
        }
        approval.reader_view = Some(proto::ReaderView {
            approve: eligibility.into(),
            deny: eligibility.into(),
            workspace_display_name: name.to_owned(),
            ..Default::default()
        });
        approval
    }

    /// Closes the duplicates of a denied request.
    fn apply_denial(&mut self, index: usize, has_cooldown: bool) {
        self.denials.extend(has_cooldown.then_some(index));
        let denied = self.approvals[index].clone();
        let duplicates = self.approvals.iter_mut().filter(|approval| {
            approval.namespace == denied.namespace && approval.request_hash == denied.request_hash
        });
        for duplicate in duplicates {
            if duplicate.state() == ApprovalState::Approved {
                set_state(duplicate, ApprovalState::Revoked);
            } else if has_cooldown {
                cancel_if_open(duplicate, CancellationCause::Denial, &denied.id);
            }
        }
    }

    fn find(&self, namespace: &str, id: &str) -> Result<usize, Status> {
        let mut approvals = self.approvals.iter();
        approvals
            .position(|approval| approval.id == id && approval.namespace == or_default(namespace))
            .ok_or_else(|| refusal(Code::NotFound, "APPROVAL_NOT_FOUND"))
    }

    /// The approval that a call names, or the denial that cancelled it.
    fn named(&self, operation: &ValidOperation, id: &str) -> Result<usize, Status> {
        let index = self.find(operation.namespace.as_str(), id)?;
        let approval = &self.approvals[index];
        if !is_own(approval, operation) {
            return Err(refusal(Code::Aborted, "OPERATION_MISMATCH"));
        }
        match &approval.cancellation {
            Some(cancellation) if cancellation.cause() == CancellationCause::Denial => {
                self.find(&approval.namespace, &cancellation.denial_id)
            }
            _ => Ok(index),
        }
    }

    fn join_or_create(&mut self, operation: &ValidOperation) -> Result<usize, Status> {
        let request = operation.message.clone();
        self.tree(&request.namespace).check_not_deleted(&request.workspace_id)?;

        let mut denials = self.denials.iter().copied();
        let denied = denials.find(|index| matches_operation(&self.approvals[*index], operation));
        let open = self.approvals.iter().position(|one| is_open(one) && is_own(one, operation));
        if let Some(index) = denied.or(open) {
            return Ok(index);
        }

        self.approvals.push(Approval {
            id: Uuid::new_v4().to_string(),
            state: ApprovalState::Pending.into(),
            title: default_title(&request.action, &request.workspace_id),
            namespace: request.namespace,
            workspace_id: request.workspace_id,
            action: request.action,
            context: request.context,
            request_hash: operation.hash.to_string(),
            on_behalf_of: request.on_behalf_of,
            reason: request.reason,
            approvals_required: 1,
            display_hints: Some(proto::DisplayHints { missing_approvers: 1, ..Default::default() }),
            ..Default::default()
        });
        Ok(self.approvals.len() - 1)
    }
}

pub(super) fn cancel_if_open(approval: &mut Approval, cause: CancellationCause, denial_id: &str) {
    if is_open(approval) {
        set_state(approval, ApprovalState::Cancelled);
        approval.cancellation = Some(proto::Cancellation {
            cause: cause.into(),
            denial_id: denial_id.to_owned(),
            ..Default::default()
        });
    }
}

fn set_state(approval: &mut Approval, state: ApprovalState) {
    let missing_approvers = i32::from(state == ApprovalState::Pending);
    approval.set_state(state);
    approval.display_hints = Some(proto::DisplayHints { missing_approvers, ..Default::default() });
}

/// The title of an action that has none in the policy, such as "Rotate keys in w1".
fn default_title(action: &str, workspace_id: &str) -> String {
    let mut words = action.replace('_', " ");
    if let Some(first) = words.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    format!("{words} in {workspace_id}")
}

fn is_open(approval: &Approval) -> bool {
    matches!(approval.state(), ApprovalState::Pending | ApprovalState::Approved)
}

fn is_own(approval: &Approval, operation: &ValidOperation) -> bool {
    matches_operation(approval, operation)
        && approval.on_behalf_of == operation.message.on_behalf_of
}

fn wrong_state(reason: &str, approval: &Approval) -> Status {
    let state = approval.state().as_str_name().trim_start_matches("APPROVAL_STATE_");
    let mut metadata = HashMap::from([("state".to_owned(), state.to_owned())]);
    if let (Some(cancellation), "NOT_APPROVED") = (&approval.cancellation, reason) {
        let cause = cancellation.cause().as_str_name().trim_start_matches("CANCELLATION_CAUSE_");
        metadata.insert("cause".to_owned(), cause.to_owned());
    }
    let details = ErrorDetails::with_error_info(reason, "approvals.v1", metadata);
    Status::with_error_details(
        Code::FailedPrecondition,
        format!("the approval is {state}"),
        details,
    )
}

//! Calls that change an existing approval: they check the caller, and pass a command to the
//! executor. `Decide` is in [`super::decide`].

use std::{slice, sync::Arc};

use approval_api::{
    names::{Namespace, Text},
    proto,
};
use approval_core::{
    approval::{ApprovalView, Decision, OperationResult, State, transition::Command},
    error::Error,
};
use approval_engine::{
    attempt::{Attempt, RetryCause},
    auth::{
        Caller, ReadScope,
        permissions::{READERS_AND_REQUESTER, Rpc},
    },
};
use approval_policy::PolicyChange;
use uuid::Uuid;

use super::ApprovalService;
use crate::proto::{convert, fields::FieldParser};

impl ApprovalService {
    pub(super) async fn withdraw(
        self: Arc<Self>,
        caller: Caller,
        request: proto::WithdrawApprovalRequest,
    ) -> Result<proto::WithdrawApprovalResponse, Error> {
        let (namespace, id, reason) = FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let id = fields.approval_id(&request.approval_id);
            let reason = fields.free_text("reason", &request.reason);
            Some((namespace?, id?, reason?))
        })?;
        let command = Command::Withdraw { requester: caller.principal().clone(), reason };
        let rpc = Rpc::WithdrawApproval;
        let approval = self.command(caller, rpc, &namespace, id, |_| command.clone()).await?;
        Ok(proto::WithdrawApprovalResponse { approval: Some(approval) })
    }

    pub(super) async fn revoke(
        self: Arc<Self>,
        caller: Caller,
        request: proto::RevokeApprovalRequest,
    ) -> Result<proto::RevokeApprovalResponse, Error> {
        let (namespace, id, reason) =
            parse_with_reason(&request.namespace, &request.approval_id, &request.reason)?;
        let approval = self.record_revocation(caller, &namespace, id, reason).await?;
        Ok(proto::RevokeApprovalResponse { approval: Some(approval) })
    }

    pub(super) async fn lift_denial(
        self: Arc<Self>,
        caller: Caller,
        request: proto::LiftDenialRequest,
    ) -> Result<proto::LiftDenialResponse, Error> {
        let (namespace, id, reason) =
            parse_with_reason(&request.namespace, &request.approval_id, &request.reason)?;
        let approval = self.record_lifted_denial(caller, &namespace, id, reason).await?;
        Ok(proto::LiftDenialResponse { approval: Some(approval) })
    }

    pub(super) async fn report(
        self: Arc<Self>,
        caller: Caller,
        request: proto::ReportResultRequest,
    ) -> Result<proto::ReportResultResponse, Error> {
        let (namespace, id, result, detail) = FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let id = fields.approval_id(&request.approval_id);
            let result = fields.result(request.result);
            let detail = fields.detail(&request.detail);
            Some((namespace?, id?, result?, detail?))
        })?;
        let approval = self.record_result(caller, &namespace, id, result, detail).await?;
        Ok(proto::ReportResultResponse { approval: Some(approval) })
    }

    /// `RevokeApproval`, after parsing.
    pub async fn record_revocation(
        &self,
        caller: Caller,
        namespace: &Namespace,
        id: Uuid,
        reason: Text,
    ) -> Result<proto::Approval, Error> {
        self.command(caller, Rpc::RevokeApproval, namespace, id, |caller| Command::Revoke {
            approver: caller.actor(),
            is_identified: caller.may_approve(),
            reason: reason.clone(),
        })
        .await
    }

    /// `LiftDenial`, after parsing.
    pub async fn record_lifted_denial(
        &self,
        caller: Caller,
        namespace: &Namespace,
        id: Uuid,
        reason: Text,
    ) -> Result<proto::Approval, Error> {
        let passkeys = caller.passkeys().to_vec();
        let command = Command::LiftDenial { approver: caller.actor(), reason, passkeys };
        self.command(caller, Rpc::LiftDenial, namespace, id, |_| command.clone()).await
    }

    /// `ReportResult`, after parsing.
    pub async fn record_result(
        &self,
        caller: Caller,
        namespace: &Namespace,
        id: Uuid,
        result: OperationResult,
        detail: Text,
    ) -> Result<proto::Approval, Error> {
        let command = Command::Report { reporter: caller.actor(), result, detail };
        self.command(caller, Rpc::ReportResult, namespace, id, |_| command.clone()).await
    }

    /// Applies the command that `build_command` returns, if the caller may call `rpc`. The executor
    /// checks the caller's permissions on the locked approval. If the policy and tokens were
    /// reloaded meanwhile, this starts over, and builds the command for the caller as the new
    /// policy sees them.
    ///
    /// This method must not become public, because a command can name anybody as its actor.
    pub(super) async fn command(
        &self,
        caller: Caller,
        rpc: Rpc,
        namespace: &Namespace,
        id: Uuid,
        build_command: impl Fn(&Caller) -> Command,
    ) -> Result<proto::Approval, Error> {
        self.repeat_until_done(caller.into_calling(rpc), |caller, last_cause| {
            let command = build_command(&caller);
            self.attempt_command(caller, namespace, id, command, last_cause)
        })
        .await
    }

    async fn attempt_command(
        &self,
        caller: Caller,
        namespace: &Namespace,
        id: Uuid,
        command: Command,
        last_cause: Option<RetryCause>,
    ) -> Result<Attempt<proto::Approval>, Error> {
        // A command that can lead to an operation being allowed needs a credential that identifies
        // the person. This is not the check of the caller's role.
        if command.can_permit() && !caller.may_approve() {
            tracing::info!(principal = %caller.principal(), "the token has no alias, so it cannot approve");
            return Err(Error::NotAnApprover);
        }

        let approves = matches!(command, Command::Decide { decision: Decision::Approve, .. });
        let mut permissions = caller.command_permissions(namespace);
        if permissions.has_scope_check() {
            // Check that the caller may see the approval before the executor takes any lock.
            // Otherwise an unauthorised caller could lock other people's approvals, or create the
            // event log of a namespace.
            self.check_visible(&caller, namespace, id, approves).await?;
        }

        // An approving verdict must not be recorded if the policy has become stricter since the
        // request, and nor must a reviewer's denial.
        //
        // To save a read, the executor first looks at the locked approval, and answers
        // `TermsUnchecked` if that may be so. Only then do we read the request and compare.
        if last_cause == Some(RetryCause::TermsUnchecked) {
            self.check_current_terms(&caller, namespace, id).await?;
        } else if approves || caller.is_reviewer() {
            permissions = permissions.with_terms_check(caller.policy().clone());
        }

        match self.executor.command(namespace, id, command, permissions).await? {
            Attempt::Done(changed) => {
                // The executor answers only after a confirmed commit. A woken call still has to
                // consume the approval in a batch of its own.
                if changed.state() == State::Approved {
                    self.feed.notify_approved(&changed);
                }

                let mut approval =
                    convert::approval(&changed, &changed.annotations, caller.policy())?;
                if approval.requested_by == caller.principal().as_str() {
                    convert::hide_aliases(&mut approval);
                }
                if caller.is_reviewer() {
                    convert::hide_last_run(&mut approval, caller.principal(), caller.policy());
                }
                Ok(Attempt::Done(approval))
            }
            Attempt::Again(cause) => Ok(Attempt::Again(cause)),
        }
    }

    /// Fails as [`Self::read_in_scope`] does, but usually needs no read of its own if this server
    /// has recently changed the approval. `approves` is set for an approving verdict.
    async fn check_visible(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        id: Uuid,
        approves: bool,
    ) -> Result<(), Error> {
        let read_scope = caller.calling(Rpc::GetApproval).read_scope(namespace);
        if let Some(ReadScope { scope, requested_by, only_actions }) = read_scope
            && let Some(operation) = self.executor.recent_operation(namespace, id)
            && only_actions.is_none_or(|actions| actions.selects(&operation.action))
        {
            let workspace = &operation.workspace_id;
            let is_own = requested_by.as_ref() == Some(&operation.requested_by);
            if is_own || scope.covers(slice::from_ref(workspace)) {
                return Ok(());
            }

            // The workspace may have moved, so its ancestors are read. Calls to the gate share this
            // read, so a denial or a revocation must not use it: the requester could delay them.
            if approves {
                let path = self.store.placement(namespace, workspace).await?.path;
                return if scope.covers(&path) { Ok(()) } else { Err(Error::ApprovalNotFound) };
            }
        }
        self.read_in_scope(caller, namespace, id).await.map(drop)
    }

    /// Fails if the policy now refuses a pending request, or sets stricter terms for it. This needs
    /// no lock: if the policy is reloaded after this check, the command starts over, and if the
    /// workspace moves, the request is cancelled.
    async fn check_current_terms(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        id: Uuid,
    ) -> Result<(), Error> {
        let approval = self.read_in_scope(caller, namespace, id).await?;
        if approval.state() != State::Pending {
            return Ok(());
        }
        let operation = &approval.request.operation;
        let placement = if caller.policy().reads_placement(&operation.action) {
            Some(self.store.placement(namespace, &operation.workspace_id).await?)
        } else {
            None
        };
        let change = caller.policy().change_since(&approval.request, placement.as_ref());
        change.and_then(PolicyChange::into_error).map_or(Ok(()), Err)
    }

    /// Returns an approval that the caller may see. Other approvals cause the same error as missing
    /// ones.
    pub async fn visible(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        id: Uuid,
    ) -> Result<ApprovalView, Error> {
        let approval = self.read_in_scope(caller, namespace, id).await?;
        caller.check_again()?;
        Ok(approval)
    }

    /// Reads an approval if the caller may see it. Unlike [`Self::visible`], this does not check
    /// for a policy reload afterwards, because the executor does that for a command.
    async fn read_in_scope(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        id: Uuid,
    ) -> Result<ApprovalView, Error> {
        let found = self.store.of(caller).approval_with_path(namespace, id).await?;
        let (approval, path) = found.ok_or(Error::ApprovalNotFound)?;
        let operation = &approval.request.operation;
        let scope = caller.scope_about(READERS_AND_REQUESTER, namespace, operation);
        let is_visible = scope.is_some_and(|scope| scope.covers(&path));
        if is_visible { Ok(approval) } else { Err(Error::ApprovalNotFound) }
    }
}

/// Parses a request that reverses a decision. It must give a reason.
fn parse_with_reason(
    namespace: &str,
    id: &str,
    reason: &str,
) -> Result<(Namespace, Uuid, Text), Error> {
    FieldParser::run(|fields| {
        let namespace = fields.namespace(namespace);
        let id = fields.approval_id(id);
        let reason = fields.reason(reason);
        Some((namespace?, id?, reason?))
    })
}

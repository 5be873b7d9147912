//! A fake gate for your unit tests.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tonic::{Code, Status, transport::Endpoint};
use tonic_types::{ErrorDetails, StatusExt};
use uuid::Uuid;

use crate::{
    Error, Gate, ValidOperation,
    answer::matches_operation,
    proto::{
        Approval, ApprovalState, Decision, OperationResult, Outcome, PrepareApprovalResponse,
        RequireApprovalResponse, Verdict,
    },
    servers::Servers,
};

/// Needs no server, and holds every operation until the test decides. It has no policy, quorums or
/// expiry. Other calls, such as subscriptions, fail as in an outage.
#[derive(Debug, Default)]
pub struct FakeGate(Arc<FakeAuthority>);

impl FakeGate {
    /// The gate for the code under test.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    pub fn gate(&self) -> Gate {
        let nowhere = vec![Endpoint::from_static("http://127.0.0.1:0")];
        let servers = Servers::new(nowhere, None, Duration::ZERO, Duration::ZERO);
        Gate { servers: Arc::new(servers), fake: Some(self.0.clone()) }
    }

    /// All approvals, oldest first, with their states and reported results.
    pub fn approvals(&self) -> Vec<Approval> {
        self.0.approvals().clone()
    }

    /// Lets an operation run once.
    ///
    /// # Panics
    ///
    /// If the approval is not pending.
    pub fn approve(&self, id: &str) {
        self.decide(id, ApprovalState::Approved, Decision::Approve, "");
    }

    /// Denies an operation for all users, for the rest of the test.
    ///
    /// # Panics
    ///
    /// If the approval is not pending.
    pub fn deny(&self, id: &str, reason: &str) {
        self.decide(id, ApprovalState::Denied, Decision::Deny, reason);
    }

    fn decide(&self, id: &str, state: ApprovalState, decision: Decision, reason: &str) {
        let mut approvals = self.0.approvals();
        let mut pending = approvals.iter_mut().filter(|one| one.state() == ApprovalState::Pending);
        let Some(approval) = pending.find(|one| one.id == id) else {
            panic!("approval {id} is not pending");
        };
        approval.set_state(state);
        let reason = reason.to_owned();
        approval.verdicts.push(Verdict { decision: decision.into(), reason, ..Default::default() });
    }
}

#[derive(Debug, Default)]
pub(crate) struct FakeAuthority(Mutex<Vec<Approval>>);

impl FakeAuthority {
    fn approvals(&self) -> MutexGuard<'_, Vec<Approval>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn prepare(
        &self,
        operation: &ValidOperation,
    ) -> Result<PrepareApprovalResponse, Error> {
        let approval = approval_for(&mut self.approvals(), operation)?.clone();
        Ok(PrepareApprovalResponse { approval: Some(approval), ..Default::default() })
    }

    pub(crate) fn require(
        &self,
        operation: &ValidOperation,
    ) -> Result<RequireApprovalResponse, Error> {
        let mut approvals = self.approvals();
        let approval = approval_for(&mut approvals, operation)?;
        let outcome = match approval.state() {
            ApprovalState::Pending => Outcome::Pending,
            ApprovalState::Denied => Outcome::Denied,
            ApprovalState::Approved => {
                approval.set_state(ApprovalState::Consumed);
                Outcome::Approved
            }
            _ => {
                let state = HashMap::from([("state".to_owned(), "CONSUMED".to_owned())]);
                let details = ErrorDetails::with_error_info("NOT_APPROVED", "", state);
                let why = "the approval was already used";
                let status = Status::with_error_details(Code::FailedPrecondition, why, details);
                return Err(Error::Refused(status));
            }
        };
        let approval = Some(approval.clone());
        Ok(RequireApprovalResponse { outcome: outcome.into(), approval, ..Default::default() })
    }

    pub(crate) fn report(&self, id: &str, result: OperationResult) {
        if let Some(approval) = self.approvals().iter_mut().find(|one| one.id == id) {
            approval.set_result(result);
        }
    }
}

fn approval_for<'a>(
    approvals: &'a mut Vec<Approval>,
    operation: &ValidOperation,
) -> Result<&'a mut Approval, Error> {
    let request = operation.message.clone();
    let find = |is_wanted: &dyn Fn(&Approval) -> bool| {
        approvals.iter().position(|one| matches_operation(one, operation) && is_wanted(one))
    };
    let is_usable = |one: &Approval| match request.approval_id.as_str() {
        "" => one.state() != ApprovalState::Consumed,
        id => one.id == id,
    };
    let denied = find(&|one| one.state() == ApprovalState::Denied);
    let own = find(&|one| one.on_behalf_of == request.on_behalf_of && is_usable(one));
    if let Some(index) = denied.or(own) {
        return Ok(&mut approvals[index]);
    }
    if !request.approval_id.is_empty() {
        return Err(Error::Refused(Status::not_found("there is no such approval for this call")));
    }
    let index = approvals.len();
    approvals.push(Approval {
        id: Uuid::new_v4().to_string(),
        state: ApprovalState::Pending.into(),
        namespace: operation.namespace.to_string(),
        workspace_id: request.workspace_id,
        action: request.action,
        context: request.context,
        request_hash: operation.hash.to_string(),
        on_behalf_of: request.on_behalf_of,
        reason: request.reason,
        ..Default::default()
    });
    Ok(&mut approvals[index])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Held, Operation, RequireOutcome, User};

    #[tokio::test]
    async fn fake_holds_approves_once_and_denies() {
        let fake = FakeGate::default();
        let gate = fake.gate();
        let deletion = |workspace, user| Operation::new(workspace, "delete", User::named(user));
        let held = async |operation| match gate.require(operation).await {
            RequireOutcome::Held(Held::Pending(approval)) => approval.id,
            other => panic!("{other:?}"),
        };
        let first = held(deletion("w1", "sam")).await;
        fake.approve(&held(deletion("w1", "sam")).await);
        held(deletion("w2", "sam")).await;
        held(deletion("w1", "kim")).await;
        let RequireOutcome::Permitted(permit) = gate.require(deletion("w1", "sam")).await else {
            panic!()
        };
        permit.report(crate::OperationResult::Succeeded).await.unwrap();
        assert_eq!(fake.approvals()[0].result(), OperationResult::Succeeded);
        let again = gate.require_approval(deletion("w1", "sam"), &first).await;
        assert!(
            matches!(again, RequireOutcome::Held(Held::Error(error)) if error.state().is_some())
        );
        fake.deny(&held(deletion("w1", "sam")).await, "not now");
        let denied = gate.require(deletion("w1", "kim")).await;
        assert!(
            matches!(denied, RequireOutcome::Held(Held::Denied(denied)) if denied.reason() == "not now")
        );
    }
}

//! Requests that pass because their backend is in observe mode, and the outcomes under which gated
//! requests are counted.

use std::time::Duration;

use approval_api::names::WorkspaceId;
use approval_core::{
    approval::{State, gate::Consumes},
    error::Error,
    traffic::{RefusalRule, TrafficOutcome},
};
use approval_policy::Requirement;
use approval_routes::{GatedRequest, backend::Backend, decision::Upgrade};
use approval_service::{
    extension::{StopsByNamespace, auth::Caller},
    rpc::{gate_answer::GateAnswer, require::ParsedRequire},
};

use super::{
    AuthorizationService,
    response::{Outcome, Pass, Rejection},
    stops::Sender,
};
use crate::traffic::{CheckedRequest, Traffic};

/// How long an observed request waits for the tree of workspaces, which only refines its count.
const TREE_TIMEOUT: Duration = Duration::from_millis(300);

/// An outcome, and for a refusal its rule.
type Counted = (TrafficOutcome, Option<RefusalRule>);

/// A request that would have been gated or refused.
pub(super) struct Observed {
    /// The call that a gated request would have made, or why it would have made none.
    pub(super) call: Option<Result<ParsedRequire, Rejection>>,
    pub(super) sender: Sender,
    /// The workspaces that it may act on. If `None`, it could be any, so all its stops apply.
    /// Otherwise a sender could evade a stop with a path variant that would be refused, such as
    /// `//`.
    pub(super) workspaces: Option<Vec<WorkspaceId>>,
    /// Whether stops match these workspace ids case-insensitively.
    pub(super) ignores_case: bool,
    pub(super) upgrade: Upgrade,
}

impl Observed {
    /// `gated` is `None` if the request would have been refused.
    pub(super) fn new(
        backend: &Backend,
        gated: Option<&GatedRequest>,
        mut sender: Sender,
        upgrade: Upgrade,
    ) -> Self {
        let workspaces = match gated {
            Some(gated) if !gated.is_ambiguous => {
                sender.namespaces.retain(|namespace| *namespace == gated.namespace);
                // A stop of `w1` must also cover `w1.json`. No approver sees this request, so
                // nobody would notice the path variant.
                let mut workspaces = vec![gated.workspace_id.clone()];
                workspaces.extend_from_slice(&gated.other_workspaces);
                Some(workspaces)
            }
            Some(_) | None => backend.only_workspace().map(|workspace| vec![workspace]),
        };
        let ignores_case = gated.is_some_and(|gated| gated.may_ignore_case);
        Self { call: None, sender, workspaces, ignores_case, upgrade }
    }
}

impl AuthorizationService {
    /// Responds without the gate, so it creates no approval and uses no budget.
    pub(super) async fn observe(
        &self,
        Observed { call, sender, workspaces, ignores_case, upgrade }: Observed,
        caller: &Caller,
        counted: Option<&mut CheckedRequest>,
    ) -> Result<Outcome, Error> {
        let foreseen = match &call {
            None => None,
            Some(Err(rejection)) => Some((TrafficOutcome::WouldRefuse, Some(rejection.rule()))),
            Some(Ok(call)) => Some(self.foreseen_outcome(caller, call).await),
        };

        // No `.await` may follow this check, because a stop during it would be missed.
        let stops = self.approvals.stops();
        let stop = match &workspaces {
            Some(workspaces) => {
                let workspaces: Vec<_> = workspaces.iter().collect();
                stops
                    .find_covering(
                        |active: &StopsByNamespace| sender.stops(caller, active),
                        &workspaces,
                        ignores_case,
                    )
                    .await?
            }
            None => {
                let active = stops.active().await?;
                sender.stops(caller, &active).into_iter().next()
            }
        };
        if let Some(stop) = &stop {
            let gated_call = call.as_ref().and_then(|call| call.as_ref().ok());
            self.log_stopped(stop, caller, gated_call.map(|call| &call.operation));
        }

        let is_stopped = stop.is_some();
        let outcome = if is_stopped { Some((TrafficOutcome::Stopped, None)) } else { foreseen };
        if let Some((counted, (outcome, rule))) = counted.zip(outcome) {
            counted.set_outcome(outcome, rule);
        }

        caller.check_again()?;
        Ok(if is_stopped {
            Outcome::Reject(Rejection::stopped())
        } else {
            Outcome::Pass(Pass { upgrade, ..Pass::default() })
        })
    }

    /// What the policy would require of the call.
    async fn foreseen_outcome(&self, caller: &Caller, call: &ParsedRequire) -> Counted {
        let required = self.approvals.requirement(caller, call);
        let required = tokio::time::timeout(TREE_TIMEOUT, required).await;
        match required.unwrap_or(Err(Error::StoreUnavailable)) {
            Ok(Requirement::Unlisted | Requirement::Exempt) => (TrafficOutcome::Exempt, None),
            Ok(Requirement::Gated(terms)) if terms.refusal.is_some() => {
                (TrafficOutcome::WouldRefuse, Some(RefusalRule::Policy))
            }
            Ok(Requirement::Gated(terms)) if !terms.secret_fields.is_empty() => {
                (TrafficOutcome::WouldRefuse, Some(RefusalRule::InvalidOperation))
            }
            Ok(Requirement::Gated(terms)) if terms.charges.is_empty() => {
                (TrafficOutcome::WouldHold, None)
            }
            Ok(Requirement::Gated(_)) => (TrafficOutcome::WouldUseBudget, None),
            Err(error) => match refusing_rule(&error) {
                Some(rule) => (TrafficOutcome::WouldRefuse, Some(rule)),
                None => (TrafficOutcome::WouldHold, None),
            },
        }
    }
}

/// Counts a held request whose client disconnects while it waits, which drops its check.
pub(super) struct CountOnDrop<'a> {
    pub(super) traffic: &'a Traffic,
    pub(super) request: Option<CheckedRequest>,
}

impl Drop for CountOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(request) = self.request.take() {
            self.traffic.count(request);
        }
    }
}

/// The outcome of a call to the gate. `may_replay`: a repeated key lets the request pass again.
///
/// `None` for a check that only prepares or follows another one about the same request.
pub(super) fn gate_outcome(
    answer: &Result<GateAnswer, Error>,
    consumes: Consumes,
    may_replay: bool,
) -> Option<Counted> {
    let answer = match answer {
        Ok(answer) => answer,
        Err(Error::Stopped { .. } | Error::StoppedAfterUse { .. }) => {
            return Some((TrafficOutcome::Stopped, None));
        }
        // The request waited, and its approval expired or was cancelled. Nothing was repeated.
        Err(Error::Cancelled(_)) => return Some((TrafficOutcome::Held, None)),
        Err(Error::NotApproved(state))
            if consumes.named().is_none() && *state != State::Consumed =>
        {
            return Some((TrafficOutcome::Held, None));
        }
        Err(error) => {
            let rule = refusing_rule(error);
            return Some((
                if rule.is_some() { TrafficOutcome::Refused } else { TrafficOutcome::Failed },
                rule,
            ));
        }
    };

    let outcome = match answer {
        GateAnswer::Execute { replayed: true, .. } if !may_replay => {
            return Some((TrafficOutcome::Refused, Some(RefusalRule::Repeated)));
        }
        GateAnswer::Execute { approval: Some(_), .. } => TrafficOutcome::Approved,
        GateAnswer::Execute { approval: None, .. } => TrafficOutcome::Exempt,
        GateAnswer::Ready { .. } => return None,
        GateAnswer::Pending { .. } if matches!(consumes, Consumes::PollOnly(_)) => return None,
        GateAnswer::Pending { .. } => TrafficOutcome::Held,
        GateAnswer::Denied { .. } => TrafficOutcome::Denied,
    };
    Some((outcome, None))
}

/// `None`: the error is not about the request.
fn refusing_rule(error: &Error) -> Option<RefusalRule> {
    match error {
        Error::Invalid(_) | Error::ActionUnknown(_) | Error::WorkspaceDeleted => {
            Some(RefusalRule::InvalidOperation)
        }
        Error::Refused { .. } | Error::RefusedAfterUse { .. } => Some(RefusalRule::Policy),
        Error::RoleMissing => Some(RefusalRule::RoleMissing),
        Error::TooManyPending { .. } => Some(RefusalRule::TooManyPending),
        Error::IdempotencyKeyReused
        | Error::IdempotencyKeySpent
        | Error::NotApproved(_)
        | Error::ApprovalNotFound
        | Error::OtherOperation => Some(RefusalRule::Repeated),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiter_counts_as_repeated_only_if_its_approval_was_used() {
        let outcome = |state| gate_outcome(&Err(Error::NotApproved(state)), Consumes::Any, false);
        for state in [State::Expired, State::Withdrawn, State::Revoked, State::Cancelled] {
            assert_eq!(outcome(state), Some((TrafficOutcome::Held, None)));
        }
        assert_eq!(
            outcome(State::Consumed),
            Some((TrafficOutcome::Refused, Some(RefusalRule::Repeated)))
        );
    }
}

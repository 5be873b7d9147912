//! The gate's answer as a requester sees it, and its conversion to the two RPCs' responses.

use approval_api::proto;
use approval_core::{
    approval::{
        Approval, Operation,
        gate::{Allowance, Consumes, GateOutcome},
    },
    error::Error,
};
use approval_policy::Policy;
use jiff::SignedDuration;

use super::ApprovalService;
use crate::proto::{convert, links::page_of};

/// Only `Execute` permits the operation. The approvals have no annotations, highlights or aliases,
/// because a requester may not read those.
#[derive(Debug, PartialEq)]
pub enum GateAnswer {
    /// Run the operation now, once. A call that may not consume never gets this answer.
    Execute {
        /// The consumed approval. `None` if the policy or a budget allows the operation.
        approval: Option<proto::Approval>,
        /// Whether an earlier call with the same idempotency key has already got this permission.
        replayed: bool,
    },
    /// The operation would be permitted, but the call may not consume anything.
    Ready {
        /// The unused approval. `None` if the policy or a budget would allow the operation.
        approval: Option<proto::Approval>,
        /// The approval's page. Empty without an approval or an inbox.
        url: String,
    },
    Pending {
        approval: proto::Approval,
        /// The approval's page. Empty without an inbox.
        url: String,
        /// Why nobody can approve the request.
        blocked_reason: Option<String>,
    },
    Denied {
        approval: proto::Approval,
        /// The rest of the denial's cooldown.
        retry_after: SignedDuration,
    },
}

impl GateAnswer {
    /// The answer for a permitted operation. Nothing else builds [`Self::Execute`].
    pub(super) fn permitted(
        consumes: Consumes,
        approval: Option<proto::Approval>,
        replayed: bool,
    ) -> Self {
        match consumes {
            Consumes::Any | Consumes::Only(_) => Self::Execute { approval, replayed },
            Consumes::Nothing | Consumes::PollOnly(_) => {
                Self::Ready { approval, url: String::new() }
            }
        }
    }

    /// Whether the answer has an approval that is pending, or approved and unused.
    pub fn has_open_approval(&self) -> bool {
        matches!(self, Self::Pending { .. } | Self::Ready { approval: Some(_), .. })
    }
}

impl From<GateAnswer> for proto::RequireApprovalResponse {
    fn from(answer: GateAnswer) -> Self {
        use proto::Outcome::{Approved, Denied, NotRequired, Pending};
        match answer {
            GateAnswer::Execute { approval, replayed } => {
                let outcome = if approval.is_some() { Approved } else { NotRequired };
                Self { outcome: outcome.into(), approval, replayed, ..Self::default() }
            }
            // Only `PrepareApproval` gets this answer, and its response has no outcome.
            GateAnswer::Ready { approval, url } => {
                Self { outcome: Pending.into(), approval, url, ..Self::default() }
            }
            GateAnswer::Pending { approval, url, blocked_reason } => Self {
                outcome: Pending.into(),
                approval: Some(approval),
                url,
                blocked_reason: blocked_reason.unwrap_or_default(),
                ..Self::default()
            },
            GateAnswer::Denied { approval, retry_after } => Self {
                outcome: Denied.into(),
                approval: Some(approval),
                retry_after: Some(convert::duration(retry_after)),
                ..Self::default()
            },
        }
    }
}

impl From<GateAnswer> for proto::PrepareApprovalResponse {
    fn from(answer: GateAnswer) -> Self {
        let proto::RequireApprovalResponse { approval, blocked_reason, url, .. } = answer.into();
        Self { approval, blocked_reason, url }
    }
}

impl ApprovalService {
    pub(super) fn gate_answer(
        &self,
        outcome: &GateOutcome,
        operation: &Operation,
        consumes: Consumes,
        blocked_reason: Option<String>,
        policy: &Policy,
    ) -> Result<GateAnswer, Error> {
        Ok(match outcome {
            GateOutcome::Approved { approval, replayed } => {
                let approval = convert::for_requester(approval, policy)?;
                GateAnswer::permitted(consumes, Some(approval), *replayed)
            }
            GateOutcome::Allowed(allowance) => {
                GateAnswer::permitted(consumes, None, *allowance == Allowance::Replayed)
            }
            GateOutcome::BudgetHasRoom => GateAnswer::Ready { approval: None, url: String::new() },
            GateOutcome::Unused(approval) => GateAnswer::Ready {
                approval: Some(convert::for_requester(approval, policy)?),
                url: self.page_url(approval),
            },
            GateOutcome::Pending { approval, previous_denial } => {
                let url = self.page_url(approval);
                let mut approval = convert::for_requester(approval, policy)?;
                if let Some(denial) = previous_denial {
                    approval.previous_denial_reason = denial.reason.to_string();
                    approval.previous_change_requested = denial.is_change_requested;
                    approval.previous_denial_by_reviewer = denial.by_reviewer;
                }
                GateAnswer::Pending { approval, url, blocked_reason }
            }
            GateOutcome::Denied { approval, retry_after } => GateAnswer::Denied {
                approval: convert::denial_for_requester(approval, operation, policy)?,
                retry_after: *retry_after,
            },
        })
    }

    pub(super) fn page_url(&self, approval: &Approval) -> String {
        let page = page_of(&approval.request.namespace, &[approval.id()]);
        self.inbox.as_ref().map(|inbox| inbox.join(&page)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn call_that_may_not_consume_gets_no_permission() {
        for consumes in [Consumes::Nothing, Consumes::PollOnly(Uuid::nil())] {
            for (approval, replayed) in
                [(None, false), (None, true), (Some(Default::default()), true)]
            {
                let answer = GateAnswer::permitted(consumes, approval, replayed);
                assert!(matches!(answer, GateAnswer::Ready { .. }), "{answer:?}");
                let response = proto::RequireApprovalResponse::from(answer);
                assert_eq!(response.outcome(), proto::Outcome::Pending);
            }
        }
    }
}

//! An approver's verdict on the request that they were shown.

use crate::{
    Error, Gate,
    methods::required,
    proto::{Approval, DecideRequest, Decision, approval_service_client::ApprovalServiceClient},
    rpc,
};

/// Identifies the request that an approver saw. Make it from the [`Approval`] that you showed, or
/// from the fields that their browser sends back. Never fetch the approval again to fill it in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownApproval {
    /// Empty means `default`.
    pub namespace: String,
    /// The approval's id.
    pub id: String,
    /// Required to approve.
    pub request_hash: String,
    /// The id of [`Approval::last_run`], or empty if there was none. Required to approve a stale
    /// request.
    pub last_run_id: String,
}

impl From<&Approval> for ShownApproval {
    fn from(approval: &Approval) -> Self {
        Self {
            namespace: approval.namespace.clone(),
            id: approval.id.clone(),
            request_hash: approval.request_hash.clone(),
            last_run_id: approval.last_run().map(|run| run.id.clone()).unwrap_or_default(),
        }
    }
}

/// One approver's decision. A reason has at most 2,000 characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Counts towards the quorum.
    Approve {
        /// A note for the requester.
        reason: Option<String>,
    },
    /// Denies the operation for every requester, until the cooldown ends.
    Deny {
        /// Must not be empty.
        reason: String,
        /// Starts no cooldown, so that the requester can ask again at once.
        allow_retry: bool,
    },
}

impl Gate {
    /// Records the caller's verdict, so use the approver's token: see [`Gate::with_token`]. The
    /// returned approval is still pending if it needs more approvers.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidOperation`] if you approve without a hash. The reasons of a refusal include
    /// `NOT_AN_APPROVER`, `SELF_APPROVAL`, `NOT_PENDING` and `HASH_MISMATCH`. After
    /// `APPROVAL_STALE`, show the request again.
    pub async fn decide(
        &self,
        shown: impl Into<ShownApproval>,
        verdict: Verdict,
    ) -> Result<Approval, Error> {
        let request = decide_request(shown.into(), verdict)?;
        required(self.call(request, rpc!(ApprovalServiceClient::decide)).await?.approval)
    }
}

fn decide_request(shown: ShownApproval, verdict: Verdict) -> Result<DecideRequest, Error> {
    let (decision, reason, allow_retry) = match verdict {
        Verdict::Approve { .. } if shown.request_hash.is_empty() => {
            let problem = "request_hash is empty; pass the hash that the approver was shown";
            return Err(Error::InvalidOperation(problem.to_owned()));
        }
        Verdict::Approve { reason } => (Decision::Approve, reason.unwrap_or_default(), false),
        Verdict::Deny { reason, allow_retry } => (Decision::Deny, reason, allow_retry),
    };
    Ok(DecideRequest {
        namespace: shown.namespace,
        approval_id: shown.id,
        decision: decision.into(),
        reason,
        request_hash: shown.request_hash,
        last_run_id: shown.last_run_id,
        allow_retry,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{Run, SeriesStatus};

    #[test]
    fn approving_sends_the_last_run_that_was_shown() {
        let last_run = Some(Run { id: "run".into(), ..Default::default() });
        let series = Some(SeriesStatus { last_run, ..Default::default() });
        let shown = Approval { request_hash: "hash".into(), series, ..Default::default() };
        let request = decide_request((&shown).into(), Verdict::Approve { reason: None }).unwrap();
        assert_eq!(request.last_run_id, "run");
    }
}

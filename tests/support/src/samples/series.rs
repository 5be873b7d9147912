//! The deployments in the recipe "Series" of the docs.

use approval_client::proto::{Approval, DecideRequest, Decision, Outcome, RequireApprovalRequest};
use serde_json::json;
use tonic::Status;

use crate::harness::{Caller, id, request_with};

pub const HEADING: &str = "Series";

pub const WARNING: &str = "Deploy api v42 to prod ran at ";

pub fn deploy(service: &str, version: usize) -> RequireApprovalRequest {
    request_with("prod", "deploy", json!({ "service": service, "version": version }))
}

pub async fn held(backend: &Caller, asked: RequireApprovalRequest) -> String {
    let answer = backend.require_outcome(asked, Outcome::Pending).await;
    assert_eq!(answer.outcome(), Outcome::Pending);
    id(&answer)
}

/// Approves a request as somebody who was shown it like this.
pub async fn approve_as_shown(approver: &Caller, shown: &Approval) -> Result<Approval, Status> {
    let request = DecideRequest {
        approval_id: shown.id.clone(),
        decision: Decision::Approve.into(),
        last_run_id: shown.last_run().map(|run| run.id.clone()).unwrap_or_default(),
        ..Default::default()
    };
    Ok(approver.approvals.clone().decide(request).await?.into_inner().approval.unwrap())
}

pub async fn review_and_approve(approver: &Caller, id: &str) -> Approval {
    approve_as_shown(approver, &approver.get(id).await.unwrap()).await.unwrap()
}

/// Requests, approves and uses an operation. Returns the id.
pub async fn execute(backend: &Caller, alice: &Caller, asked: RequireApprovalRequest) -> String {
    review_and_approve(alice, &held(backend, asked.clone()).await).await;
    let used = backend.require_outcome(asked, Outcome::Approved).await;
    assert_eq!(used.outcome(), Outcome::Approved);
    id(&used)
}

//! A call that times out says truthfully whether it has changed anything.

use std::{net::SocketAddr, time::Duration};

use approval_client::proto::{ApprovalState, Outcome};
use approval_core::{
    approval::{Decision, gate::GateOutcome},
    error::Error,
};
use approval_engine::auth::commit_permissions::CommitPermissions;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::{
    fixture::Fixture,
    harness::id,
    service::{Service, call},
};

/// Makes a call that must fail, and returns its reason and message. It uses plain HTTP, because a
/// gRPC client would enforce the deadline too, and so race with the response on a busy machine.
pub async fn fails_by_deadline(
    server: SocketAddr,
    subject: &str,
    (method, message): (&str, Value),
    deadline: Duration,
) -> (String, String) {
    let call = reqwest::Client::new()
        .post(format!("http://{server}/approvals.v1.ApprovalService/{method}"))
        .bearer_auth(format!("{subject}-token-for-tests"))
        .header("content-type", "application/json")
        .header("connect-timeout-ms", deadline.as_millis().to_string())
        .body(message.to_string());
    let body = call.send().await.expect("a response").bytes().await.expect("a body");
    let error: Value = serde_json::from_slice(&body).expect("JSON");
    let text = |value: &Value| value.as_str().unwrap_or_else(|| panic!("{error}")).to_owned();
    let mut details = error["details"].as_array().into_iter().flatten();
    let info = details.find(|detail| detail["type"] == "google.rpc.ErrorInfo");
    (text(&info.unwrap_or(&Value::Null)["debug"]["reason"]), text(&error["message"]))
}

pub fn deletion(workspace: &str) -> (&'static str, Value) {
    let message = json!({ "workspaceId": workspace, "action": "delete_workspace" });
    ("RequireApproval", message)
}

pub fn verdict(namespace: &str, approval: &str) -> (&'static str, Value) {
    let decision = "DECISION_APPROVE";
    ("Decide", json!({ "namespace": namespace, "approvalId": approval, "decision": decision }))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_that_times_out_in_the_queue_never_takes_effect() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let approved = id(&backend.require("w1", "delete_workspace").await);
    alice.approve(&approved).await;
    let pending = id(&backend.require("w2", "delete_workspace").await);
    let person = database.connect().await;
    let lock = "BEGIN; SELECT FROM approval_authority.log_locks FOR UPDATE";
    person.batch_execute(lock).await.expect("locked");

    let deadline = Duration::from_millis(500);
    let fails = |subject, call| fails_by_deadline(server.address, subject, call, deadline);
    let errors = tokio::join!(
        fails("backend", deletion("w1")),
        fails("backend", deletion("w3")),
        fails("alice", verdict("default", &pending)),
    );
    for (reason, message) in <[_; 3]>::from(errors) {
        assert_eq!(reason, "STORE_UNAVAILABLE", "{message}");
        assert!(message.ends_with("this attempt changed nothing"), "{message}");
    }

    // These calls queue up behind the three, so the executor has dealt with those afterwards.
    person.batch_execute("ROLLBACK").await.expect("free");
    backend.require("w4", "delete_workspace").await;
    assert_eq!(alice.deny(&pending).await.state(), ApprovalState::Denied);
    assert_eq!(backend.require("w1", "delete_workspace").await.outcome(), Outcome::Approved);
    let created = "SELECT count(*) FROM approval_authority.approvals WHERE workspace_id = 'w3'";
    assert_eq!(database.count(created).await, 0);
}

/// A waiting call has two steps: it creates the request, and later consumes the approval.
#[tokio::test]
async fn call_that_times_out_between_its_steps_reports_its_request() {
    let service = Service::new().await;
    let permissions = CommitPermissions::unchecked();
    let connected = CancellationToken::new();
    let step = async || {
        service.executor.submit_call(call(), permissions.clone(), &connected).await?.or_fail()
    };
    let Ok(GateOutcome::Pending { approval: held, .. }) = step().await else { panic!("not held") };
    service.decide(held.id(), Decision::Approve).await.expect("approved");
    assert_eq!(permissions.call().time_out(), Err(Error::TimedOutAfterRequest));
    assert_eq!(step().await, Err(Error::TimedOutAfterRequest));
    let another = service.require(call()).await;
    assert!(matches!(another, Ok(GateOutcome::Approved { replayed: false, .. })), "{another:?}");
}

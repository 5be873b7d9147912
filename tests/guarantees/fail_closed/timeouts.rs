//! A call that times out says truthfully whether it has changed anything.

use std::{net::SocketAddr, time::Duration};

use approval_client::proto::{ApprovalState, ListApprovalsRequest};
use approval_core::{
    approval::{Decision, gate::GateOutcome},
    error::Error,
};
use approval_engine::auth::commit_permissions::CommitPermissions;
use futures_util::future::join_all;
use serde_json::{Value, json};
use test_support::{
    fixture::Fixture,
    harness::assert_error,
    held_lock::HeldLock,
    requests::delete_workspace,
    service::{Service, call},
};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::support::COUNT_APPROVALS;

/// A call to `ApprovalService` over plain HTTP. A gRPC client would enforce its deadline too, and
/// so race with the server's response on a busy machine.
pub struct HttpCall {
    pub subject: &'static str,
    pub method: &'static str,
    pub message: Value,
}

#[derive(Debug)]
pub struct HttpError {
    pub reason: String,
    pub message: String,
}

impl HttpCall {
    /// The backend asks to delete a workspace.
    pub fn delete_workspace(workspace: &str) -> Self {
        let message = json!({ "workspaceId": workspace, "action": "delete_workspace" });
        Self { subject: "backend", method: "RequireApproval", message }
    }

    /// Alice approves a request.
    pub fn approve(namespace: &str, id: &str) -> Self {
        let message =
            json!({ "namespace": namespace, "approvalId": id, "decision": "DECISION_APPROVE" });
        Self { subject: "alice", method: "Decide", message }
    }

    /// Sends the call with a deadline, and returns its error. Panics if it succeeds.
    pub async fn expect_error(self, server: SocketAddr, deadline: Duration) -> HttpError {
        let request = reqwest::Client::new()
            .post(format!("http://{server}/approvals.v1.ApprovalService/{}", self.method))
            .bearer_auth(format!("{}-token-for-tests", self.subject))
            .header("content-type", "application/json")
            .header("connect-timeout-ms", deadline.as_millis().to_string())
            .body(self.message.to_string());
        let body = request.send().await.unwrap().bytes().await.unwrap();

        let error: Value = serde_json::from_slice(&body).unwrap();
        let mut details = error["details"].as_array().into_iter().flatten();
        let Some(info) = details.find(|detail| detail["type"] == "google.rpc.ErrorInfo") else {
            panic!("the call should have failed: {error}")
        };
        HttpError {
            reason: info["debug"]["reason"].as_str().unwrap().to_owned(),
            message: error["message"].as_str().unwrap().to_owned(),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_that_times_out_in_the_queue_never_takes_effect() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    backend.obtain_approval(&alice, delete_workspace("approved")).await;
    let pending_id = backend.require_pending(delete_workspace("pending")).await.id;

    // Three calls time out behind the log's lock.
    let lock = HeldLock::on_log(&database, "default").await;
    let calls = [
        HttpCall::delete_workspace("approved"),
        HttpCall::approve("default", &pending_id),
        HttpCall::delete_workspace("new"),
    ];
    let deadline = Duration::from_millis(500);
    for error in join_all(calls.map(|call| call.expect_error(server.address, deadline))).await {
        assert_eq!(error.reason, "STORE_UNAVAILABLE", "{error:?}");
        assert!(error.message.ends_with("this attempt changed nothing"), "{error:?}");
    }

    // This call queues behind the three, so the executor has dealt with them when it returns.
    lock.release().await;
    backend.require_pending(delete_workspace("later")).await;

    // The approval is unused, the request is undecided, and no new request exists.
    backend.require_approved(delete_workspace("approved")).await;
    assert_eq!(alice.state(&pending_id).await, ApprovalState::Pending);
    assert_eq!(database.count(&format!("{COUNT_APPROVALS} WHERE workspace_id = 'new'")).await, 0);
}

/// A waiting call has two steps: it creates the request, and later consumes the approval.
#[tokio::test]
async fn call_that_times_out_between_its_steps_reports_its_request_and_consumes_nothing() {
    let service = Service::new().await;
    let permissions = CommitPermissions::unchecked();
    let never_cancelled = CancellationToken::new();
    let next_step = async || {
        service.executor.submit_call(call(), permissions.clone(), &never_cancelled).await?.or_fail()
    };
    let Ok(GateOutcome::Pending { approval, .. }) = next_step().await else { panic!("not held") };
    service.decide(approval.id(), Decision::Approve).await.unwrap();

    let timeout = permissions.call().time_out();

    assert_eq!(timeout, Err(Error::TimedOutAfterRequest));
    assert_eq!(next_step().await, Err(Error::TimedOutAfterRequest));
    let retry = service.require(call()).await;
    assert!(matches!(retry, Ok(GateOutcome::Approved { replayed: false, .. })), "{retry:?}");
}

/// On a new connection, the list's second statement times out while it is being prepared. Its first
/// statement is sent after that, and finds the transaction aborted.
#[tokio::test]
async fn list_that_times_out_behind_a_table_lock_can_be_retried() {
    let Fixture { database, alice, .. } = Fixture::new().await;
    let lock = HeldLock::on_table(&database, "approvals").await;

    let listed = alice.list(ListApprovalsRequest::default()).await;
    assert_error(listed, Code::Unavailable, "STORE_UNAVAILABLE");

    lock.release().await;
    assert!(alice.listed().await.is_empty());
}

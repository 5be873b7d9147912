//! A call that is cancelled before its commit begins changes nothing, unless it is a stop.

use std::time::Duration;

use approval_client::proto::{ApprovalState, RequireApprovalRequest, WatchStart};
use serde_json::{Value, json};
use test_support::{
    fixture::Fixture,
    held_lock::HeldLock,
    poll::eventually,
    requests::{delete_workspace, with_wait},
    watch::{self, next_stop_event},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::timeouts::HttpCall;

/// Cancels a call while it waits for the log's lock, and then releases the lock. It uses HTTP/1,
/// where the end of the connection shows that the server has noticed the cancellation.
async fn cancel_while_locked(fixture: &Fixture, subject: &str, method: &str, message: &Value) {
    let lock = HeldLock::on_log(&fixture.database, "default").await;

    let body = message.to_string();
    let request = format!(
        "POST /approvals.v1.{method} HTTP/1.1\r\nhost: x\r\n\
         authorization: Bearer {subject}-token-for-tests\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut socket = TcpStream::connect(fixture.server.address).await.unwrap();
    socket.write_all(request.as_bytes()).await.unwrap();
    fixture.database.until_a_lock_is_waited_for().await;

    socket.shutdown().await.unwrap();
    let response_bytes = socket.read_to_end(&mut Vec::new()).await.unwrap();
    assert_eq!(response_bytes, 0);
    lock.release().await;
}

/// Regression: a call that was cancelled while the log was locked still consumed its approval.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_call_consumes_no_approval() {
    assert_cancelling_leaves_the_approval(delete_workspace("w1")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_waiting_call_consumes_no_approval() {
    assert_cancelling_leaves_the_approval(with_wait(60, delete_workspace("w1"))).await;
}

async fn assert_cancelling_leaves_the_approval(call: RequireApprovalRequest) {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let approval_id = backend.obtain_approval(&alice, delete_workspace("w1")).await;
    backend.require_pending(delete_workspace("w2")).await;

    let lock = HeldLock::on_log(&database, "default").await;
    let blocked = backend.ask_in_background(call);
    database.until_a_lock_is_waited_for().await;
    blocked.abort();

    // These retries need no lock. They share the connection, so the server reads them after the
    // cancellation.
    for _ in 0..3 {
        backend.require_pending(delete_workspace("w2")).await;
    }
    lock.release().await;
    // This new request queues behind the cancelled call, if that still runs.
    backend.require_pending(delete_workspace("w3")).await;

    assert_eq!(alice.state(&approval_id).await, ApprovalState::Approved);
    backend.require_approved(delete_workspace("w1")).await;
}

#[tokio::test]
async fn cancelled_put_changes_no_tag() {
    let fixture = Fixture::new().await;
    fixture.admin.put_tagged("w1", "", &["small-team"]).await.unwrap();

    let put = json!({ "workspace": { "id": "w1", "tags": { "names": ["single-user"] } } });
    cancel_while_locked(&fixture, "admin", "WorkspaceService/PutWorkspace", &put).await;
    // This call queues behind the cancelled one.
    fixture.admin.put_workspace("w2", "").await.unwrap();

    let count_tagged =
        "SELECT count(*) FROM approval_authority.workspaces WHERE tags ? 'single-user'";
    assert_eq!(fixture.database.count(count_tagged).await, 0);
}

#[tokio::test]
async fn cancelled_verdict_approves_nothing() {
    let fixture = Fixture::new().await;
    let request_id = fixture.backend.require_pending(delete_workspace("w1")).await.id;

    let approve = HttpCall::approve("default", &request_id).message;
    cancel_while_locked(&fixture, "alice", "ApprovalService/Decide", &approve).await;

    // Only a request that is still pending can be denied.
    assert_eq!(fixture.bob.deny(&request_id).await.state(), ApprovalState::Denied);
}

#[tokio::test]
async fn resume_that_is_cancelled_or_times_out_leaves_the_stop() {
    let fixture = Fixture::new().await;
    let stop_id = fixture.alice.stop("", "").await.unwrap();
    let message = json!({ "stopId": stop_id, "reason": "by mistake" });

    cancel_while_locked(&fixture, "alice", "ApprovalService/Resume", &message).await;

    let lock = HeldLock::on_log(&fixture.database, "default").await;
    let resume = HttpCall { subject: "alice", method: "Resume", message };
    let error = resume.expect_error(fixture.server.address, Duration::from_millis(500)).await;
    assert!(error.message.ends_with("this attempt changed nothing"), "{error:?}");
    lock.release().await;

    // A resume also succeeds if the stop has ended, so the log must show which call ended it.
    fixture.alice.resume(&stop_id).await.unwrap();
    let mut stream = fixture.alice.watch(watch::from(WatchStart::Oldest)).await.unwrap();
    let _stopped = next_stop_event(&mut stream).await;
    let resumed = next_stop_event(&mut stream).await;
    assert_eq!(resumed.note, "it is off", "the reason of the last call");
}

#[tokio::test]
async fn cancelled_stop_takes_effect() {
    let fixture = Fixture::new().await;
    fixture.alice.stop("w1", "").await.unwrap();

    let stop = json!({ "workspaceId": "w2", "reason": "an incident" });
    cancel_while_locked(&fixture, "alice", "ApprovalService/Stop", &stop).await;

    eventually("the second stop exists", async || fixture.alice.stops().await.len() >= 2).await;
}

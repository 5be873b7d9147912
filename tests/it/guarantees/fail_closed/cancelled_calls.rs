//! A call that is cancelled before its commit begins changes nothing, unless it is a stop.

use std::time::Duration;

use approval_client::proto::ApprovalState;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::timeouts::{fails_by_deadline, verdict};
use crate::{
    database::Database,
    fixture::Fixture,
    harness::{TestServer, id},
    poll::eventually,
};

const LOCK_LOG: &str = "BEGIN; SELECT FROM approval_authority.log_locks FOR UPDATE";

/// Cancels a call while it waits for the log's lock, and then releases the lock. It uses HTTP/1,
/// where the end of the connection shows that the server has noticed the cancellation.
async fn cancel_while_locked(
    database: &Database,
    server: &TestServer,
    subject: &str,
    method: &str,
    message: Value,
) {
    let holder = database.connect().await;
    holder.batch_execute(LOCK_LOG).await.unwrap();
    let body = message.to_string();
    let request = format!(
        "POST /approvals.v1.{method} HTTP/1.1\r\nhost: x\r\n\
         authorization: Bearer {subject}-token-for-tests\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut socket = TcpStream::connect(server.address).await.unwrap();
    socket.write_all(request.as_bytes()).await.unwrap();
    database.until_a_lock_is_waited_for().await;
    socket.shutdown().await.unwrap();
    assert_eq!(socket.read_to_end(&mut Vec::new()).await.unwrap(), 0, "no response");
    holder.batch_execute("ROLLBACK").await.unwrap();
}

#[tokio::test]
async fn cancelled_put_does_not_bring_an_old_tag_back() {
    let Fixture { database, server, admin, .. } = Fixture::new().await;
    admin.put_tagged("w1", "", &["small-team"]).await.unwrap();
    let put = json!({ "workspace": { "id": "w1", "tags": { "names": ["single-user"] } } });
    cancel_while_locked(&database, &server, "admin", "WorkspaceService/PutWorkspace", put).await;

    // This queues behind the cancelled call.
    admin.put_workspace("w2", "").await.unwrap();
    let relaxed = "SELECT count(*) FROM approval_authority.workspaces WHERE tags ? 'single-user'";
    assert_eq!(database.count(relaxed).await, 0);
}

#[tokio::test]
async fn cancelled_verdict_approves_nothing() {
    let Fixture { database, server, backend, bob, .. } = Fixture::new().await;
    let pending = id(&backend.require("w1", "delete_workspace").await);
    let (_, approve) = verdict("default", &pending);
    cancel_while_locked(&database, &server, "alice", "ApprovalService/Decide", approve).await;
    assert_eq!(bob.deny(&pending).await.state(), ApprovalState::Denied);
}

#[tokio::test]
async fn resume_that_is_cancelled_or_times_out_leaves_the_stop() {
    let Fixture { database, server, alice, .. } = Fixture::new().await;
    let stop_id = alice.stop("", "").await.unwrap();
    let message = json!({ "stopId": stop_id, "reason": "by mistake" });
    cancel_while_locked(&database, &server, "alice", "ApprovalService/Resume", message.clone())
        .await;

    let holder = database.connect().await;
    holder.batch_execute(LOCK_LOG).await.unwrap();
    let deadline = Duration::from_millis(500);
    let (_, error) =
        fails_by_deadline(server.address, "alice", ("Resume", message), deadline).await;
    assert!(error.ends_with("this attempt changed nothing"), "{error}");
    holder.batch_execute("ROLLBACK").await.unwrap();
    alice.resume(&stop_id).await.expect("the stop is still active");
}

#[tokio::test]
async fn cancelled_stop_takes_effect() {
    let Fixture { database, server, alice, .. } = Fixture::new().await;
    alice.stop("w1", "").await.unwrap();
    let message = json!({ "workspaceId": "w2", "reason": "an incident" });
    cancel_while_locked(&database, &server, "alice", "ApprovalService/Stop", message).await;
    eventually("the second stop exists", async || alice.stops().await.len() >= 2).await;
}

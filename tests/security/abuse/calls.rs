//! Limits on concurrent calls, per principal and in total, and the resources of unfinished calls.

use std::time::Duration;

use approval_client::proto::{ListApprovalsRequest, Outcome, RequireApprovalRequest};
use approval_service::transport::limits::Limits;
use futures_util::stream;
use http::uri::PathAndQuery;
use test_support::{
    database::Database,
    harness::{Caller, TestServer, assert_error, refusal, request},
    held_lock::HeldLock,
    metrics::until_waiting,
    poll::eventually,
    server::{LIMITS, ServerBuilder},
};
use tokio::task::JoinSet;
use tonic::{Code, Request, Status, client::Grpc, transport::Endpoint};
use tonic_prost::ProstCodec;
use tonic_types::StatusExt;

use super::{
    assert_others_are_served,
    peer::{END_STREAM, HEADERS, Peer},
    server,
};

/// A refusal because of a limit gives the reason and the time for a retry.
fn assert_has_retry_delay(status: &Status, code: Code) {
    let reason = if code == Code::Unavailable { "OVERLOADED" } else { "TOO_MANY_CALLS" };
    assert_eq!(refusal(status), (code, reason.to_owned()), "{status:?}");
    let retry = status.get_error_details().retry_info().and_then(|retry| retry.retry_delay);
    assert!(retry.is_some_and(|delay| !delay.is_zero()), "{status:?}");
}

async fn ask(caller: &Caller) -> Result<(), Status> {
    caller.ask(request("w1", "delete_workspace")).await.map(|_| ())
}

/// Starts as many calls as a principal may have, without sending their requests. Each counts
/// against the limit. One more call is refused before its request is sent.
async fn fill_call_slots(server: &TestServer, limit: u32, subject: &str) -> Peer {
    let mut peer = Peer::new(server.address, &[]).await;
    for call in 0..=limit {
        peer.begin(2 * call + 1, "RequireApproval", subject).await;
    }
    let answer = peer.read_to(HEADERS).await.unwrap();
    assert_eq!(answer.stream, 2 * limit + 1);
    assert_eq!(answer.flags & END_STREAM, END_STREAM);
    peer
}

#[tokio::test]
async fn per_principal_call_limit_does_not_affect_others() {
    const CALLS_PER_PRINCIPAL: u32 = 8;
    let limits = Limits { calls_per_principal: CALLS_PER_PRINCIPAL as usize, ..LIMITS };
    let server = server(limits).await;
    let flood = fill_call_slots(&server, CALLS_PER_PRINCIPAL, "backend").await;
    let backend = server.caller("backend").await;
    assert_has_retry_delay(&ask(&backend).await.unwrap_err(), Code::ResourceExhausted);
    assert_others_are_served(server.address).await;
    drop(flood);
    eventually("its share is free", async || ask(&backend).await.is_ok()).await;
}

#[tokio::test]
async fn total_call_limit_applies_across_principals() {
    let limits = Limits { calls: 3, ..LIMITS };
    let server = server(limits).await;
    let flood = [
        fill_call_slots(&server, 2, "backend").await,
        fill_call_slots(&server, 1, "backend-2").await,
    ];
    let alice = server.caller("alice").await;
    let list = async || alice.list(ListApprovalsRequest::default()).await;
    assert_has_retry_delay(&list().await.unwrap_err(), Code::Unavailable);
    super::check_health(server.address).await;
    drop(flood);
    eventually("places are free", async || list().await.is_ok()).await;
}

#[tokio::test]
async fn call_beyond_the_waiting_quota_is_answered_without_a_wait() {
    let limits = Limits { calls_per_principal: 4, ..LIMITS };
    let server = server(limits).await;
    let backend = server.caller("backend").await;
    let wait = Some(prost_types::Duration { seconds: 60, nanos: 0 });
    let waiting = |workspace: &'static str| {
        let caller = backend.clone();
        let request = RequireApprovalRequest { wait, ..request(workspace, "delete_workspace") };
        async move { caller.ask(request).await }
    };

    let mut calls: JoinSet<_> = ["w1", "w2", "w3"].map(waiting).into_iter().collect();
    for _ in 0..2 {
        assert_eq!(calls.join_next().await.unwrap().unwrap().unwrap().outcome(), Outcome::Pending);
    }

    let alice = server.caller("alice").await;
    for workspace in ["w1", "w2", "w3"] {
        alice.approve(&backend.require_pending_id(workspace, "delete_workspace").await).await;
    }
    assert_eq!(calls.join_next().await.unwrap().unwrap().unwrap().outcome(), Outcome::Approved);
}

#[tokio::test]
async fn disconnect_frees_the_slots_of_a_waiting_call() {
    let database = Database::new().await;
    let config = r#"
        [limits]
        calls_per_principal = 2
"#;
    let mut server = ServerBuilder::new(&database.url).config(config).spawn().await;
    let metrics = server.admin().await;
    let wait = Some(prost_types::Duration { seconds: 60, nanos: 0 });

    // A leaked waiting slot would fail the second round, and a leaked call slot the third.
    for workspace in ["w1", "w2", "w3"] {
        let backend = server.caller("backend").await;
        let call = RequireApprovalRequest { wait, ..request(workspace, "delete_workspace") };
        tokio::select! {
            answer = backend.ask(call) => panic!("{workspace} did not wait: {answer:?}"),
            () = until_waiting(metrics, 1) => {}
        }

        drop(backend);
        let freed = tokio::time::timeout(Duration::from_secs(50), until_waiting(metrics, 0)).await;
        freed.expect("the slot is free before the wait is over");
    }
}

/// A cancelled call counts until its statement in the database has ended. Otherwise cancelled calls
/// would have no limit.
#[tokio::test]
async fn cancelled_call_holds_its_slot_until_its_work_is_done() {
    // Further lists would wait for a turn, and be dropped as soon as they are cancelled.
    const CALLS_PER_PRINCIPAL: u32 = 2;
    let limits = Limits { calls_per_principal: CALLS_PER_PRINCIPAL as usize, ..LIMITS };
    let database = Database::new().await;
    let server = ServerBuilder::new(&database.url).limits(limits).start().await;

    let lock = HeldLock::on_table(&database, "approvals").await;

    let mut peer = Peer::new(server.address, &[]).await;
    for stream in (1..).step_by(2).take(CALLS_PER_PRINCIPAL as usize) {
        peer.call(stream, "ListApprovals", "viewer").await;
    }
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()
        AND wait_event_type = 'Lock' AND query LIKE '%/* newest%'";
    // The database serves two lists of one principal at once.
    database.until_count(waiting, 2..=2).await;

    for stream in (1..).step_by(2).take(CALLS_PER_PRINCIPAL as usize) {
        peer.cancel_call(stream).await;
    }
    // The next call succeeds, because the others have been cancelled.
    peer.call(2 * CALLS_PER_PRINCIPAL + 1, "ListApprovals", "viewer").await;
    peer.read_to(HEADERS).await.unwrap();

    let viewer = server.caller("viewer").await;
    let list = async || viewer.list(ListApprovalsRequest::default()).await;
    assert_has_retry_delay(
        &list().await.expect_err("they are still there"),
        Code::ResourceExhausted,
    );

    lock.release().await;
    eventually("their work is done", async || list().await.is_ok()).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn call_whose_request_never_arrives_releases_its_slot() {
    let limits = Limits { calls_per_principal: 1, ..LIMITS };
    let server = server(limits).await;
    let mut peer = fill_call_slots(&server, 1, "backend").await;
    let backend = server.caller("backend").await;
    ask(&backend).await.expect_err("its place is in use");
    peer.read_to(HEADERS).await.unwrap();
    eventually("its place is free", async || ask(&backend).await.is_ok()).await;
}

/// A busy server also reads valid requests late, and callers never retry `INVALID_ARGUMENT`.
#[tokio::test]
#[ignore = "slow"]
async fn request_that_arrives_too_late_may_be_retried() {
    let server = server(LIMITS).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", server.address)).unwrap();
    let mut client = Grpc::new(endpoint.connect().await.unwrap());
    client.ready().await.unwrap();

    let mut call = Request::new(stream::pending::<()>());
    call.metadata_mut().insert("authorization", "Bearer backend-token-for-tests".parse().unwrap());
    let path = PathAndQuery::from_static("/approvals.v1.ApprovalService/RequireApproval");
    let codec = ProstCodec::<(), ()>::default();
    let status = client.client_streaming(call, path, codec).await;
    let status = assert_error(status, Code::Unavailable, "REQUEST_INCOMPLETE");
    assert!(status.get_details_retry_info().is_some(), "{status:?}");
}

#[tokio::test]
async fn oversized_request_is_refused_with_a_reason() {
    let server = server(LIMITS).await;
    let backend = server.caller("backend").await;
    let refused = backend
        .ask(RequireApprovalRequest {
            reason: "x".repeat(600 * 1024),
            ..request("w1", "delete_workspace")
        })
        .await;
    let refused = assert_error(refused, Code::InvalidArgument, "FIELD_INVALID");
    assert!(refused.message().contains("is longer than"), "{refused:?}");
    ask(&backend).await.expect("the connection goes on");
}

/// Unknown callers cost the server no more than a check of their credentials.
#[tokio::test]
async fn unauthenticated_callers_use_no_call_slot() {
    let limits = Limits { calls: 1, calls_per_principal: 1, ..LIMITS };
    let server = server(limits).await;

    let mut peer = Peer::new(server.address, &[]).await;
    for stream in (1..).step_by(2).take(500) {
        peer.begin(stream, "RequireApproval", "nobody-we-know").await;
        if stream % 100 == 1 {
            assert_others_are_served(server.address).await;
        }
    }

    for _ in 0..500 {
        peer.read_to(HEADERS).await.unwrap();
    }

    tokio::time::timeout(Duration::from_secs(30), ask(&server.caller("backend").await))
        .await
        .unwrap()
        .unwrap();
}

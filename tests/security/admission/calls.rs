//! The entrances of the API.

use std::{net::SocketAddr, pin::pin};

use approval_client::proto::{ListApprovalsRequest, Outcome};
use approval_engine::auth::permissions::Rpc;
use approval_limits::Limit::{LargeEvents, LargeRequests, Reads, StreamStarts};
use futures_util::future::join_all;
use test_support::{
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, assert_error, binding, refusal},
    poll::eventually,
    raw_http,
    requests::{in_namespace, large_request, with_wait},
    server::{policy_text, tokens_text},
    watch,
};
use tonic::{Code, Request, client::Grpc, transport::Endpoint};
use tonic_prost::ProstCodec;

use super::{TURN_LIMITS, start};

const LARGE_BYTES: usize = 10_000;
const HUGE_BYTES: usize = 40_000;

/// An empty request of any method, with an unknown field.
#[derive(Clone, prost::Message)]
pub(super) struct Padded {
    #[prost(string, tag = "10000")]
    pub(super) padding: String,
}

/// Panics unless the call reaches its handler, which may refuse the empty request.
async fn call(address: SocketAddr, subject: &str, rpc: Rpc, bytes: usize) {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let mut grpc = Grpc::new(endpoint.connect().await.unwrap());
    grpc.ready().await.unwrap();

    let mut request = Request::new(Padded { padding: "x".repeat(bytes) });
    let token = format!("Bearer {subject}-token-for-tests");
    request.metadata_mut().insert("authorization", token.parse().unwrap());
    let codec = ProstCodec::<Padded, ()>::default();
    if let Err(status) = grpc.server_streaming(request, rpc.path().parse().unwrap(), codec).await {
        let is_served = status.code() == Code::InvalidArgument || refusal(&status).1 == "NO_ROUTES";
        assert!(is_served, "{rpc:?}: {status:?}");
    }
}

#[tokio::test]
async fn every_rpc_waits_only_for_its_callers_turns_of_its_class() {
    let (Fixture { server, .. }, turns) = start().await;

    for &rpc in Rpc::ALL {
        let sizes = match rpc {
            Rpc::GetApproval
            | Rpc::ListApprovals
            | Rpc::ListStops
            | Rpc::GetPolicy
            | Rpc::GetStatus
            | Rpc::ListWorkspaces
            | Rpc::GetStats
            | Rpc::GetTraffic
            | Rpc::ListObservedBackends => vec![(0, Some(Reads))],
            Rpc::WatchApprovals => vec![(0, Some(StreamStarts)), (LARGE_BYTES, Some(StreamStarts))],
            Rpc::RequireApproval
            | Rpc::PrepareApproval
            | Rpc::WithdrawApproval
            | Rpc::LiftDenial
            | Rpc::ReportResult
            | Rpc::Resume
            | Rpc::PutWorkspace
            | Rpc::DeleteWorkspace
            | Rpc::CheckHttpRequest
            | Rpc::GetHttpRequestStatus
            | Rpc::CheckToolCall
            | Rpc::Check => vec![(0, None), (LARGE_BYTES, Some(LargeRequests))],
            Rpc::Decide | Rpc::RevokeApproval | Rpc::Stop => {
                vec![(LARGE_BYTES, None), (HUGE_BYTES, Some(LargeRequests))]
            }
        };

        for (bytes, limit) in sizes {
            turns
                .check(rpc.path(), limit, async |subject| {
                    call(server.address, subject, rpc, bytes).await
                })
                .await;
        }
    }
}

#[tokio::test]
async fn forward_auth_check_takes_a_turn_only_if_it_is_large() {
    let (Fixture { server, .. }, turns) = start().await;
    for (bytes, limit) in [(0, None), (LARGE_BYTES, Some(LargeRequests))] {
        turns
            .check("/check", limit, async |subject| {
                let token = format!("Bearer {subject}-token-for-tests");
                let headers = [("authorization", token.as_str())];
                let body = "x".repeat(bytes);
                let answer = raw_http::send(server.address, "POST /check", &headers, &body).await;
                assert!(answer.body.contains("x-forwarded-method"), "{answer:?}");
            })
            .await;
    }
}

#[tokio::test]
async fn denial_revocation_and_stop_commit_without_a_turn() {
    let (Fixture { backend, alice, bob, .. }, turns) = start().await;
    let denied = backend.require_pending_id("w1", "delete_workspace").await;
    let revoked = backend.require_pending_id("w2", "delete_workspace").await;
    bob.approve(&revoked).await;

    let _held = turns.hold(&TURN_LIMITS).await;
    alice.deny(&denied).await;
    alice.revoke(&revoked, &"👍".repeat(2_000)).await.unwrap();
    alice.stop("", "").await.unwrap();
    assert_eq!(bob.stops().await.len(), 1);
}

#[tokio::test]
async fn stream_takes_a_turn_only_for_a_large_event() {
    let (Fixture { backend, alice, bob, .. }, turns) = start().await;
    let held = turns.hold(&[LargeEvents]).await;
    let mut stream = alice.watch(Default::default()).await.unwrap();
    let mut other_stream = bob.watch(Default::default()).await.unwrap();
    backend.require("w1", "delete_workspace").await;
    backend.ask(large_request("w2", "delete_workspace", LARGE_BYTES)).await.unwrap();

    while watch::revision(&watch::next(&mut stream).await) < 1 {}
    while watch::revision(&watch::next(&mut other_stream).await) < 2 {}
    turns.until_waiting(1).await;

    drop(held);
    while watch::revision(&watch::next(&mut stream).await) < 2 {}
}

#[tokio::test]
async fn queued_event_is_not_sent_after_the_role_was_narrowed() {
    let (Fixture { server, backend, alice, .. }, turns) = start().await;
    let held = turns.hold(&[LargeEvents]).await;
    let mut stream = alice.watch(Default::default()).await.unwrap();
    backend.ask(large_request("w1", "delete_workspace", LARGE_BYTES)).await.unwrap();
    turns.until_waiting(1).await;

    let policy = policy_text().must_replace("tokens:approvers", "tokens:others")
        + &binding("viewer", "alice", "workspaces = ['w2']");
    server.reload(&policy, &tokens_text()).await;
    drop(held);

    while let Ok(response) = stream.message().await {
        assert!(watch::event(&response.unwrap()).is_none());
    }
}

#[tokio::test]
async fn large_calls_hold_no_turn_while_they_wait_for_a_lock_or_a_decision() {
    let (Fixture { database, alice, bob, .. }, turns) = start().await;
    alice.require("w1", "delete_workspace").await;
    let mut held = turns.hold(&[LargeRequests]).await;
    // Only one turn is left for the calls.
    held.pop();

    let session = database.connect().await;
    let lock = "BEGIN; SELECT FROM approval_authority.log_locks FOR UPDATE";
    session.batch_execute(lock).await.unwrap();

    let large = large_request("w2", "delete_workspace", LARGE_BYTES);
    let other_tenant = async {
        database.until_a_lock_is_waited_for().await;
        assert_eq!(turns.queue(LargeRequests).available(), 1);
        session.batch_execute("ROLLBACK").await.unwrap();

        eventually("the call waits", async || bob.listed().await.len() == 2).await;
        alice.ask(in_namespace("acme", large.clone())).await.unwrap();
        bob.approve(&bob.newest().await.id).await;
    };
    let (answer, ()) = tokio::join!(alice.ask(with_wait(60, large.clone())), other_tenant);
    assert_eq!(answer.unwrap().outcome(), Outcome::Approved);
}

#[tokio::test]
async fn unread_responses_and_streams_hold_no_turn() {
    let (Fixture { server, backend, .. }, turns) = start().await;
    let alice = Caller::with_min_windows(server.address, "alice").await;
    let _unread = join_all((0..4).map(|_| alice.watch(Default::default()))).await;
    for workspace in ["w1", "w2", "w3"] {
        backend.ask(large_request(workspace, "delete_workspace", 60_000)).await.unwrap();
    }

    // The streams have filled the connection's window, so the list cannot be sent.
    let held = turns.hold(&[Reads]).await;
    turns.until_waiting(0).await;
    let mut list = pin!(alice.listed());
    turns.assert_waits("the list", &mut list).await;
    drop(held);
    turns.hold(&TURN_LIMITS).await;
}

#[tokio::test]
async fn queued_call_loses_a_removed_credential() {
    let (Fixture { server, alice, .. }, turns) = start().await;
    let held = turns.hold(&[Reads]).await;

    let mut list = pin!(alice.list(ListApprovalsRequest::default()));
    turns.assert_waits("the list", &mut list).await;
    let tokens = tokens_text().must_replace("subject = \"alice\"", "subject = \"nobody\"");
    server.reload(&policy_text(), &tokens).await;
    drop(held);
    assert_error(list.await, Code::Unauthenticated, "UNAUTHENTICATED");
}

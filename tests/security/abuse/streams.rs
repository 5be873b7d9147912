//! Streams never use up the room of other calls.

use approval_client::proto::{WatchApprovalsRequest, WatchApprovalsResponse};
use approval_service::transport::limits::Limits;
use test_support::{
    fixture::Fixture,
    harness::{Caller, assert_error, request},
    poll::until_some,
    server::LIMITS,
    watch,
};
use tonic::{Code, Status, Streaming};

use super::server;

async fn open(caller: &Caller) -> Result<Streaming<WatchApprovalsResponse>, Status> {
    let mut stream = caller.watch(WatchApprovalsRequest::default()).await?;
    watch::next(&mut stream).await;
    Ok(stream)
}

#[tokio::test]
async fn principals_at_their_stream_limit_can_still_ask_and_decide() {
    let limits = Limits { calls: 4, calls_per_principal: 2, streams_per_principal: 5, ..LIMITS };
    let server = server(limits).await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let mut streams = Vec::new();
    for caller in [&backend, &alice] {
        for _ in 0..5 {
            streams.push(open(caller).await.unwrap());
        }
        assert_error(open(caller).await, Code::ResourceExhausted, "TOO_MANY_CALLS");
    }
    alice.approve(&backend.require_pending_id("w1", "delete_workspace").await).await;
}

#[tokio::test]
async fn streams_leave_a_quarter_of_the_connections_free() {
    let server = server(Limits { connections: 8, ..LIMITS }).await;
    let mut streams = Vec::new();
    for subject in ["viewer", "alice", "bob", "admin", "backend"] {
        while let Ok(stream) = open(&server.caller(subject).await).await {
            streams.push(stream);
        }
    }
    assert_eq!(streams.len(), 6);
    server.caller("backend").await.require("w1", "delete_workspace").await;
}

/// The runbook relies on this line.
#[tokio::test]
async fn log_names_a_principal_at_its_limit() {
    let limits = [("LIMITS__STREAMS_PER_PRINCIPAL", "1")];
    let Fixture { mut server, backend, .. } =
        Fixture::spawn_with(|server| server.settings(&limits)).await;
    let _stream = open(&backend).await.unwrap();

    open(&backend).await.unwrap_err();

    let line = server.logs("refused a call at a limit").await.pop().unwrap();
    assert!(line.contains("principal=tokens:backend"), "{line}");
    assert!(line.contains("limit_name=streams"), "{line}");
}

/// The generated client fails a call that races with the GOAWAY. Our clients retry it.
#[tokio::test]
#[ignore = "slow"]
async fn connection_that_is_full_of_streams_is_replaced_and_keeps_them() {
    let server = server(LIMITS).await;
    let backend = server.caller("backend").await;
    let mut streams = Vec::new();
    for _ in 0..1_100 {
        streams.push(until_some("a stream opens", async || open(&backend).await.ok()).await);
    }

    backend.require_pending(request("w1", "delete_workspace")).await;

    for stream in &mut streams {
        while watch::event(&watch::next(stream).await).is_none() {}
    }
}

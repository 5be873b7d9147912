//! Clients that don't read their responses.

use std::time::{Duration, Instant};

use approval_client::proto::WatchApprovalsRequest;
use approval_service::transport::limits::Limits;
use test_support::{
    harness::{Caller, TestServer, refusal},
    poll::eventually,
    requests::large_request,
    server::LIMITS,
};
use tonic::Code;

use super::{
    assert_others_are_served,
    peer::{CANCEL, DATA, HEADERS, INITIAL_WINDOW_SIZE, Peer, RST_STREAM, WINDOW_UPDATE, frame},
};

const CALLS_PER_PRINCIPAL: u32 = 3;

/// A server with this write timeout.
async fn server(write_timeout: Duration) -> TestServer {
    let calls_per_principal = CALLS_PER_PRINCIPAL as usize;
    super::server(Limits { calls_per_principal, write_timeout, ..LIMITS }).await
}

/// Creates a request of about 60 KB.
async fn record(server: &TestServer) {
    let large = large_request("w1", "delete_workspace", 60_000);
    server.caller("backend").await.ask(large).await.unwrap();
}

async fn list(caller: &Caller) -> Result<(), tonic::Status> {
    caller.list(Default::default()).await.map(|_| ())
}

/// A peer with this flow-control window, which it has filled for each of `CALLS_PER_PRINCIPAL`
/// responses.
async fn peer(server: &TestServer, window: u32) -> Peer {
    let mut peer = Peer::new(server.address, &[(INITIAL_WINDOW_SIZE, window)]).await;
    for call in 0..CALLS_PER_PRINCIPAL {
        peer.call(2 * call + 1, "ListApprovals", "viewer").await;
    }
    for _ in 0..CALLS_PER_PRINCIPAL {
        let kind = if window == 0 { HEADERS } else { DATA };
        peer.read_to(kind).await.expect("the beginning of an answer");
    }
    peer
}

/// With HTTP/2 flow control, a peer can answer every ping and still accept no data. With a one-byte
/// window, the transport buffers the whole response.
#[tokio::test]
async fn unread_response_counts_against_the_call_limit() {
    let server = server(LIMITS.write_timeout).await;
    record(&server).await;
    let viewer = server.caller("viewer").await;
    for window in [0, 1] {
        let peer = peer(&server, window).await;
        let refused = list(&viewer).await.expect_err("their places are in use");
        let too_many = (Code::ResourceExhausted, "TOO_MANY_CALLS".to_owned());
        assert_eq!(refusal(&refused), too_many, "{window}");
        assert_others_are_served(server.address).await;
        drop(peer);
        eventually("who has gone holds nothing", async || list(&viewer).await.is_ok()).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn call_with_an_unread_response_is_reset_and_its_connection_stays_open() {
    let server = server(Duration::from_secs(1)).await;
    record(&server).await;
    let mut peer = peer(&server, 1).await;

    for _ in 0..CALLS_PER_PRINCIPAL {
        assert_eq!(peer.read_to(RST_STREAM).await.unwrap().code(), CANCEL);
    }

    let viewer = server.caller("viewer").await;
    eventually("the slots are free", async || list(&viewer).await.is_ok()).await;
    peer.assert_open().await;
}

/// A small response has left its call, so there is nothing to reset.
#[tokio::test]
#[ignore = "slow"]
async fn connection_that_accepts_only_part_of_a_small_response_is_closed() {
    let server = server(Duration::from_secs(1)).await;
    server.caller("backend").await.require("w1", "delete_workspace").await;
    let mut peer = peer(&server, 1).await;

    peer.read_to_the_end().await;

    let viewer = server.caller("viewer").await;
    eventually("the slots are free", async || list(&viewer).await.is_ok()).await;
}

/// Behind a load balancer, the streams of different clients share a connection.
#[tokio::test]
#[ignore = "slow"]
async fn stalled_subscriber_is_reset_and_its_connection_stays_open() {
    let server = server(Duration::from_secs(1)).await;
    let mut peer = Peer::new(server.address, &[(INITIAL_WINDOW_SIZE, 1)]).await;
    peer.call(1, "WatchApprovals", "viewer").await;
    peer.read_to(DATA).await.expect("the beginning of the stream");

    // Exceed the stream's read-ahead buffer.
    let backend = server.caller("backend").await;
    for number in 0..40 {
        backend.require(&format!("w{number}"), "delete_workspace").await;
    }
    assert_eq!(peer.read_to(RST_STREAM).await.unwrap().code(), CANCEL);

    // The second bookmark comes after the time for which a reset stream may keep its bytes.
    peer.call(3, "WatchApprovals", "viewer").await;
    peer.send(&frame(WINDOW_UPDATE, 0, 3, &10_000_u32.to_be_bytes())).await.unwrap();
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(12) {
        peer.read_to(DATA).await.expect("the connection stays open");
    }
}

/// A stream that is read lives on however short the write timeout is.
#[tokio::test]
#[ignore = "slow"]
async fn stream_that_is_read_outlives_the_write_timeout() {
    let server = server(Duration::from_millis(200)).await;
    let viewer = server.caller("viewer").await;
    let mut stream = viewer.watch(WatchApprovalsRequest::default()).await.unwrap();
    stream.message().await.unwrap().unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    server.caller("backend").await.require("w1", "delete_workspace").await;
    stream.message().await.unwrap().unwrap();
}

/// A peer that never reads its socket is disconnected, although its TCP connection is alive.
#[tokio::test]
#[ignore = "slow"]
async fn a_peer_that_reads_nothing_is_closed() {
    let server = server(Duration::from_secs(1)).await;
    let mut peer = Peer::new(server.address, &[]).await;
    let pings = super::peer::frame(super::peer::PING, 0, 0, &[0; 8]).repeat(10_000);
    // The server answers each ping until the buffers on both sides are full.
    eventually("the connection is closed", async || {
        let sent = tokio::time::timeout(Duration::from_secs(1), peer.send(&pings)).await;
        matches!(sent, Ok(Err(_)))
    })
    .await;
    assert_others_are_served(server.address).await;
}

//! Behind a load balancer, clients share one connection. No client may close or block it.

use approval_client::proto::WatchStart;
use approval_service::transport::limits::Limits;
use prost::Message;
use test_support::{
    harness::TestServer, poll::eventually, requests::large_request, server::LIMITS, watch,
};
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_request::MessageRequest,
};

use super::{
    peer::{
        CANCEL, DATA, EMPTY_MESSAGE, END_HEADERS, END_STREAM, HEADERS, INITIAL_WINDOW_SIZE, Peer,
        RST_STREAM, WINDOW_UPDATE, approvals, frame, headers, token,
    },
    server,
};

const KIB: usize = 1024;

/// The ids of the streams that a test opens after [`balancer`].
fn stream_ids(count: usize) -> impl Iterator<Item = u32> {
    (3..).step_by(2).take(count)
}

/// A connection that has carried an approver's call, with this flow control window for each
/// response.
async fn balancer(server: &TestServer, window: u32) -> Peer {
    let mut peer = Peer::new(server.address, &[(INITIAL_WINDOW_SIZE, window)]).await;
    peer.call(1, "ListApprovals", "bob").await;
    peer.read_to(HEADERS).await.unwrap();
    peer
}

fn grpc_message(message: &impl Message) -> Vec<u8> {
    let length = u32::try_from(message.encoded_len()).unwrap();
    [&[0], &length.to_be_bytes()[..], &message.encode_to_vec()].concat()
}

#[tokio::test]
async fn cancelling_a_thousand_calls_at_once_keeps_the_connection() {
    let server = server(LIMITS).await;
    let mut balancer = balancer(&server, 0).await;
    let block = headers(&approvals("RequireApproval"), Some(&token("backend")));
    let mut burst = Vec::new();
    for stream in stream_ids(1_000) {
        burst.extend(frame(HEADERS, END_HEADERS, stream, &block));
        burst.extend(frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes()));
    }

    balancer.send(&burst).await.unwrap();

    balancer.assert_open().await;
}

/// A balancer may forward a call's headers, its message and its end separately.
#[tokio::test]
async fn requests_that_arrive_after_their_refusal_keep_the_connection() {
    let server = server(LIMITS).await;
    let mut balancer = balancer(&server, 0).await;
    balancer.socket.set_nodelay(true).unwrap();

    for stream in stream_ids(1_500) {
        balancer.begin(stream, "RequireApproval", "expired").await;
        balancer.read_to(HEADERS).await.expect("the connection should be open");
        let message = frame(DATA, 0, stream, &EMPTY_MESSAGE);
        balancer.send(&[message, frame(DATA, END_STREAM, stream, &[])].concat()).await.unwrap();
    }

    balancer.assert_open().await;
}

#[tokio::test]
async fn unread_lists_are_reset_to_free_memory_and_keep_the_connection() {
    let server = server(Limits { memory: 512 * KIB, ..LIMITS }).await;
    let backend = server.caller("backend").await;
    for workspace in ["w1", "w2"] {
        backend.require_pending(large_request(workspace, "delete_workspace", 60_000)).await;
    }
    let mut balancer = balancer(&server, 1).await;

    // Five lists of 120 KB exceed the memory.
    let mut resets = Vec::new();
    for stream in stream_ids(5) {
        balancer.call(stream, "ListApprovals", "viewer").await;
        loop {
            let received = balancer.read().await.expect("the connection should be open");
            match received.kind {
                RST_STREAM => resets.push(received),
                HEADERS if received.stream == stream => break,
                _ => {}
            }
        }
    }
    backend.require_pending(large_request("w3", "delete_workspace", 60_000)).await;

    let reset = match resets.pop() {
        Some(reset) => reset,
        None => balancer.read_to(RST_STREAM).await.expect("the connection should be open"),
    };
    assert_eq!(reset.code(), CANCEL);
    balancer.assert_open().await;
}

#[tokio::test]
async fn unread_streams_are_reset_to_free_memory_and_keep_the_connection() {
    // Streams get half of the memory.
    let server = server(Limits { memory: 1024 * KIB, ..LIMITS }).await;
    let backend = server.caller("backend").await;
    backend.require_pending(large_request("w1", "delete_workspace", 60_000)).await;
    let mut balancer = balancer(&server, 1).await;
    let replay = grpc_message(&watch::from(WatchStart::Oldest));
    for stream in stream_ids(20) {
        balancer.begin(stream, "WatchApprovals", "viewer").await;
        balancer.send(&frame(DATA, END_STREAM, stream, &replay)).await.unwrap();
    }
    let alice = server.caller("alice").await;

    let others_need_memory = eventually("a stream is reset", async || {
        watch::events(&alice, watch::from(WatchStart::Oldest), 1).await;
        false
    });
    let reset = tokio::select! {
        reset = balancer.read_to(RST_STREAM) => reset.expect("the connection should be open"),
        () = others_need_memory => unreachable!(),
    };

    assert_eq!(reset.code(), CANCEL);
    balancer.assert_open().await;
}

#[tokio::test]
async fn requests_on_a_blocked_reflection_call_keep_the_connection() {
    let server = server(LIMITS).await;
    let mut balancer = Peer::new(server.address, &[(INITIAL_WINDOW_SIZE, 0)]).await;
    balancer.socket.set_nodelay(true).unwrap();
    let block = headers("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", None);
    balancer.send(&frame(HEADERS, END_HEADERS, 1, &block)).await.unwrap();
    let list = grpc_message(&ServerReflectionRequest {
        host: String::new(),
        message_request: Some(MessageRequest::ListServices(String::new())),
    });

    for _ in 0..30 {
        balancer.send(&frame(DATA, 0, 1, &list).repeat(50)).await.unwrap();
        balancer.assert_open().await;
    }
}

/// A balancer sends no more than the connection's window, so the server must keep refilling it.
#[tokio::test]
async fn unread_reflection_calls_do_not_use_up_the_connections_window() {
    const INITIAL_WINDOW: usize = 65_535;
    let server = server(LIMITS).await;
    let mut balancer = Peer::new(server.address, &[(INITIAL_WINDOW_SIZE, 0)]).await;
    let block = headers("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", None);
    let list = ServerReflectionRequest {
        host: "h".repeat(4_000),
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let request = grpc_message(&list);

    // Each call gets 60 KB, and together they get four times the window.
    let mut window = INITIAL_WINDOW;
    for stream in stream_ids(36) {
        balancer.send(&frame(HEADERS, END_HEADERS, stream, &block)).await.unwrap();
        for _ in 0..15 {
            while window < request.len() {
                let update = balancer.read_to(WINDOW_UPDATE).await.unwrap();
                if update.stream == 0 {
                    window += u32::from_be_bytes(update.payload.try_into().unwrap()) as usize;
                }
            }
            balancer.send(&frame(DATA, 0, stream, &request)).await.unwrap();
            window -= request.len();
        }
    }

    balancer.assert_open().await;
}

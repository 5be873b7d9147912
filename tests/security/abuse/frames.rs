//! Floods of HTTP/2 frames. The server keeps serving other clients, and its memory stays bounded.

use std::time::Duration;

use test_support::{database::Database, fixture::Fixture, server::ServerBuilder};
use tokio::time::timeout;

use super::{
    assert_others_are_served,
    peer::{
        CANCEL, CONTINUATION, DATA, END_HEADERS, END_STREAM, ENHANCE_YOUR_CALM, GOAWAY, HEADERS,
        MAX_CONCURRENT_STREAMS, MAX_HEADER_LIST_SIZE, PING, Peer, REFUSED_STREAM, RST_STREAM,
        SETTINGS, WINDOW_UPDATE, approvals, frame, headers, literal, token,
    },
};

/// The memory that a flood may use, in KiB. It is generous, because allocators keep freed memory.
const MAX_MEMORY_KIB: i64 = 64 * 1024;

/// Peers at once.
const PEERS: usize = 4;

/// Several peers send the same bytes repeatedly without reading, until they reach a byte limit,
/// block or are disconnected. Other clients must be served meanwhile, and the server's memory must
/// barely grow.
async fn flood(bytes: impl Fn(u32) -> Vec<u8> + Clone + Send + 'static, most: usize) {
    let database = Database::new().await;
    let server = ServerBuilder::new(&database.url).spawn().await;
    assert_others_are_served(server.address).await;
    let before = server.resident_kib();
    let mut flooding = tokio::task::JoinSet::new();
    for _ in 0..PEERS {
        let mut peer = Peer::new(server.address, &[]).await;
        let bytes = bytes.clone();
        flooding.spawn(async move {
            let mut sent = 0;
            let mut stream = 1;
            while sent < most {
                let some = bytes(stream);
                match timeout(Duration::from_secs(2), peer.send(&some)).await {
                    Ok(Ok(())) => sent += some.len(),
                    Ok(Err(_)) | Err(_) => break,
                }
                stream += 2;
            }
            // Keep the connection open until the other peers finish.
            peer
        });
    }
    let mut peers = Vec::new();
    while let Some(peer) = flooding.join_next().await {
        assert_others_are_served(server.address).await;
        peers.push(peer.unwrap());
    }
    assert_others_are_served(server.address).await;
    let cost = server.resident_kib() - before;
    println!("{cost} KiB for the flood");
    assert!(cost < MAX_MEMORY_KIB, "{cost} KiB");
}

const MIB: usize = 1024 * 1024;

/// CVE-2023-44487: calls that are reset immediately, so that they count against no limit.
#[tokio::test]
#[ignore = "slow"]
async fn server_survives_a_rapid_reset_flood() {
    let block = headers(&approvals("RequireApproval"), Some(&token("backend")));
    let pairs = move |first: u32| {
        let mut bytes = Vec::new();
        // Stream ids must increase, so each batch continues after the last one.
        let streams = (0..100).map(|n| (first - 1) * 100 + 2 * n + 1);
        for stream in streams {
            bytes.extend(frame(HEADERS, END_HEADERS, stream, &block));
            bytes.extend(frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes()));
        }
        bytes
    };
    flood(pairs, 20 * MIB).await;
}

/// The flood costs bounded time, because the server stops reading it. The calls are tiny, so that
/// all arrive before the server has seen the first.
#[tokio::test]
#[ignore = "slow"]
async fn client_that_cancels_more_calls_than_a_connection_holds_is_disconnected() {
    let Fixture { server, .. } = Fixture::new().await;
    let mut peer = Peer::new(server.address, &[]).await;
    peer.read_to(SETTINGS).await.unwrap();
    // `:method: POST`, `:scheme: http` and `:path: /` (RFC 7541, appendix A).
    let block = [0x83, 0x86, 0x84];
    let mut bytes = Vec::new();
    for stream in (1..).step_by(2).take(1_025) {
        bytes.extend(frame(HEADERS, END_HEADERS, stream, &block));
        bytes.extend(frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes()));
    }

    // It may be closed before all of it is sent.
    let _ = peer.send(&bytes).await;

    let received = peer.read_to(GOAWAY).await.expect("told to go away");
    assert_eq!(received.code(), ENHANCE_YOUR_CALM);
    peer.read_to_the_end().await;

    assert_others_are_served(server.address).await;
}

/// CVE-2025-8671: calls that the server resets itself because they are malformed.
#[tokio::test]
#[ignore = "slow"]
async fn a_client_that_makes_the_server_reset_calls_is_disconnected() {
    const MALFORMED_CALLS: usize = 256;
    let Fixture { server, .. } = Fixture::new().await;
    let block = headers(&approvals("RequireApproval"), Some(&token("backend")));

    for (calls, calm) in [(MALFORMED_CALLS, true), (MALFORMED_CALLS + 1, false)] {
        let mut peer = Peer::new(server.address, &[]).await;
        peer.read_to(SETTINGS).await.unwrap();

        let mut bytes = Vec::new();
        for stream in (1..).step_by(2).take(calls) {
            bytes.extend(frame(HEADERS, END_HEADERS, stream, &block));
            // More than a window may be (RFC 9113 section 6.9.1).
            bytes.extend(frame(WINDOW_UPDATE, 0, stream, &0x7fff_ffff_u32.to_be_bytes()));
        }
        bytes.extend(frame(PING, 0, 0, &[0; 8]));
        // It may be closed before all of it is sent.
        let _ = peer.send(&bytes).await;

        let received = loop {
            let frame = peer.read().await.unwrap();
            if let PING | GOAWAY = frame.kind {
                break frame;
            }
        };
        assert_eq!(received.kind == PING, calm, "{calls}: {received:?}");
        assert!(calm || received.code() == ENHANCE_YOUR_CALM, "{received:?}");
    }

    assert_others_are_served(server.address).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn server_survives_a_ping_flood() {
    flood(|_| frame(PING, 0, 0, &[0; 8]).repeat(1_000), 50 * MIB).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn server_survives_a_settings_flood() {
    flood(|_| frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 255, 255]).repeat(1_000), 50 * MIB).await;
}

/// CVE-2024-27316 and similar: an endless header list.
#[tokio::test]
#[ignore = "slow"]
async fn server_survives_a_continuation_flood() {
    let mut block = Vec::new();
    literal(&mut block, "x", &"y".repeat(1_000));
    let endless = move |stream: u32| match stream {
        1 => frame(HEADERS, 0, 1, &headers(&approvals("Decide"), Some(&token("alice")))),
        _ => frame(CONTINUATION, 0, 1, &block),
    };
    flood(endless, 20 * MIB).await;
}

/// Data of calls that nobody waits for.
#[tokio::test]
#[ignore = "slow"]
async fn server_survives_an_empty_data_flood() {
    let empty = |stream: u32| match stream {
        1 => frame(HEADERS, END_HEADERS, 1, &headers(&approvals("Decide"), Some(&token("alice")))),
        _ => frame(DATA, 0, 1, &[]).repeat(1_000),
    };
    flood(empty, 20 * MIB).await;
}

/// Any number of calls whose responses are never read.
#[tokio::test]
#[ignore = "slow"]
async fn server_survives_a_flood_of_calls_with_unread_responses() {
    let block = headers(&approvals("GetPolicy"), Some(&token("viewer")));
    let calls = move |stream: u32| {
        let mut call = frame(HEADERS, END_HEADERS, stream, &block);
        call.extend(frame(DATA, END_STREAM, stream, &super::peer::EMPTY_MESSAGE));
        call
    };
    flood(calls, 20 * MIB).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn headers_and_streams_are_limited_by_the_settings() {
    let Fixture { server, .. } = Fixture::new().await;
    let mut peer = Peer::new(server.address, &[]).await;
    let received = peer.read_to(SETTINGS).await.unwrap().settings();
    assert!(received.contains(&(MAX_CONCURRENT_STREAMS, 1024)), "{received:?}");
    assert!(received.contains(&(MAX_HEADER_LIST_SIZE, 16 * 1024)), "{received:?}");

    // The transport refuses headers above the advertised limit, and keeps the connection.
    let mut block = headers(&approvals("Decide"), Some(&token("alice")));
    literal(&mut block, "x", &"y".repeat(12_000));
    let first = frame(HEADERS, END_STREAM, 1, &block);
    let mut more = Vec::new();
    literal(&mut more, "x", &"y".repeat(12_000));
    peer.send(&[first, frame(CONTINUATION, END_HEADERS, 1, &more)].concat()).await.unwrap();
    let refused = peer.read_to(HEADERS).await.unwrap();
    assert_eq!(refused.stream, 1);
    assert_eq!(refused.flags & END_STREAM, END_STREAM);

    for stream in (3..).step_by(2).take(1_024) {
        peer.begin(stream, "RequireApproval", "backend").await;
    }
    let one_more = 3 + 2 * 1_024;
    peer.begin(one_more, "RequireApproval", "backend").await;
    let refused = peer.read_to(RST_STREAM).await.unwrap();
    assert_eq!(refused.stream, one_more);
    assert_eq!(refused.code(), REFUSED_STREAM);
    assert_others_are_served(server.address).await;
}

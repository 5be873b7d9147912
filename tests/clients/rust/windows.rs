//! A distant client needs one round trip for each page, and an idle subscriber buffers little.

use std::{io, net::SocketAddr, sync::Arc};

use approval_client::proto::WatchApprovalsRequest;
use parking_lot::Mutex;
use serde_json::json;
use test_support::{fixture::Fixture, gate::gate_of, harness::request_with, program::Person};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    try_join,
};

// From RFC 9113, sections 3.4, 4.1 and 6.
const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];

#[derive(Default)]
struct Seen {
    calls: usize,
    stream_window_bytes: Option<u32>,
}

/// Relays one connection, but forwards only the client's first WINDOW_UPDATE frame, which sets the
/// connection's window. So a response that exceeds the initial windows never completes.
async fn relay_without_window_updates(server: SocketAddr) -> (SocketAddr, Arc<Mutex<Seen>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let seen = Arc::default();
    tokio::spawn(forward(listener, server, Arc::clone(&seen)));
    (address, seen)
}

async fn forward(
    listener: TcpListener,
    server: SocketAddr,
    seen: Arc<Mutex<Seen>>,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = listener.accept().await?.0.into_split();
    let (mut from_server, mut to_server) = TcpStream::connect(server).await?.into_split();
    drop(listener);

    let requests = async {
        let mut preface = [0; PREFACE_BYTES];
        from_client.read_exact(&mut preface).await?;
        to_server.write_all(&preface).await?;

        let mut is_window_open = false;
        let mut header = [0; FRAME_HEADER_BYTES];
        while from_client.read_exact(&mut header).await.is_ok() {
            let length = u32::from_be_bytes([0, header[0], header[1], header[2]]);
            let mut payload = vec![0; length as usize];
            from_client.read_exact(&mut payload).await?;

            match header[3] {
                WINDOW_UPDATE if is_window_open => continue,
                WINDOW_UPDATE => is_window_open = true,
                HEADERS => seen.lock().calls += 1,
                SETTINGS if length > 0 => seen.lock().stream_window_bytes = stream_window(&payload),
                _ => {}
            }
            to_server.write_all(&[&header[..], &payload].concat()).await?;
        }
        io::Result::Ok(())
    };
    try_join!(requests, tokio::io::copy(&mut from_server, &mut to_client)).map(drop)
}

fn stream_window(settings: &[u8]) -> Option<u32> {
    let value =
        settings.chunks(6).find_map(|setting| setting.strip_prefix(&INITIAL_WINDOW_SIZE))?;
    Some(u32::from_be_bytes(value.try_into().unwrap()))
}

#[tokio::test]
async fn each_page_of_a_list_takes_one_round_trip() {
    let Fixture { server, backend, .. } = Fixture::new().await;
    // They fill one page of 1 MiB, and start a second.
    for number in 0..20 {
        let context = json!({ "plan": "x ".repeat(30_000) });
        let request = request_with(&format!("w{number}"), "delete_workspace", context);
        backend.require_pending(request).await;
    }

    let mut calls = Vec::new();
    for command in [&["pending"][..], &["list", "--output", "csv"]] {
        let (relay, seen) = relay_without_window_updates(server.address).await;
        let listed = Person::of("alice", relay).runs(command).await;

        assert_eq!(listed.code, Some(0), "{}", listed.err);
        assert!(listed.out.contains("w0") && listed.out.contains("w19"));
        calls.push(seen.lock().calls);
    }
    assert_eq!(calls, [2, 2]);
}

#[tokio::test]
async fn subscription_has_a_window_of_64_kib() {
    let Fixture { server, .. } = Fixture::new().await;
    let (relay, seen) = relay_without_window_updates(server.address).await;
    let gate = gate_of("viewer", &[relay], |builder| builder).await;

    gate.subscribe(WatchApprovalsRequest::default()).next().await.unwrap();

    assert_eq!(seen.lock().stream_window_bytes, Some(64 * 1024));
}

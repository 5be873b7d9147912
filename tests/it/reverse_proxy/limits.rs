//! Clients that send nothing, or too little, do not lock out the others.

use tokio::{io::AsyncWriteExt, process::Command, task::JoinSet};

use super::{RawBackend, ReverseProxy, Scene, read_to_close, read_until, request};
use crate::poll;

const UPLOAD: &str = "PUT /files/a HTTP/1.1\r\nhost: api\r\ncontent-length: 250000\r\n\r\n";

#[tokio::test]
async fn idle_and_stalled_connections_make_room_but_a_stream_stays() {
    let scene = Scene::new().await;
    let backend = RawBackend::start().await;
    // This leaves room for 16 connections.
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -n 64 && exec \"$@\"", "sh"]);
    limited.arg(crate::program::ctl()).kill_on_drop(true);
    let to = format!("http://{}", backend.address());
    let arguments = ["--backend", "api", "--to", &to, "--user", "agent"];
    let proxy = ReverseProxy::run(limited, scene.server.address, &arguments).await;
    let mut client = proxy.open(&request("GET /events")).await;
    let (mut stream, _) = backend.accept("\r\n\r\n").await;
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nfirst").await.expect("sent");
    read_until(&mut client, "first").await;

    let mut stalled = Vec::new();
    for sent in ["", "GET / HT", UPLOAD] {
        for _ in 0..16 {
            stalled.push(proxy.open(sent).await);
        }
        assert_eq!(proxy.send("POST /unlisted", &[], "").await.outcome(), "403 refused");
    }
    // Connections that were used are closed last, and the stream's is the oldest of them.
    for _ in 0..32 {
        let mut used = proxy.open(&request("POST /unlisted")).await;
        read_until(&mut used, "}").await;
        stalled.push(used);
    }
    assert_eq!(read_to_close(&mut stalled[0]).await, "");
    stream.write_all(b"second").await.expect("sent");
    read_until(&mut client, "second").await;
}

#[tokio::test]
async fn large_bodies_share_a_memory_limit_that_small_ones_do_not_need() {
    let scene = Scene::new().await;
    let proxy = scene.proxy().await;
    let unfinished = UPLOAD.to_owned() + &"x".repeat(249_999);
    let mut uploads = JoinSet::new();
    // Together they have more than 64 MiB.
    for _ in 0..300 {
        let mut client = proxy.open(&unfinished).await;
        uploads.spawn(async move { read_until(&mut client, "}").await });
    }
    let refused = uploads.join_next().await.expect("an upload").expect("a response");
    assert!(refused.starts_with("HTTP/1.1 503"), "{refused}");
    assert_eq!(proxy.send("PUT /files/a", &[], &"x".repeat(16_000)).await.status, 200);

    uploads.shutdown().await;
    while proxy.send("PUT /files/a", &[], &"x".repeat(250_000)).await.status != 200 {
        poll::pause().await;
    }
}

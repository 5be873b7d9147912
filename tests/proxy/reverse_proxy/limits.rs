//! Clients that send nothing, or too little, do not lock out the others.

use approval_client::proto::ApprovalState;
use test_support::{metrics::until_waiting, poll::eventually, reverse_proxy::ReverseProxy};
use tokio::{io::AsyncWriteExt, process::Command, task::JoinSet};

use super::{
    DELETE, RawBackend, ReverseProxyApi, http2::Http2, read_to_close, read_until, request,
    status_url::status_request,
};

const UPLOAD: &str = "PUT /files/a HTTP/1.1\r\nhost: api\r\ncontent-length: 250000\r\n\r\n";

async fn proxy_with_few_files(api: &ReverseProxyApi, backend: &RawBackend) -> ReverseProxy {
    // This leaves room for 16 connections and 8 requests.
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -n 64 && exec \"$@\"", "sh"]);
    limited.arg(test_support::program::ctl()).kill_on_drop(true);
    let to = format!("http://{}", backend.address());
    let arguments = ["--backend", "api", "--to", &to, "--user", "agent"];
    ReverseProxy::run(limited, api.server.address, &arguments).await
}

#[tokio::test]
async fn idle_and_stalled_connections_make_room_but_a_stream_stays() {
    let api = ReverseProxyApi::new().await;
    let backend = RawBackend::start().await;
    let proxy = proxy_with_few_files(&api, &backend).await;
    let mut client = proxy.open(&request("GET /events")).await;
    let (mut stream, _) = backend.accept("\r\n\r\n").await;
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nfirst").await.unwrap();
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
    stream.write_all(b"second").await.unwrap();
    read_until(&mut client, "second").await;
}

#[tokio::test]
async fn waiting_status_urls_take_no_room_from_requests_to_the_backend() {
    let mut api = ReverseProxyApi::new().await;
    let admin = api.server.admin().await;
    let backend = RawBackend::start().await;
    let proxy = proxy_with_few_files(&api, &backend).await;
    let status = status_request(&proxy.send(DELETE, &[], "").await);

    let mut waiters = Vec::new();
    for _ in 0..10 {
        waiters.push(proxy.open(&request(&format!("{status}?wait=50"))).await);
    }
    until_waiting(admin, 10).await;

    let _client = proxy.open(&request("GET /events")).await;
    backend.accept("GET /events").await;
}

#[tokio::test]
async fn large_bodies_share_a_memory_limit_that_small_ones_do_not_need() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;
    let unfinished = UPLOAD.to_owned() + &"x".repeat(249_999);
    let mut uploads = JoinSet::new();
    // Together they have more than 64 MiB.
    for _ in 0..300 {
        let mut client = proxy.open(&unfinished).await;
        uploads.spawn(async move { read_until(&mut client, "}").await });
    }
    let refused = uploads.join_next().await.unwrap().unwrap();
    assert!(refused.starts_with("HTTP/1.1 503"), "{refused}");
    assert_eq!(proxy.send("PUT /files/a", &[], &"x".repeat(16_000)).await.status, 200);

    uploads.shutdown().await;
    eventually("memory is free again", async || {
        proxy.send("PUT /files/a", &[], &"x".repeat(250_000)).await.status == 200
    })
    .await;
}

#[tokio::test]
async fn approval_is_not_spent_without_room_for_a_connection_to_the_backend() {
    let api = ReverseProxyApi::new().await;
    let backend = RawBackend::start().await;
    let id =
        api.approve(&api.proxy_to(backend.address(), &["--user", "agent"]).await, DELETE).await;
    let proxy = proxy_with_few_files(&api, &backend).await;
    let mut open = Vec::new();
    for _ in 0..8 {
        open.push((proxy.open(&request("GET /events")).await, backend.accept("\r\n\r\n").await));
    }
    assert_eq!(proxy.send(DELETE, &[], "").await.outcome(), "503 unavailable");
    assert_eq!(api.alice.state(&id).await, ApprovalState::Approved);
}

#[tokio::test]
#[ignore = "slow"]
async fn unread_http2_response_ends_but_an_idle_one_stays() {
    let api = ReverseProxyApi::new().await;
    let backend = RawBackend::start().await;
    let proxy = api.proxy_to(backend.address(), &["--user", "agent"]).await;
    let open = async || {
        let client = Http2::connect(&proxy).await;
        tokio::join!(client.send("GET /events", &[], b""), async {
            let (mut stream, _) = backend.accept("\r\n\r\n").await;
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            stream
        })
    };
    let (mut watch, mut idle) = open().await;
    let (_unread, mut download) = open().await;
    while download.write_all(&[0; 4096]).await.is_ok() {}

    idle.write_all(b"event").await.unwrap();
    assert_eq!(watch.body_mut().data().await.unwrap().unwrap(), "event");
}

#[tokio::test]
async fn header_that_changes_with_each_attempt_opens_only_five_requests() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;
    let attempt =
        async |number: u8| proxy.send(DELETE, &[("X-Attempt", &number.to_string())], "").await;
    for number in [1, 2, 3, 4, 5, 1] {
        assert_eq!(attempt(number).await.outcome(), "403 pending_approval");
    }
    let refused = attempt(6).await;
    assert_eq!(refused.outcome(), "403 refused");
    assert!(refused.json()["error"].as_str().unwrap().contains("x-attempt"));
}

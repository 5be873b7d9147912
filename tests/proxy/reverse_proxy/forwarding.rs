//! The backend gets the request that the authority has judged, once.

use approval_client::proto;
use test_support::server::policy_text;
use tokio::{io::AsyncWriteExt, net::TcpListener};

use super::{DELETE, RawBackend, ReverseProxyApi, read_to_close, read_until, request};
use crate::envoy::HELD;

/// The most that the proxy sends to the authority.
const CHECKED_BYTES: usize = 256 * 1024;

const CHUNKED: (&str, &str) = ("transfer-encoding", "chunked");

fn chunks(body: &str) -> String {
    format!("{:x}\r\n{body}\r\n0\r\nx-late: 1\r\n\r\n", body.len())
}

#[tokio::test]
async fn path_is_kept_and_only_hop_by_hop_and_host_headers_are_changed() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;

    for target in ["/files/a%20b/%7e%2b~+(1)/c/?b=%2f&a='", "/files/a?"] {
        let headers = [
            ("Connection", "X-Private, Upgrade"),
            ("x-private", "1"),
            ("upgrade", "websocket"),
            ("keep-alive", "timeout=5"),
            ("proxy-authorization", "Basic eDp5"),
            ("te", "trailers"),
            ("forwarded", "host=other"),
            ("X-Forwarded-Host", "other"),
            ("x_forwarded.host", "other"),
            ("x-original-host", "other"),
            ("x-amz-meta-a", "1"),
            ("x-amz-meta-a", "2"),
        ];
        let answer = proxy.send(&format!("PUT {target}"), &headers, "text").await;
        assert_eq!(answer.status, 200, "{answer:?}");
        assert_eq!(answer.body, "done", "{answer:?}");
        assert!(!answer.headers.contains("content-type"), "{answer:?}");

        let got = api.backend.last();
        assert_eq!(got.uri().to_string(), target.to_owned());
        assert_eq!(&got.body()[..], &b"text"[..]);
        let headers = got.headers().iter().map(|(name, value)| format!("{name}: {value:?}"));
        let mut headers: Vec<String> = headers.map(|line| line.replace('"', "")).collect();
        headers.sort();
        let host = format!("host: {}", api.backend.address);
        assert_eq!(
            headers,
            ["connection: close", "content-length: 4", &host, "x-amz-meta-a: 1", "x-amz-meta-a: 2"]
        );
    }
}

/// Otherwise a client could have a header approved, and then keep it from the backend.
#[tokio::test]
async fn authority_sees_the_headers_and_the_host_that_the_backend_gets() {
    let api = ReverseProxyApi::new().await;
    let hosts = ["--user", "agent", "--keep-host", "api", "--keep-host", "other"];
    let proxy = api.proxy_to(api.backend.address, &hosts).await;
    let dry_run = ("x-dry-run", "true");
    api.alice.approve(&proxy.send(DELETE, &[dry_run], "").await.id()).await;

    let stripped = proxy.send(DELETE, &[dry_run, ("connection", "x-dry-run")], "").await;
    assert_eq!(stripped.outcome(), HELD);

    let elsewhere = proxy.send("DELETE http://other/workspaces/w1", &[dry_run], "").await;
    assert_eq!(elsewhere.outcome(), HELD);
    assert_eq!(api.backend.count(), 0);

    api.alice.approve(&elsewhere.id()).await;
    assert_eq!(proxy.send("DELETE http://other/workspaces/w1", &[dry_run], "").await.status, 200);
    let got = api.backend.last();
    assert_eq!(got.uri(), "/workspaces/w1");
    assert_eq!(got.headers()["host"], "other");
}

#[tokio::test]
async fn client_can_choose_only_among_the_kept_hosts() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;
    let held = proxy.send("DELETE http://other/workspaces/w1", &[], "").await;
    api.alice.approve(&held.id()).await;
    assert_eq!(proxy.send(DELETE, &[], "").await.status, 200, "both were judged as --to");

    let proxy = api.proxy_to(api.backend.address, &["--user", "a", "--keep-host", "API"]).await;
    let forwarded = |host| ("x-forwarded-host", host);
    for (line, headers) in [
        ("GET http://other/", &[][..]),
        ("GET http://api:81/", &[]),
        ("GET /", &[forwarded("other")]),
        ("GET /", &[forwarded("api, other")]),
        ("GET /", &[forwarded("api"), forwarded("other")]),
    ] {
        assert_eq!(proxy.send(line, headers, "").await.outcome(), "421 refused", "{headers:?}");
    }
    let headers = [forwarded("api"), ("x_forwarded_host", "other"), ("forwarded", "host=other")];
    assert_eq!(proxy.send("GET /", &headers, "").await.status, 200);
    let got = api.backend.last();
    assert_eq!(got.headers().len(), 2);
    assert!(got.headers()["host"] == "api" && got.headers()["x-forwarded-host"] == "api");
}

/// A backend that does not read a body would take it for the next request on its connection.
#[tokio::test]
async fn connection_is_closed_after_a_body_unless_the_backend_reads_bodies() {
    let api = ReverseProxyApi::new().await;
    let backend = RawBackend::start().await;
    let put = "PUT /files/a HTTP/1.1\r\nhost: api\r\ncontent-length: 4\r\n\r\ntext";

    for option in [&[][..], &["--backend-reads-bodies"]] {
        let proxy = api.proxy_to(backend.address(), &[&["--user", "a"], option].concat()).await;

        let mut client = proxy.open(put).await;
        let (mut server, head) = backend.accept("text").await;
        assert_eq!(head.contains("connection: close"), option.is_empty());
        server.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ndone").await.unwrap();
        read_until(&mut client, "done").await;

        client.write_all(request("GET /next").as_bytes()).await.unwrap();
        if option.is_empty() {
            assert_eq!(read_to_close(&mut server).await, "");
            (server, _) = backend.accept("GET /next").await;
        } else {
            read_until(&mut server, "GET /next").await;
        }
        drop(server);
    }
}

#[tokio::test]
async fn tunnels_and_ambiguous_requests_are_refused() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;

    for (line, headers, body) in [
        ("CONNECT api:443", &[][..], ""),
        ("CONNECT /files/a", &[], ""),
        ("OPTIONS *", &[], ""),
        ("GET /", &[("host", "other")], ""),
        ("GET /", &[("connection", "host")], ""),
        ("PUT /files/a", &[("transfer-encoding", "gzip, chunked")], "0\r\n\r\n"),
        ("PUT /files/a", &[CHUNKED], "no chunk\r\n"),
    ] {
        assert_eq!(
            proxy.send(line, headers, body).await.outcome(),
            "400 invalid",
            "{line} {headers:?}"
        );
    }
    assert_eq!(api.backend.count(), 0);

    assert_eq!(proxy.send("GET /101", &[], "").await.outcome(), "502 backend_failed");
}

#[tokio::test]
async fn gated_body_must_be_complete_and_other_uploads_are_streamed() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;
    let longest = "x".repeat(CHECKED_BYTES);
    let held = proxy.send(DELETE, &[CHUNKED], &chunks(&longest)).await;
    api.alice.approve(&held.id()).await;
    // Each of these begins with the approved body.
    let upload = "x".repeat(5_000_000);
    let forged = ("x-envoy-auth-partial-body", "false");
    for body in [format!("{longest}x"), upload.clone()] {
        for (headers, body) in [(&[forged][..], body.clone()), (&[forged, CHUNKED], chunks(&body))]
        {
            assert_eq!(proxy.send(DELETE, headers, &body).await.outcome(), "413 incomplete");
        }
    }
    // The first 256 KiB are one complete gRPC message, which needs no length.
    let head = "POST /refunds/w1?amount=99 HTTP/1.1\r\nhost: api\r\n";
    let head = format!("{head}content-type: application/grpc\r\n");
    let head = format!("{head}transfer-encoding: chunked\r\n\r\n{:x}\r\n", CHECKED_BYTES + 5);
    let length = u32::try_from(CHECKED_BYTES - 5).unwrap().to_be_bytes();
    let mut client = proxy.open(&head).await;
    let body = [&[0][..], &length[..], longest.as_bytes(), &b"\r\n0\r\n\r\n"[..]].concat();
    client.write_all(&body).await.unwrap();
    assert!(read_until(&mut client, "\r\n\r\n").await.contains("x-approval-status: incomplete"));
    assert_eq!(api.backend.count(), 0);

    assert_eq!(proxy.send(DELETE, &[CHUNKED], &chunks(&longest)).await.status, 200);
    assert!(api.backend.last().body() == longest.as_bytes());
    for (line, headers, body) in [
        ("PUT /files/a", &[][..], upload.clone()),
        ("PUT /files/a", &[("connection", "content-length")], upload.clone()),
        ("GET /search", &[CHUNKED, ("trailer", "x-late")], chunks(&upload)),
    ] {
        assert_eq!(proxy.send(line, headers, &body).await.status, 200);
        assert!(api.backend.last().body() == upload.as_bytes(), "{headers:?}");
    }
}

#[tokio::test]
async fn upload_and_response_flow_before_they_end() {
    let api = ReverseProxyApi::new().await;
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = api.proxy_to(backend.local_addr().unwrap(), &["--user", "agent"]).await;
    let head = "PUT /files/a HTTP/1.1\r\nhost: api\r\nexpect: 100-continue\r\n";
    let mut client = proxy.open(&format!("{head}transfer-encoding: chunked\r\n\r\n")).await;
    read_until(&mut client, "100 Continue").await;
    let start = format!("{:x}\r\n{}!\r\n", CHECKED_BYTES + 1, "x".repeat(CHECKED_BYTES));
    client.write_all(start.as_bytes()).await.unwrap();
    let (mut server, _) = backend.accept().await.unwrap();
    assert!(!read_until(&mut server, "!").await.contains("expect"));
    client.write_all(b"0\r\n\r\n").await.unwrap();
    read_until(&mut server, "0\r\n\r\n").await;

    let head = "HTTP/1.1 200 OK\r\nconnection: x-hop\r\nx-hop: 1\r\ntransfer-encoding: chunked\r\n";
    server.write_all(format!("{head}\r\n5\r\nfirst\r\n").as_bytes()).await.unwrap();
    assert!(!read_until(&mut client, "first").await.contains("x-hop"));
    server.write_all(b"6\r\nsecond\r\n0\r\n\r\n").await.unwrap();
    read_until(&mut client, "second").await;
}

#[tokio::test]
async fn result_is_reported_by_status_and_nothing_is_sent_twice() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;

    for (workspace, status, result) in [
        ("204", 204, proto::OperationResult::Succeeded),
        ("404", 404, proto::OperationResult::Failed),
        ("302", 302, proto::OperationResult::Unknown),
        ("503", 503, proto::OperationResult::Unknown),
        ("broken", 502, proto::OperationResult::Unknown),
    ] {
        let line = format!("DELETE /workspaces/{workspace}");
        let id = api.approve(&proxy, &line).await;
        assert_eq!(proxy.send(&line, &[], "").await.status, status);
        assert_eq!(api.alice.until_reported(&id).await, result, "{line}");
    }
    assert_eq!(api.backend.count(), 5);

    // The second one fails on a connection from the pool.
    assert_eq!(proxy.send("GET /a", &[], "").await.status, 200);
    assert_eq!(proxy.send("GET /broken", &[], "").await.status, 502);
    assert_eq!(api.backend.count(), 7);
}

#[tokio::test]
async fn extensions_of_mcp_pass_beside_a_gated_tool() {
    let tools = r#"
        [backends.api.mcp]
        path = "/mcp"
        [[backends.api.tools]]
        tool = "drop"
        action = "delete_workspace"
        workspace_id = "w1"
"#;
    let api = ReverseProxyApi::with(&(policy_text() + tools), "").await;
    let proxy = api.proxy().await;

    for (method, outcome) in [("skills/list", "200"), ("tasks/steer", "400 invalid")] {
        let message = format!(r#"{{"jsonrpc":"2.0","id":1,"method":"{method}"}}"#);
        let answer =
            proxy.send("POST /mcp", &[("content-type", "application/json")], &message).await;
        assert_eq!(answer.outcome(), outcome, "{answer:?}");
    }
    assert_eq!(api.backend.count(), 1);
}

//! Upgrades. After the handshake, the proxy copies bytes, so these tests need no real frames.

use nix::sys::signal::Signal;
use test_support::server::{policy_text, until};
use tokio::io::AsyncWriteExt;

use super::{ROUTES, RawBackend, ReverseProxyApi, read_to_close, read_until, request};

const SOCKET_ROUTE: &str = r#"
[[backends.api.routes]]
request = "GET /socket"
allow = true
websocket = true
"#;

fn upgrade(start: &str, protocol: &str) -> String {
    format!("{start}\r\nhost: api\r\nconnection: Upgrade\r\nupgrade: {protocol}\r\n\r\n")
}

fn switch(protocol: &str) -> String {
    upgrade("HTTP/1.1 101 Switching Protocols", protocol)
}

async fn gated_api() -> (ReverseProxyApi, RawBackend) {
    (
        ReverseProxyApi::with(&(policy_text() + SOCKET_ROUTE + ROUTES), "").await,
        RawBackend::start().await,
    )
}

#[tokio::test]
async fn websocket_is_tunnelled_until_the_grace_period_ends() {
    let (api, backend) = gated_api().await;
    let observed_backend = r#"
        [backends.api]
        mode = "observe"
"#;
    let observed = policy_text() + observed_backend;
    for api in [api, ReverseProxyApi::with(&observed, "").await] {
        let arguments = ["--user", "agent", "--drain-grace", "100ms"];
        let mut proxy = api.proxy_to(backend.address(), &arguments).await;
        let mut client = proxy.open(&upgrade("GET /socket HTTP/1.1", "WebSocket")).await;
        let (mut server, head) = backend.accept("\r\n\r\n").await;
        assert!(head.contains("upgrade: WebSocket") && head.contains("connection: upgrade"));
        server.write_all((switch("websocket") + "hello").as_bytes()).await.unwrap();
        let head = read_until(&mut client, "hello").await;
        assert!(head.starts_with("HTTP/1.1 101") && head.contains("upgrade: websocket"), "{head}");
        client.write_all(b"ping").await.unwrap();
        read_until(&mut server, "ping").await;
        until(&mut proxy.log, "outcome=websocket").await;

        proxy.signal(Signal::SIGTERM);
        until(&mut proxy.log, "the grace period is over").await;
        assert!(proxy.child.wait().await.unwrap().success());
    }
}

#[tokio::test]
async fn nothing_is_tunnelled_without_a_route_and_the_backends_consent() {
    let (api, backend) = gated_api().await;
    let proxy = api.proxy_to(backend.address(), &["--user", "agent"]).await;

    for head in [
        upgrade("GET /other HTTP/1.1", "websocket"),
        upgrade("GET /socket HTTP/1.1", "h2c"),
        upgrade("GET /socket HTTP/1.1", "websocket, h2c"),
        upgrade("GET /socket HTTP/1.1\r\nupgrade: h2c", "websocket"),
        upgrade("GET /socket HTTP/1.1\r\ncontent-length: 1", "websocket") + "x",
        upgrade("HEAD /socket HTTP/1.1", "websocket"),
        upgrade("GET /socket HTTP/1.0", "websocket"),
    ] {
        let mut client = proxy.open(&head).await;
        let (mut server, got) = backend.accept("\r\n\r\n").await;
        assert!(!got.contains("upgrade"), "{got}");
        server.write_all(switch("websocket").as_bytes()).await.unwrap();
        assert!(read_until(&mut client, "\r\n\r\n").await.contains(" 502 "), "{head}");
    }

    // What follows the handshake is checked as a request of its own.
    let head = upgrade("GET /socket HTTP/1.1", "websocket") + &request("POST /unlisted");
    for response in [switch("h2c"), "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n".to_owned()] {
        let mut client = proxy.open(&head).await;
        let (mut server, got) = backend.accept("\r\n\r\n").await;
        server.write_all(response.as_bytes()).await.unwrap();
        assert!(!(got + &read_to_close(&mut server).await).contains("unlisted"));
        read_until(&mut client, "x-approval-status: refused").await;
    }
}

//! The authority, the database or the backend fails. Nothing runs without an approval, or twice.

use std::time::Duration;

use nix::sys::signal::Signal;
use test_support::{database::Database, relay::Relay};

use super::{CONFIG, DELETE, ForwardAuthApi, ProxyKind, with_each_proxy};

with_each_proxy!(nothing_gated_passes_while_the_authority_fails, a_failed_request_is_not_repeated);

async fn nothing_gated_passes_while_the_authority_fails(kind: ProxyKind) {
    let database = Database::new().await;
    let link = Relay::to_database(&database.url).await;
    let mut api = ForwardAuthApi::on(&link.url, CONFIG).await;
    let proxy = api.proxy(kind, &[]).await;
    api.approve(&proxy, DELETE, &[]).await;

    drop(link);
    assert_eq!(proxy.send("GET /", &[], "").await.status, 200);
    assert_eq!(proxy.send(DELETE, &[], "").await.outcome(), "403 unavailable");

    api.server.signal(Signal::SIGSTOP);
    let short_timeout = api.proxy(kind, &[("timeout 55s", "timeout 50ms")]).await;
    assert!(short_timeout.send(DELETE, &[], "").await.status >= 500, "the authority is slow");

    api.server.child.kill().await.unwrap();
    for line in [DELETE, "GET /"] {
        assert!(proxy.send(line, &[], "").await.status >= 500, "the authority is dead");
    }
    assert_eq!(api.backend.lines(), ["GET /"]);
}

async fn a_failed_request_is_not_repeated(kind: ProxyKind) {
    let (_database, api) = ForwardAuthApi::new().await;
    let two_backends = match kind {
        ProxyKind::Nginx => "127.0.0.1:8081; server 127.0.0.1:8081",
        ProxyKind::Caddy => "127.0.0.1:8081 127.0.0.1:8081",
    };
    let proxy = api.proxy(kind, &[("127.0.0.1:8081", two_backends)]).await;
    let line = "DELETE /workspaces/broken";
    let key = [("idempotency-key", "k")];
    api.approve(&proxy, line, &key).await;
    // Opens a connection that the proxy could reuse.
    proxy.send("GET /", &[], "").await;
    assert_eq!(proxy.send(line, &key, "").await.status, 502);
    assert_eq!(proxy.send(line, &key, "").await.outcome(), "403 repeated");
    assert_eq!(api.backend.lines(), ["GET /", line]);
}

#[tokio::test]
#[ignore = "needs nginx and Caddy"]
async fn nginx_recovers_a_lost_allow_response_from_the_next_server() {
    let (database, api) = ForwardAuthApi::new().await;
    api.approve(&api.proxy(ProxyKind::Nginx, &[]).await, DELETE, &[]).await;
    let first = Relay::new(api.server.address, Duration::ZERO).await;
    first.pause(true);
    let both = format!("{}; server 127.0.0.1:50051 backup", first.address);
    let proxy = api.proxy(ProxyKind::Nginx, &[("127.0.0.1:50051", &both)]).await;

    let lose_response = async {
        let used = "SELECT count(*) FROM approval_authority.approvals WHERE state = 'CONSUMED'";
        database.until_count(used, 1..).await;
        first.cut();
    };
    let (passed, ()) = tokio::join!(proxy.send(DELETE, &[], ""), lose_response);

    assert_eq!(first.connections(), 1);
    assert_eq!(passed.status, 200);
    assert_eq!(api.backend.lines(), [DELETE]);
}

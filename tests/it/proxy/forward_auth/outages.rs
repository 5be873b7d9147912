//! The authority, the database or the backend fails. Nothing runs without an approval, or twice.

use std::time::Duration;

use nix::sys::signal::Signal;

use super::{CONFIG, DELETE, ProxyKind, Scene, with_each_proxy};
use crate::{database::Database, poll::eventually, relay::Relay};

with_each_proxy!(nothing_gated_passes_while_the_authority_fails, a_failed_request_is_not_repeated);

async fn nothing_gated_passes_while_the_authority_fails(kind: ProxyKind) {
    let database = Database::new().await;
    let link = Relay::to_database(&database.url).await;
    let mut scene = Scene::on(&link.url, CONFIG).await;
    let proxy = scene.proxy(kind, &[]).await;
    scene.approve(&proxy, DELETE, &[]).await;

    drop(link);
    assert_eq!(proxy.send("GET /", &[], "").await.status, 200);
    assert_eq!(proxy.send(DELETE, &[], "").await.outcome(), "403 unavailable");

    scene.server.signal(Signal::SIGSTOP);
    let short_timeout = scene.proxy(kind, &[("timeout 55s", "timeout 50ms")]).await;
    assert!(short_timeout.send(DELETE, &[], "").await.status >= 500, "the authority is slow");

    scene.server.child.kill().await.expect("killed");
    for line in [DELETE, "GET /"] {
        assert!(proxy.send(line, &[], "").await.status >= 500, "the authority is dead");
    }
    assert_eq!(scene.backend.lines(), ["GET /"]);
}

async fn a_failed_request_is_not_repeated(kind: ProxyKind) {
    let (_database, scene) = Scene::new().await;
    let two_backends = match kind {
        ProxyKind::Nginx => "127.0.0.1:8081; server 127.0.0.1:8081",
        ProxyKind::Caddy => "127.0.0.1:8081 127.0.0.1:8081",
    };
    let proxy = scene.proxy(kind, &[("127.0.0.1:8081", two_backends)]).await;
    let line = "DELETE /workspaces/broken";
    let key = [("idempotency-key", "k")];
    scene.approve(&proxy, line, &key).await;
    // Opens a connection that the proxy could reuse.
    proxy.send("GET /", &[], "").await;
    assert_eq!(proxy.send(line, &key, "").await.status, 502);
    assert_eq!(proxy.send(line, &key, "").await.outcome(), "403 repeated");
    assert_eq!(scene.backend.lines(), ["GET /", line]);
}

#[tokio::test]
#[ignore = "needs nginx and Caddy"]
async fn nginx_recovers_a_lost_allow_response_from_the_next_server() {
    let (database, scene) = Scene::new().await;
    scene.approve(&scene.proxy(ProxyKind::Nginx, &[]).await, DELETE, &[]).await;
    let first = Relay::new(scene.server.address, Duration::ZERO).await;
    first.pause(true);
    let both = format!("{}; server 127.0.0.1:50051 backup", first.address);
    let proxy = scene.proxy(ProxyKind::Nginx, &[("127.0.0.1:50051", &both)]).await;
    let lose_response = async {
        let used = "SELECT count(*) FROM approval_authority.approvals WHERE state = 'CONSUMED'";
        eventually("the approval is used", async || database.count(used).await > 0).await;
        first.cut();
    };
    let (passed, ()) = tokio::join!(proxy.send(DELETE, &[], ""), lose_response);
    assert_eq!((first.connections(), passed.status), (1, 200));
    assert_eq!(scene.backend.lines(), [DELETE]);
}

//! The authority, the database or the backend fails. Nothing runs without an approval, or twice.

use nix::sys::signal::Signal;
use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpStream},
};

use super::{CONFIG, DELETE, ProxyKind, Scene, with_each_proxy};
use crate::{database::Database, tcp_proxy::Proxy as DatabaseProxy};

with_each_proxy!(nothing_gated_passes_while_the_authority_fails, a_failed_request_is_not_repeated);

async fn nothing_gated_passes_while_the_authority_fails(kind: ProxyKind) {
    let database = Database::new().await;
    let link = DatabaseProxy::new(&database.url).await;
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
    let (_database, scene) = Scene::new().await;
    scene.approve(&scene.proxy(ProxyKind::Nginx, &[]).await, DELETE, &[]).await;
    let first = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let both = format!("{}; server 127.0.0.1:50051 backup", first.local_addr().expect("bound"));
    let proxy = scene.proxy(ProxyKind::Nginx, &[("127.0.0.1:50051", &both)]).await;
    let lose_response = async {
        let (mut nginx, _) = first.accept().await.expect("a check");
        let mut server = TcpStream::connect(scene.server.address).await.expect("a server");
        let (mut responses, mut requests) = server.split();
        let mut status = [0; 12];
        tokio::select! {
            _ = tokio::io::copy(&mut nginx, &mut requests) => {}
            _ = responses.read_exact(&mut status) => {}
        }
        status
    };
    let (passed, lost) = tokio::join!(proxy.send(DELETE, &[], ""), lose_response);
    assert_eq!((&lost, passed.status), (b"HTTP/1.1 200", 200));
    assert_eq!(scene.backend.lines(), [DELETE]);
}

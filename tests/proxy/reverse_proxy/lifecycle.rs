//! TLS, the proxy's own token, signals, logs and metrics.

use std::sync::Arc;

use approval_client::proto;
use approval_runtime::{pem, tls};
use nix::sys::signal::Signal;
use rustls::{ClientConfig, crypto::aws_lc_rs, pki_types::ServerName};
use test_support::{
    certificates::Authority,
    http_backend::Backend,
    metrics::{get, numbers},
    poll::eventually,
    raw_http::exchange,
    reverse_proxy::ReverseProxy,
    server::{admin_of, until},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsConnector;

use super::{DELETE, RawBackend, ReverseProxyApi, read_to_close, read_until, request};

#[tokio::test]
async fn proxy_speaks_tls_to_both_sides_and_verifies_the_backend() {
    let api = ReverseProxyApi::new().await;
    let authority = Authority::new("servers");
    let dir = tempfile::tempdir().unwrap();
    let certified = authority.certify(&["localhost"]);
    certified.write(dir.path());
    let file = |name: &str| dir.path().join(name).display().to_string();
    std::fs::write(file("ca.pem"), authority.pem()).unwrap();
    std::fs::write(file("other.pem"), Authority::new("other").pem()).unwrap();
    let config = tls::server(certified.cert.as_bytes(), certified.key.as_bytes(), None);
    let backend = Backend::start(Some(Arc::new(config.unwrap()).into())).await;

    let mut client = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(pem::roots(authority.pem().as_bytes()).unwrap())
        .with_no_client_auth();
    client.alpn_protocols = vec![b"http/1.1".to_vec()];
    let client = TlsConnector::from(Arc::new(client));
    let to = format!("https://localhost:{}", backend.address.port());
    let cert = file("server.pem");
    let key = file("server.key");
    for (ca, status) in [("other.pem", "502 not_sent"), ("ca.pem", "200")] {
        let ca = file(ca);
        let tls = ["--to-ca", &ca, "--tls-cert", &cert, "--tls-key", &key];
        let arguments = [["--backend", "api", "--user", "agent", "--to", &to], tls].concat();
        let proxy = ReverseProxy::with(api.server.address, &arguments).await;
        let socket = TcpStream::connect(proxy.address).await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let stream = client.connect(name, socket).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"http/1.1"[..]));
        assert_eq!(exchange(stream, "GET /", &[], "").await.outcome(), status);
    }
    assert_eq!(backend.count(), 1);
    assert_eq!(backend.last().headers()["host"], to["https://".len()..]);
}

#[tokio::test]
async fn nothing_passes_with_a_refused_token_until_its_file_is_replaced() {
    let api = ReverseProxyApi::new().await;
    let mut proxy = api.proxy().await;
    let token = proxy.dir.path().join("token");
    std::fs::write(&token, "revoked").unwrap();
    eventually("the proxy refuses requests", async || {
        proxy.send("GET /", &[], "").await.status != 200
    })
    .await;
    let passed = api.backend.count();
    assert_eq!(proxy.send("GET /", &[], "").await.outcome(), "503 unavailable");
    assert_eq!(api.backend.count(), passed);
    until(&mut proxy.log, "the authority rejected the credential").await;
    std::fs::write(&token, "backend-token-for-tests").unwrap();
    assert_eq!(proxy.send("GET /", &[], "").await.status, 200);
}

#[tokio::test]
async fn shutdown_waits_for_open_requests_and_for_the_result_of_an_abandoned_one() {
    let api = ReverseProxyApi::new().await;
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = backend.local_addr().unwrap();
    let mut proxy = api.proxy_to(address, &["--user", "agent"]).await;
    let id = api.approve(&proxy, DELETE).await;
    let mut idle = proxy.open("").await;
    let mut connections = Vec::new();
    for line in [DELETE, "GET /slow"] {
        let client = proxy.open(&format!("{line} HTTP/1.1\r\nhost: api\r\n\r\n")).await;
        let (mut server, _) = backend.accept().await.unwrap();
        read_until(&mut server, "\r\n\r\n").await;
        connections.push((client, server));
    }
    let [(gone, mut approved), (mut client, mut slow)] = <[_; 2]>::try_from(connections).unwrap();
    drop(gone);

    proxy.signal(Signal::SIGTERM);
    assert_eq!(idle.read(&mut [0]).await.unwrap(), 0);
    assert!(TcpStream::connect(proxy.address).await.is_err());
    let response = b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ndone";
    slow.write_all(response).await.unwrap();
    read_until(&mut client, "done").await;
    approved.write_all(response).await.unwrap();
    assert!(proxy.child.wait().await.unwrap().success());
    assert_eq!(api.alice.get(&id).await.unwrap().result(), proto::OperationResult::Succeeded);
}

#[tokio::test]
async fn shutdown_ends_streams_and_reports_unanswered_requests_after_the_grace_period() {
    let api = ReverseProxyApi::new().await;
    let backend = RawBackend::start().await;
    let arguments = ["--user", "agent", "--drain-grace", "100ms"];
    let mut proxy = api.proxy_to(backend.address(), &arguments).await;
    let id = api.approve(&proxy, DELETE).await;
    let _unanswered = (proxy.open(&request(DELETE)).await, backend.accept("\r\n\r\n").await);
    let mut client = proxy.open(&request("GET /events")).await;
    let (mut stream, _) = backend.accept("\r\n\r\n").await;
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nfirst").await.unwrap();
    read_until(&mut client, "first").await;

    proxy.signal(Signal::SIGTERM);
    assert!(!read_to_close(&mut client).await.contains("0\r\n\r\n"), "it must not look complete");
    assert!(proxy.child.wait().await.unwrap().success());
    assert_eq!(api.alice.get(&id).await.unwrap().result(), proto::OperationResult::Unknown);
}

#[tokio::test]
async fn requests_are_logged_and_counted_and_sighup_does_not_end_the_proxy() {
    let api = ReverseProxyApi::new().await;
    let backend = RawBackend::start().await;
    let arguments = ["--user", "agent", "--admin-listen", "127.0.0.1:0", "--drain-grace", "1h"];
    let mut proxy = api.proxy_to(backend.address(), &arguments).await;
    let admin = admin_of(&mut proxy.log).await;
    proxy.signal(Signal::SIGHUP);
    until(&mut proxy.log, "nothing to reload").await;

    let line = "DELETE /workspaces/w1?private=1";
    let id = api.approve(&proxy, line).await;
    for line in [line, "GET /"] {
        tokio::join!(proxy.send(line, &[], ""), async {
            let (mut server, _) = backend.accept("\r\n\r\n").await;
            server.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        });
    }
    proxy.send("POST /unlisted", &[], "").await;
    let log = until(&mut proxy.log, "/unlisted").await;
    let log: Vec<_> = log.iter().filter_map(|line| Some(line.split_once("record: ")?.1)).collect();
    assert_eq!(
        log,
        [
            format!("{DELETE} outcome=pending_approval status=403 approval={id} user=\"agent\""),
            format!("{DELETE} outcome=approved status=204 approval={id} user=\"agent\""),
            "POST /unlisted outcome=refused status=403 user=\"agent\"".to_owned(),
        ]
    );
    let page = numbers(admin).await;
    for (outcome, count) in [("allowed", 1), ("approved", 1), ("refused", 1), ("denied", 0)] {
        let name = format!("approval_proxy_requests_total{{outcome=\"{outcome}\"}}");
        assert_eq!(page[&name], f64::from(count), "{outcome}");
    }
    assert!(!page.keys().any(|name| name.contains("background_job")), "they would raise alerts");

    assert_eq!(get(admin, "/readyz").await.0, 200);
    let _open = (proxy.open(&request("GET /")).await, backend.accept("\r\n\r\n").await);
    proxy.signal(Signal::SIGTERM);
    until(&mut proxy.log, "draining").await;
    assert_eq!(get(admin, "/readyz").await.0, 503);
    assert_eq!(get(admin, "/livez").await.0, 200);
}

//! A successful status counts only when its response has ended.

use approval_client::proto::OperationResult::{self, Failed, Succeeded, Unknown};
use h2::{Reason, SendStream};
use http::{HeaderMap, Response};
use nix::sys::signal::Signal;
use test_support::{
    result_cases::{self, assert_result},
    reverse_proxy::ReverseProxy,
    server::policy_text,
};
use tokio::{io::AsyncWriteExt, net::TcpStream};
use tonic::codegen::Bytes;

use super::{DELETE, ROUTES, RawBackend, ReverseProxyApi, read_to_close, read_until, request};

/// A route for GET also matches HEAD.
const HEAD_ROUTE: &str = r#"
[[backends.api.routes]]
request = "GET /workspaces/{workspace_id}"
action = "delete_workspace"
"#;

/// The start of a chunked body, after the status line.
const PROGRESS: &str = "transfer-encoding: chunked\r\n\r\n8\r\nprogress\r\n";
const LAST_CHUNK: &str = "0\r\n\r\n";

/// A proxy in front of a backend whose responses the test writes.
struct Site {
    api: ReverseProxyApi,
    backend: RawBackend,
    proxy: ReverseProxy,
}

/// An approved request that has reached the backend.
struct Execution {
    id: String,
    client: TcpStream,
    backend: TcpStream,
}

impl Site {
    async fn new(options: &[&str]) -> Self {
        let api = ReverseProxyApi::with(&(policy_text() + HEAD_ROUTE + ROUTES), "").await;
        let backend = RawBackend::start().await;
        let options = [&["--user", "agent"], options].concat();
        let proxy = api.proxy_to(backend.address(), &options).await;
        Self { api, backend, proxy }
    }

    /// Approves a request and sends it. Returns the approval's id and the client's connection.
    async fn send_approved(&self, line: &str) -> (String, TcpStream) {
        self.proxy.send(line, &[], "").await;
        let id = self.api.alice.newest().await.id;
        self.api.alice.approve(&id).await;

        let head = request(line).replace("\r\n\r\n", &format!("\r\nidempotency-key: {id}\r\n\r\n"));
        let client = self.proxy.open(&head).await;
        (id, client)
    }

    /// Lets the backend send the start of a response, and waits until the client has its headers.
    async fn start_response(&self, line: &str, status: u16, rest: &str) -> Execution {
        let (id, mut client) = self.send_approved(line).await;
        let (mut backend, _) = self.backend.accept("\r\n\r\n").await;
        backend.write_all(format!("HTTP/1.1 {status} \r\n{rest}").as_bytes()).await.unwrap();
        read_until(&mut client, "\r\n\r\n").await;
        Execution { id, client, backend }
    }

    /// Like [`Self::start_response`], for a backend with HTTP/2.
    async fn start_http2_response(&self) -> (String, TcpStream, SendStream<Bytes>) {
        let (id, mut client) = self.send_approved(DELETE).await;
        let (socket, _) = self.backend.0.accept().await.unwrap();
        let mut connection = h2::server::handshake(socket).await.unwrap();
        let (_, mut responder) = connection.accept().await.unwrap().unwrap();
        tokio::spawn(async move { connection.accept().await.is_some() });

        let mut body = responder.send_response(Response::new(()), false).unwrap();
        body.send_data("progress".into(), false).unwrap();
        read_until(&mut client, "progress").await;
        (id, client, body)
    }

    async fn result(&self, id: &str) -> OperationResult {
        self.api.alice.until_reported(id).await
    }
}

/// Returns when the proxy has closed its side too, so it knows that the client has gone.
async fn disconnect(mut client: TcpStream) {
    client.shutdown().await.unwrap();
    read_to_close(&mut client).await;
}

#[tokio::test]
async fn response_that_breaks_off_is_reported_as_the_conformance_cases_say() {
    let site = Site::new(&[]).await;
    let mut cases = result_cases::all();
    cases.retain(|case| case.breaks_off);
    assert!(!cases.is_empty());

    for case in cases {
        for (line, expected) in
            [(DELETE, case.proxy), ("DELETE /idempotent/w1", case.proxy_not_exclusive)]
        {
            for start in [PROGRESS, "content-length: 100\r\n\r\nprogress"] {
                let execution = site.start_response(line, case.status, start).await;

                drop(execution.backend);

                site.result(&execution.id).await;
                let approval = site.api.alice.get(&execution.id).await.unwrap();
                assert_result(approval, case.status, &expected);
            }
        }
    }
}

#[tokio::test]
async fn complete_response_succeeds_while_both_connections_stay_open() {
    let site = Site::new(&[]).await;
    for (line, status, start, end) in [
        (DELETE, 200, PROGRESS, LAST_CHUNK),
        (DELETE, 200, PROGRESS, "0\r\nx-checksum: 1\r\n\r\n"),
        (DELETE, 200, "content-length: 4\r\n\r\ndo", "ne"),
        (DELETE, 200, "content-length: 0\r\n\r\n", ""),
        (DELETE, 204, "\r\n", ""),
        ("HEAD /workspaces/w1", 200, "content-length: 100\r\n\r\n", ""),
    ] {
        let mut execution = site.start_response(line, status, start).await;

        execution.backend.write_all(end.as_bytes()).await.unwrap();

        assert_eq!(site.result(&execution.id).await, Succeeded, "{line}: {start}{end}");
    }
}

#[tokio::test]
async fn response_without_a_length_succeeds_when_the_backend_closes() {
    let site = Site::new(&[]).await;
    let execution = site.start_response(DELETE, 200, "\r\ndone").await;

    drop(execution.backend);

    assert_eq!(site.result(&execution.id).await, Succeeded);
}

#[tokio::test]
async fn only_a_success_waits_for_the_end() {
    let site = Site::new(&[]).await;
    for (status, expected) in [(207, Unknown), (304, Unknown), (404, Failed), (500, Unknown)] {
        let execution = site.start_response(DELETE, status, PROGRESS).await;

        assert_eq!(site.result(&execution.id).await, expected, "HTTP {status}");
    }
}

#[tokio::test]
async fn proxy_reads_to_the_end_after_its_client_has_gone() {
    let site = Site::new(&[]).await;
    for (end, expected) in [(LAST_CHUNK, Succeeded), ("", Unknown)] {
        let Execution { id, client, mut backend } =
            site.start_response(DELETE, 200, PROGRESS).await;
        disconnect(client).await;

        // It is more than the proxy buffers.
        let rest = format!("100000\r\n{}\r\n{end}", "x".repeat(0x10_0000));
        backend.write_all(rest.as_bytes()).await.unwrap();
        drop(backend);

        assert_eq!(site.result(&id).await, expected);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn endless_response_is_unknown_and_is_closed_after_its_client_has_gone() {
    let site = Site::new(&[]).await;
    let Execution { id, client, mut backend } = site.start_response(DELETE, 200, PROGRESS).await;

    disconnect(client).await;

    assert_eq!(site.result(&id).await, Unknown);
    assert_eq!(read_to_close(&mut backend).await, "");
}

#[tokio::test]
async fn open_response_is_unknown_after_the_grace_period() {
    let mut site = Site::new(&["--drain-grace", "100ms"]).await;
    let execution = site.start_response(DELETE, 200, PROGRESS).await;

    site.proxy.signal(Signal::SIGTERM);
    site.proxy.child.wait().await.unwrap();

    let report = site.api.alice.get(&execution.id).await.unwrap().follow_up.unwrap();
    assert_eq!(report.note, "HTTP 200 OK, the response did not complete");
}

#[tokio::test]
async fn http2_response_succeeds_with_its_trailers() {
    let site = Site::new(&["--to-http2"]).await;
    let (id, _client, mut body) = site.start_http2_response().await;

    body.send_trailers(HeaderMap::new()).unwrap();

    assert_eq!(site.result(&id).await, Succeeded);
}

#[tokio::test]
async fn http2_response_that_is_reset_is_unknown() {
    for reason in [Reason::INTERNAL_ERROR, Reason::CANCEL, Reason::NO_ERROR] {
        let site = Site::new(&["--to-http2"]).await;
        let (id, _client, mut body) = site.start_http2_response().await;

        body.send_reset(reason);

        assert_eq!(site.result(&id).await, Unknown, "{reason:?}");
    }
}

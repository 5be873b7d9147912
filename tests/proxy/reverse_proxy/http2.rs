//! HTTP/2 clients, and what becomes of their requests on the way to an HTTP/1.1 backend.

use approval_client::proto::OperationResult;
use futures_util::future::{join_all, select_all};
use h2::{
    Reason, RecvStream, SendStream,
    client::{ResponseFuture, SendRequest},
};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use test_support::{reverse_proxy::ReverseProxy, server::until};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tonic::codegen::Bytes;

use super::{DELETE, RawBackend, ReverseProxyApi};

/// A client that sends whatever a test says, with the `:authority` `api`.
pub(super) struct Http2(SendRequest<Bytes>);

impl Http2 {
    pub(super) async fn connect(proxy: &ReverseProxy) -> Self {
        let socket = TcpStream::connect(proxy.address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let (sender, connection) = h2::client::handshake(socket).await.unwrap();
        tokio::spawn(connection);
        Self(sender)
    }

    /// Sends the headers, and leaves the body open. A path with a scheme has its own authority.
    pub(super) async fn open(
        &self,
        line: &str,
        headers: &[(&str, &str)],
    ) -> (ResponseFuture, SendStream<Bytes>) {
        let (method, target) = line.split_once(' ').unwrap();
        let origin = if target.starts_with('/') { "http://api" } else { "" };
        let mut request = Request::builder().method(method).uri(format!("{origin}{target}"));
        for (name, value) in headers {
            let name = HeaderName::from_lowercase(name.as_bytes()).unwrap();
            request = request.header(name, *value);
        }
        let mut sender = self.0.clone().ready().await.unwrap();
        sender.send_request(request.body(()).unwrap(), false).unwrap()
    }

    pub(super) async fn try_send(
        &self,
        line: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Response<RecvStream>, h2::Error> {
        let (response, mut stream) = self.open(line, headers).await;
        stream.send_data(Bytes::copy_from_slice(body), true)?;
        response.await
    }

    pub(super) async fn send(
        &self,
        line: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response<RecvStream> {
        self.try_send(line, headers, body).await.unwrap()
    }
}

#[tokio::test]
async fn approved_request_runs_once_with_exactly_its_body() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;
    let client = Http2::connect(&proxy).await;
    let held = client.send(DELETE, &[], b"one").await;
    let id = held.headers()["x-approval-id"].to_str().unwrap();
    api.alice.approve(id).await;
    assert_eq!(client.send(DELETE, &[], b"two").await.status(), 403);
    for length in ["2", "4"] {
        let sent = client.try_send(DELETE, &[("content-length", length)], b"one").await;
        assert!(sent.is_err(), "{sent:?}");
    }

    // The backend asserts that it gets no trailers.
    let (response, mut body) = client.open(DELETE, &[]).await;
    body.send_data(Bytes::from_static(b"one"), false).unwrap();
    let force = (HeaderName::from_static("x-force"), HeaderValue::from_static("1"));
    body.send_trailers(HeaderMap::from_iter([force])).unwrap();
    assert_eq!(response.await.unwrap().status(), 200);
    assert_eq!(api.backend.last().headers()["content-length"], "3");
    assert_eq!(api.alice.until_reported(id).await, OperationResult::Succeeded);
    assert_eq!(client.send(DELETE, &[], b"one").await.status(), 403);
    assert_eq!(api.backend.count(), 1);

    let upload = vec![b'x'; 600_000];
    assert_eq!(client.send("PUT /files/a", &[], &upload).await.status(), 200);
    assert_eq!(api.backend.last().body().len(), upload.len());
    assert_eq!(client.send(DELETE, &[], &upload).await.status(), 413);
}

#[tokio::test]
async fn authority_follows_the_rule_for_host_and_headers_get_their_http1_form() {
    let api = ReverseProxyApi::new().await;
    let fixed = api.proxy().await;
    let to = api.backend.address;
    Http2::connect(&fixed).await.send("GET http://other/", &[("host", "third")], b"").await;
    assert_eq!(api.backend.last().headers()["host"], to.to_string());

    let kept = api.proxy_to(to, &["--user", "agent", "--keep-host", "api"]).await;
    let client = Http2::connect(&kept).await;
    for line in ["GET http://other/", "GET http://api:81/"] {
        assert_eq!(client.send(line, &[("host", "api")], b"").await.status(), 421, "{line}");
    }
    let headers = [("host", "other"), ("cookie", "a=1"), ("cookie", "b=2"), ("x-mode", " dry ")];
    assert_eq!(client.send("GET /", &headers, b"").await.status(), 200);
    let got = api.backend.last();
    assert_eq!(got.headers().get_all("host").iter().collect::<Vec<_>>(), ["api"]);
    assert_eq!(got.headers()["cookie"], "a=1; b=2");
    // Since http 1.6, HTTP/2 cannot carry a name that HTTP/1.1 forbids.
    for byte in 0..=u8::MAX {
        assert!(
            HeaderName::from_lowercase(&[byte]).is_err() || HeaderName::from_bytes(&[byte]).is_ok()
        );
    }

    // The approval shows that the authority saw the value as the backend does.
    let held = client.send(DELETE, &[("x-mode", " dry ")], b"").await;
    api.alice.approve(held.headers()["x-approval-id"].to_str().unwrap()).await;
    assert_eq!(
        kept.send("DELETE http://api/workspaces/w1", &[("x-mode", "dry")], "").await.status,
        200
    );
}

#[tokio::test]
async fn body_of_a_reset_stream_is_never_complete() {
    let api = ReverseProxyApi::new().await;
    let mut proxy = api.proxy().await;
    let client = Http2::connect(&proxy).await;
    for reason in [Reason::CANCEL, Reason::NO_ERROR] {
        let (_response, mut body) = client.open(DELETE, &[]).await;
        body.send_data(Bytes::from_static(b"half"), false).unwrap();
        // After this round trip, the proxy is reading the body.
        client.send("GET /", &[], b"").await;
        body.send_reset(reason);
        let log = until(&mut proxy.log, DELETE).await.concat();
        assert!(log.contains("invalid"), "{log}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn streams_and_headers_are_limited_and_http1_clients_still_pass() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;
    let client = Http2::connect(&proxy).await;
    assert_eq!(client.send("GET /", &[], b"").await.status(), 200);
    assert_eq!(client.0.current_max_send_streams(), 128);
    let long = "x".repeat(66_000);
    let sent = client.try_send("GET /", &[("x-long", long.as_str())], b"").await;
    assert!(!sent.is_ok_and(|response| response.status() != 431));
    assert_eq!(api.backend.count(), 1);

    let mut responses = Vec::new();
    let mut bodies = Vec::new();
    for _ in 0..33 {
        let client = Http2::connect(&proxy).await;
        for _ in 0..128 {
            let (response, body) = client.open("PUT /files/a", &[]).await;
            responses.push(response);
            bodies.push(body);
        }
    }
    let (refused, _, _stalled) = select_all(responses).await;
    assert_eq!(refused.unwrap().status(), 503);
    assert_eq!(proxy.send("GET /", &[], "").await.status, 200);
}

#[tokio::test]
async fn to_http2_sends_all_requests_over_one_connection() {
    let api = ReverseProxyApi::new().await;
    let backend = RawBackend::start().await;
    let arguments = ["--user", "agent", "--to-http2", "--keep-host", "api"];
    let proxy = api.proxy_to(backend.address(), &arguments).await;

    tokio::spawn(async move {
        let (socket, _) = backend.0.accept().await.unwrap();
        let service = service_fn(|request: Request<Incoming>| async move {
            let response = Response::builder().header("x-uri", request.uri().to_string());
            response.header("x-headers", request.headers().len()).body(String::new())
        });
        http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(socket), service)
            .await
    });

    let answer = proxy.send("GET http://api/a?b=%2f", &[], "").await;
    assert!(answer.headers.contains("x-uri: http://api/a?b=%2f"), "{answer:?}");

    let response = Http2::connect(&proxy).await.send("GET /c", &[("host", "other")], b"").await;
    assert_eq!(response.headers()["x-uri"], "http://api/c");
    assert_eq!(response.headers()["x-headers"], "1", "only `te`");
}

/// Accepts a connection and this many requests. Sends GOAWAY, and then each response's headers.
/// The open bodies are ordered by their request's path.
async fn respond_after_goaway(backend: &RawBackend, count: usize) -> Vec<SendStream<Bytes>> {
    let (socket, _) = backend.0.accept().await.unwrap();
    let mut connection = h2::server::handshake(socket).await.unwrap();
    let mut requests = Vec::new();
    for _ in 0..count {
        requests.push(connection.accept().await.unwrap().unwrap());
    }
    requests.sort_by_key(|(request, _)| request.uri().path().to_owned());
    connection.graceful_shutdown();
    let mut bodies = Vec::new();
    for (_, mut respond) in requests {
        bodies.push(respond.send_response(Response::new(()), false).unwrap());
    }
    tokio::spawn(async move { while let Some(Ok(_)) = connection.accept().await {} });
    bodies
}

#[tokio::test]
async fn open_streams_finish_after_goaway_and_later_requests_get_a_new_connection() {
    let api = ReverseProxyApi::new().await;
    let backend = RawBackend::start().await;
    let proxy = api.proxy_to(backend.address(), &["--user", "agent", "--to-http2"]).await;
    let client = Http2::connect(&proxy).await;
    let open = async |count: usize| {
        let responses = join_all((0..count).map(|number| get(&client, number)));
        let (responses, bodies) = tokio::join!(responses, respond_after_goaway(&backend, count));
        responses.into_iter().zip(bodies).collect::<Vec<_>>()
    };
    let finish = async |(mut received, mut sent): (RecvStream, SendStream<Bytes>)| {
        sent.send_data(Bytes::from_static(b"done"), true).unwrap();
        assert_eq!(received.data().await.unwrap().unwrap(), "done");
    };

    // The first connection is full, so the proxy opens a second. Then both have room.
    let mut streams = open(100).await;
    streams.extend(open(1).await);
    for stream in streams.drain(..10) {
        finish(stream).await;
    }
    streams.extend(open(1).await);
    for stream in streams {
        finish(stream).await;
    }
}

async fn get(client: &Http2, number: usize) -> RecvStream {
    let response = client.send(&format!("GET /{number:03}"), &[], b"").await;
    assert_eq!(response.status(), 200);
    response.into_body()
}

#[tokio::test]
async fn approved_request_is_not_sent_again_after_goaway() {
    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    let api = ReverseProxyApi::new().await;
    let backend = RawBackend::start().await;
    let proxy = api.proxy_to(backend.address(), &["--user", "agent", "--to-http2"]).await;
    // With 0, the backend claims that it has not processed the request, which invites a retry.
    for last_stream in [0, 1] {
        let id = proxy.send(DELETE, &[], "payload").await.id();
        api.alice.approve(&id).await;
        let go_away = async {
            let (mut socket, _) = backend.0.accept().await.unwrap();
            socket.write_all(&SETTINGS).await.unwrap();
            let mut read = Vec::new();
            while !String::from_utf8_lossy(&read).contains("payload") {
                assert!(socket.read_buf(&mut read).await.unwrap() > 0);
            }
            let goaway: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, last_stream, 0, 0, 0, 0];
            socket.write_all(&goaway).await.unwrap();
            socket.shutdown().await.unwrap();
            backend.0.accept().await
        };
        let answer = tokio::select! {
            answer = proxy.send(DELETE, &[], "payload") => answer,
            _ = go_away => panic!("the proxy has connected again"),
        };
        assert!(answer.status == 502 && answer.body.contains("may have been"), "{answer:?}");
        assert_eq!(api.alice.until_reported(&id).await, OperationResult::Unknown);
    }

    // The approval is used, but a new one works.
    let client = Http2::connect(&proxy).await;
    let held = client.send(DELETE, &[], b"payload").await;
    let id = held.headers()["x-approval-id"].to_str().unwrap();
    api.alice.approve(id).await;
    let (response, mut bodies) =
        tokio::join!(client.send(DELETE, &[], b"payload"), respond_after_goaway(&backend, 1));
    assert_eq!(response.status(), 200);
    bodies[0].send_data(Bytes::from_static(b"done"), true).unwrap();
    assert_eq!(api.alice.until_reported(id).await, OperationResult::Succeeded);
}

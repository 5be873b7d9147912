//! gRPC calls between a tonic client and a tonic server.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use approval_client::proto::{ApprovalState, OperationResult};
use futures_util::{StreamExt, stream};
use http::{HeaderMap, uri::PathAndQuery};
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use test_support::{
    certificates::Authority, metrics::until_waiting, reverse_proxy::ReverseProxy,
    server::policy_text,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::{Notify, mpsc},
};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::{
    Code, Request, Response, Status, Streaming,
    client::Grpc,
    service::Routes,
    transport::{
        Certificate, Channel, ClientTlsConfig, Endpoint, Identity, Server, ServerTlsConfig,
        server::TcpIncoming,
    },
};
use tonic_prost::ProstCodec;
use tonic_types::StatusExt;

use super::{RawBackend, ReverseProxyApi, http2::Http2};

const ROUTES: &str = r#"
[[backends.api.routes]]
request = "POST /test.Echo/Read"
allow = true

[[backends.api.routes]]
request = "POST /test.Echo/Delete"
action = "delete_workspace"
workspace_id = "rpc"

[[backends.api.routes]]
request = "POST /test.Echo/Missing"
action = "delete_workspace"
workspace_id = "rpc"

[[backends.api.routes]]
request = "POST /test.Echo/Wait"
action = "delete_workspace"
workspace_id = "rpc"
wait = "50s"
"#;

const READ: &str = "/test.Echo/Read";
const DELETE: &str = "/test.Echo/Delete";
const MISSING: &str = "/test.Echo/Missing";
const WAIT: &str = "/test.Echo/Wait";

const GRPC: (&str, &str) = ("content-type", "application/grpc");

/// The message `a`, with its prefix.
const MESSAGE: &[u8] = b"\0\0\0\0\x03\x0a\x01a";

/// Echoes each word of each message. A number ends the call with that code instead, and `pause`
/// waits for `resume`. The method `Missing` fails before it has sent headers.
struct Echo {
    address: SocketAddr,
    state: Arc<State>,
    _serving: AbortOnDropHandle<Result<(), tonic::transport::Error>>,
}

#[derive(Default)]
struct State {
    /// The URI and the headers of each call.
    calls: Mutex<Vec<(String, HeaderMap)>>,
    resume: Notify,
}

impl Echo {
    fn start(tls: Option<ServerTlsConfig>) -> Self {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = incoming.local_addr().unwrap();
        let state = Arc::<State>::default();
        let mut server = Server::builder().max_concurrent_streams(100_u32);
        if let Some(tls) = tls {
            server = server.tls_config(tls).unwrap();
        }
        let router: axum::Router = axum::Router::new().fallback(echo).with_state(state.clone());
        let serving = server.add_routes(Routes::from(router));
        let serving = tokio::spawn(serving.serve_with_incoming(incoming.with_nodelay(Some(true))));
        Self { address, state, _serving: AbortOnDropHandle::new(serving) }
    }

    fn calls(&self) -> Vec<(String, HeaderMap)> {
        self.state.calls.lock().clone()
    }
}

async fn echo(
    axum::extract::State(state): axum::extract::State<Arc<State>>,
    request: axum::extract::Request,
) -> http::Response<tonic::body::Body> {
    let call = (request.uri().to_string(), request.headers().clone());
    state.calls.lock().push(call);
    if request.uri().path() == MISSING {
        return Status::not_found("no such thing").into_http();
    }
    let service = tower::service_fn(move |call: Request<Streaming<String>>| {
        let (sender, replies) = mpsc::unbounded_channel();
        tokio::spawn(reply(call.into_inner(), sender, state.clone()));
        std::future::ready(Ok::<_, Status>(Response::new(UnboundedReceiverStream::new(replies))))
    });
    let mut server = tonic::server::Grpc::new(ProstCodec::<String, String>::default());
    server.streaming(service, request).await
}

async fn reply(
    mut messages: Streaming<String>,
    replies: mpsc::UnboundedSender<Result<String, Status>>,
    state: Arc<State>,
) {
    while let Ok(Some(message)) = messages.message().await {
        for word in message.split(' ') {
            match word.parse::<i32>() {
                Ok(code) => drop(replies.send(Err(Status::new(code.into(), "as requested")))),
                Err(_) if word == "pause" => state.resume.notified().await,
                Err(_) => drop(replies.send(Ok(word.to_owned()))),
            }
        }
    }
}

struct Client(Channel);

impl Client {
    async fn connect(proxy: &ReverseProxy) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{}", proxy.address)).unwrap();
        Self(endpoint.connect().await.unwrap())
    }

    async fn start<S>(
        &self,
        method: &'static str,
        request: Request<S>,
    ) -> Result<Streaming<String>, Status>
    where
        S: futures_util::Stream<Item = String> + Send + 'static,
    {
        let mut client = Grpc::new(self.0.clone());
        let codec = ProstCodec::<String, String>::default();
        client.ready().await.unwrap();
        let response = client.streaming(request, PathAndQuery::from_static(method), codec).await?;
        Ok(response.into_inner())
    }

    /// Sends one message, and reads all replies.
    async fn call(&self, method: &'static str, message: &str) -> Result<Vec<String>, Status> {
        let replies = self.start(method, Request::new(stream::iter([message.to_owned()]))).await?;
        replies.collect::<Vec<_>>().await.into_iter().collect()
    }

    /// Opens a stream in both directions, without a message.
    async fn stream(&self) -> (mpsc::UnboundedSender<String>, Streaming<String>) {
        let (sender, messages) = mpsc::unbounded_channel();
        let replies = self.start(READ, Request::new(UnboundedReceiverStream::new(messages))).await;
        (sender, replies.unwrap())
    }

    /// Makes a call that is held, and approves it.
    async fn approve(&self, api: &ReverseProxyApi, method: &'static str, message: &str) -> String {
        let held = self.call(method, message).await.unwrap_err();
        assert_eq!(held.code(), Code::FailedPrecondition, "{held:?}");
        let about = held.get_details_error_info().unwrap();
        api.alice.approve(&about.metadata["approval_id"]).await.id
    }
}

async fn gated_api() -> ReverseProxyApi {
    ReverseProxyApi::with(&(policy_text() + ROUTES), "").await
}

/// Starts a backend, a proxy and a client that use no TLS.
async fn cleartext() -> (ReverseProxyApi, Echo, ReverseProxy, Client) {
    let api = gated_api().await;
    let backend = Echo::start(None);
    let proxy = api.proxy_to(backend.address, &["--user", "agent"]).await;
    let client = Client::connect(&proxy).await;
    (api, backend, proxy, client)
}

#[tokio::test]
#[ignore = "slow"]
async fn allowed_streams_pass_on_their_headers_with_trailers() {
    let (_scene, backend, proxy, client) = cleartext().await;
    // These are more than the backend takes on one connection.
    let mut streams = Vec::new();
    for _ in 0..101 {
        streams.push(client.stream().await);
    }
    let (sender, mut replies) = streams.swap_remove(0);
    for message in ["one".to_owned(), "x".repeat(600_000)] {
        sender.send(message.clone()).unwrap();
        assert!(replies.message().await.unwrap() == Some(message));
    }
    let (uri, headers) = backend.calls().swap_remove(0);
    assert_eq!(uri, format!("http://{}{READ}", backend.address));
    assert!(headers["te"] == "trailers" && !headers.contains_key("host"), "{headers:?}");
    let unlisted =
        client.start("/test.Echo/Other", Request::new(stream::pending::<String>())).await;
    assert_eq!(unlisted.unwrap_err().code(), Code::PermissionDenied);

    // An open stream may finish during a shutdown.
    proxy.signal(Signal::SIGTERM);
    sender.send("10".to_owned()).unwrap();
    let ended = replies.message().await.unwrap_err();
    assert_eq!(ended.code(), Code::Aborted);
    assert_eq!(ended.message(), "as requested");
}

#[tokio::test]
async fn stream_that_does_not_begin_with_a_message_is_reset() {
    let (_scene, _backend, proxy, _) = cleartext().await;
    let client = Http2::connect(&proxy).await;
    let (response, mut body) = client.open("POST /test.Echo/Read", &[GRPC]).await;
    let mut replies = response.await.expect("the backend's headers").into_body();
    body.send_data("{}".into(), true).unwrap();
    // If the backend had got this body, it would have ended the call with a status.
    assert!(matches!(replies.data().await, Some(Err(_))));
}

#[tokio::test]
async fn result_of_an_approved_call_is_its_grpc_status() {
    let (api, backend, _proxy, client) = cleartext().await;
    let cases = [
        (DELETE, "done", Code::Ok, OperationResult::Succeeded),
        (DELETE, "5", Code::NotFound, OperationResult::Failed),
        (MISSING, "a", Code::NotFound, OperationResult::Failed),
        (DELETE, "half 5", Code::NotFound, OperationResult::Unknown),
        (DELETE, "13", Code::Internal, OperationResult::Unknown),
    ];

    for (method, message, code, result) in cases {
        let id = client.approve(&api, method, message).await;
        let got = client.call(method, message).await;
        assert_eq!(got.map_or_else(|status| status.code(), |_| Code::Ok), code, "{message}");
        assert_eq!(api.alice.until_reported(&id).await, result, "{message}");
    }

    let again = client.call(DELETE, "done").await.unwrap_err();
    assert_eq!(again.code(), Code::FailedPrecondition);
    assert_eq!(backend.calls().len(), cases.len());
}

#[tokio::test]
async fn result_is_reported_after_the_client_has_left_the_response() {
    let (api, backend, proxy, client) = cleartext().await;
    let id = client.approve(&api, DELETE, "pause").await;
    let leaving = Http2::connect(&proxy).await;
    let (response, mut body) = leaving.open("POST /test.Echo/Delete", &[GRPC]).await;
    body.send_data(b"\0\0\0\0\x07\x0a\x05pause".as_slice().into(), true).unwrap();
    let response = response.await.expect("the backend's headers");
    assert!(!response.body().is_end_stream(), "{response:?}");
    body.send_reset(h2::Reason::CANCEL);
    // After this round trip, the proxy has seen the reset.
    leaving.send("POST /test.Echo/Read", &[GRPC], MESSAGE).await;
    backend.state.resume.notify_one();
    assert_eq!(api.alice.until_reported(&id).await, OperationResult::Succeeded);
}

#[tokio::test]
async fn wait_ends_before_the_deadline_and_the_backend_gets_the_rest() {
    let (mut api, backend, proxy, client) = cleartext().await;
    let admin = api.server.admin().await;
    let within = |seconds: u64| {
        let mut request = Request::new(stream::iter(["a".to_owned()]));
        request.set_timeout(Duration::from_secs(seconds));
        request
    };
    let mut endless = Request::new(stream::pending::<String>());
    endless.set_timeout(Duration::from_secs(3));
    let (held, endless) = tokio::join!(client.start(WAIT, within(3)), client.start(WAIT, endless));
    assert_eq!(endless.unwrap_err().code(), Code::Unavailable);
    let held = held.unwrap_err();
    assert!(held.message().contains("needs an approval"), "{held:?}");
    let id = held.get_details_error_info().unwrap().metadata["approval_id"].clone();

    let approve = async {
        until_waiting(admin, 1).await;
        api.alice.approve(&id).await;
    };
    let (passed, ()) = tokio::join!(client.start(WAIT, within(99)), approve);
    passed.unwrap();
    let (_, headers) = backend.calls().swap_remove(0);
    let timeout = headers["grpc-timeout"].to_str().unwrap().strip_suffix('u');
    assert!(timeout.unwrap().parse::<u32>().unwrap() < 99_000_000);

    let id = client.approve(&api, DELETE, "a").await;
    let late = [GRPC, ("grpc-timeout", "1n")];
    let late = Http2::connect(&proxy).await.send("POST /test.Echo/Delete", &late, MESSAGE).await;
    assert_eq!(late.headers()["grpc-status"], "4");
    assert_eq!(api.alice.state(&id).await, ApprovalState::Approved);
}

#[tokio::test]
async fn cancelled_call_stops_waiting_and_leaves_its_approval_unused() {
    let (mut api, backend, proxy, _) = cleartext().await;
    let admin = api.server.admin().await;
    let client = Http2::connect(&proxy).await;
    let (_response, mut body) = client.open("POST /test.Echo/Wait", &[GRPC]).await;
    body.send_data(MESSAGE.into(), true).unwrap();
    until_waiting(admin, 1).await;
    body.send_reset(h2::Reason::CANCEL);
    until_waiting(admin, 0).await;
    let id = api.alice.listed().await.swap_remove(0).id;
    api.alice.approve(&id).await;
    assert!(backend.calls().is_empty());
    client.send("POST /test.Echo/Wait", &[GRPC], MESSAGE).await;
    assert_eq!(api.alice.until_reported(&id).await, OperationResult::Succeeded);
}

#[tokio::test]
async fn http1_backend_gets_no_call_and_an_approved_one_is_not_retried() {
    let api = gated_api().await;
    let backend = RawBackend::start().await;
    let proxy = api.proxy_to(backend.address(), &["--user", "agent"]).await;
    let client = Client::connect(&proxy).await;
    let id = client.approve(&api, DELETE, "payload").await;
    for (method, code) in [(DELETE, Code::Unknown), (READ, Code::Unavailable)] {
        let refuse = async {
            let (mut connection, _) = backend.0.accept().await.unwrap();
            // A call that the proxy did not hold back would arrive during this one.
            client.call("/test.Echo/Other", "a").await.unwrap_err();
            connection.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
            let mut got = Vec::new();
            let _ = connection.read_to_end(&mut got).await;
            String::from_utf8_lossy(&got).into_owned()
        };
        let (failed, got) = tokio::join!(client.call(method, "payload"), refuse);
        assert!(got.starts_with("PRI * HTTP/2.0") && !got.contains("payload"), "{got:?}");
        let failed = failed.unwrap_err();
        let reason = failed.get_details_error_info().unwrap().reason;
        assert_eq!(failed.code(), code);
        assert_eq!(reason, "BACKEND_FAILED");
    }
    assert_eq!(api.alice.until_reported(&id).await, OperationResult::Unknown);

    api.server.stop().await;
    let failed = client.call(READ, "a").await.unwrap_err();
    assert_eq!(failed.code(), Code::Unavailable);
    assert!(failed.message().contains("was not executed"), "{failed:?}");
}

#[tokio::test]
async fn calls_pass_over_tls_on_both_sides_with_the_backends_credential() {
    let api = gated_api().await;
    let authority = Authority::new("servers");
    let dir = tempfile::tempdir().unwrap();
    let certified = authority.certify(&["localhost"]);
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let identity = Identity::from_pem(&certified.cert, &certified.key);
    let backend = Echo::start(Some(ServerTlsConfig::new().identity(identity)));
    let to = format!("https://localhost:{}", backend.address.port());
    let cert = file("cert", &certified.cert);
    let key = file("key", &certified.key);
    let headers = file("headers", "Authorization: Bearer secret");
    let token = file("token", "client-token-for-tests");
    for (ca, is_trusted) in [(Authority::new("other").pem(), false), (authority.pem(), true)] {
        let ca = file("ca", &ca);
        let arguments: [[&str; 4]; 4] = [
            ["--backend", "api", "--user", "agent"],
            ["--to", &to, "--to-ca", &ca],
            ["--tls-cert", &cert, "--tls-key", &key],
            ["--backend-headers", &headers, "--client-token-file", &token],
        ];
        let proxy = ReverseProxy::with(api.server.address, &arguments.concat()).await;
        let tls = ClientTlsConfig::new().domain_name("localhost");
        let tls = tls.ca_certificate(Certificate::from_pem(authority.pem()));
        let endpoint = Endpoint::from_shared(format!("https://{}", proxy.address)).unwrap();
        let client = Client(endpoint.tls_config(tls).unwrap().connect().await.unwrap());
        let refused = client.call(READ, "a").await.unwrap_err();
        assert_eq!(refused.code(), Code::Unauthenticated);

        let mut request = Request::new(stream::iter(["a".to_owned()]));
        let bearer = "Bearer client-token-for-tests".parse().unwrap();
        request.metadata_mut().insert("authorization", bearer);
        match client.start(READ, request).await {
            Ok(mut replies) => {
                assert_eq!(replies.message().await.unwrap().as_deref(), Some("a"))
            }
            Err(status) => {
                assert!(!is_trusted && status.message().contains("not sent"), "{status:?}")
            }
        }
        assert_eq!(backend.calls().len(), usize::from(is_trusted));
    }
    let (uri, headers) = backend.calls().swap_remove(0);
    assert_eq!(uri, to + READ);
    assert_eq!(headers["authorization"], "Bearer secret");
}

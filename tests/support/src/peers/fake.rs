//! A fake authority with scripted responses.

use std::{
    collections::HashMap,
    convert::Infallible,
    net::{Shutdown, SocketAddr},
    os::fd::AsFd,
    sync::Arc,
    task::{Context, Poll},
};

use approval_client::{
    Operation, User,
    proto::{
        Approval, ApprovalState, ListApprovalsRequest, ListApprovalsResponse, ListStopsRequest,
        ListStopsResponse, NAMESPACE_KEY, Namespaced, Outcome, RequireApprovalRequest,
        RequireApprovalResponse, WatchApprovalsRequest, WatchApprovalsResponse,
    },
};
use futures_util::{StreamExt, future::BoxFuture, stream, stream::BoxStream};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{
    Request, Response, Status,
    body::Body,
    codegen::{Service, http},
    server::{Grpc, NamedService, ServerStreamingService, UnaryService},
};
use tonic_prost::ProstCodec;

type Gate = dyn FnMut(&RequireApprovalRequest) -> Result<RequireApprovalResponse, Status> + Send;
type Streams = dyn FnMut(&WatchApprovalsRequest) -> (Vec<WatchApprovalsResponse>, Status) + Send;

/// The message of a status that stands for a server that never answers.
pub const SILENCE: &str = "silence";
/// The message of a status that stands for a connection that breaks before the answer.
pub const LOST: &str = "lost";

/// A status that stands for the error page of a load balancer.
pub fn error_page(http: u16, body: &str) -> Status {
    let mut status = Status::unknown(body);
    status.metadata_mut().insert(PAGE_KEY, http.into());
    status
}

const PAGE_KEY: &str = "error-page";

/// Replaces a response with the [`error_page`] that it stands for.
fn render_page(response: http::Response<Body>) -> http::Response<Body> {
    let Some(http) = response.headers().get(PAGE_KEY) else { return response };
    let body = Status::from_header_map(response.headers()).unwrap().message().to_owned();
    let page =
        http::Response::builder().status(http.as_bytes()).header("content-type", "text/html");
    page.body(Body::new(body)).unwrap()
}

/// A fake server. It answers RequireApproval and WatchApprovals, and remembers the former. It
/// lists no stops, and like version 0.2.0 ignores `resumed`.
#[derive(Clone)]
pub struct Fake {
    pub address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    gate: Mutex<Box<Gate>>,
    streams: Mutex<Box<Streams>>,
    asked: Mutex<Vec<RequireApprovalRequest>>,
    listed: Mutex<Vec<Approval>>,
    /// The open connections, by the client's address.
    connections: Mutex<HashMap<SocketAddr, std::net::TcpStream>>,
}

impl Fake {
    pub async fn new(
        gate: impl FnMut(&RequireApprovalRequest) -> Result<RequireApprovalResponse, Status>
        + Send
        + 'static,
    ) -> Self {
        Self::with_streams(gate, |_| (Vec::new(), Status::unimplemented(""))).await
    }

    /// `streams` returns the messages of a stream and its end. A stream that ends with `OK` just
    /// ends.
    pub async fn with_streams(
        gate: impl FnMut(&RequireApprovalRequest) -> Result<RequireApprovalResponse, Status>
        + Send
        + 'static,
        streams: impl FnMut(&WatchApprovalsRequest) -> (Vec<WatchApprovalsResponse>, Status)
        + Send
        + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let shared = Arc::new(Shared {
            gate: Mutex::new(Box::new(gate)),
            streams: Mutex::new(Box::new(streams)),
            asked: Mutex::default(),
            listed: Mutex::default(),
            connections: Mutex::default(),
        });
        let fake = Self { address, shared: shared.clone() };
        let connections = TcpListenerStream::new(listener).inspect(move |connection| {
            let connection = connection.as_ref().unwrap();
            let same = connection.as_fd().try_clone_to_owned().unwrap();
            let mut connections = shared.connections.lock();
            // A closed connection has no peer. Its descriptor would otherwise stay open.
            connections.retain(|_, connection| connection.peer_addr().is_ok());
            if let Ok(client) = connection.peer_addr() {
                connections.insert(client, same.into());
            }
        });
        let serving = tonic::transport::Server::builder().add_service(fake.clone());
        tokio::spawn(serving.serve_with_incoming(connections));
        fake
    }

    /// Sets the response to ListApprovals, which ignores all filters.
    pub fn set_listed(&self, approvals: Vec<Approval>) {
        *self.shared.listed.lock() = approvals;
    }

    /// The keys of the calls so far.
    pub fn keys(&self) -> Vec<String> {
        self.shared.asked.lock().iter().map(|asked| asked.idempotency_key.clone()).collect()
    }

    /// Returns the status, unless it stands for something else.
    async fn fail(&self, status: Status, client: Option<SocketAddr>) -> Status {
        match status.message() {
            SILENCE => std::future::pending().await,
            LOST => {
                let connection =
                    client.and_then(|client| self.shared.connections.lock().remove(&client));
                if let Some(connection) = connection {
                    // The client may have closed it already.
                    let _ = connection.shutdown(Shutdown::Both);
                }
                std::future::pending().await
            }
            _ => status,
        }
    }
}

/// Refuses a call without its namespace in the metadata, as a proxy that routes on it would.
fn check_namespace<Asked: Namespaced>(request: &Request<Asked>) -> Result<(), Status> {
    let named = request.metadata().get(NAMESPACE_KEY).map(|name| name.as_bytes());
    if named != request.get_ref().namespace().map(str::as_bytes) {
        return Err(Status::invalid_argument(format!("{NAMESPACE_KEY} is {named:?}")));
    }
    Ok(())
}

/// A response that allows the operation.
pub fn approved_response(asked: &RequireApprovalRequest) -> RequireApprovalResponse {
    let operation = Operation::new(&asked.workspace_id, &asked.action, User::nobody());
    let operation = operation.context_struct(asked.context.clone().unwrap_or_default());
    let hash = approval_api::digest::sha256_hex(
        [asked.workspace_id.as_str(), &asked.action, operation.canonical_context()].join("\0"),
    );
    let approval = Approval {
        id: "0198c0de-0000-7000-8000-000000000000".to_owned(),
        namespace: asked.namespace.clone(),
        workspace_id: asked.workspace_id.clone(),
        action: asked.action.clone(),
        context: asked.context.clone(),
        reason: asked.reason.clone(),
        on_behalf_of: asked.on_behalf_of.clone(),
        request_hash: hash,
        state: ApprovalState::Consumed.into(),
        ..Default::default()
    };
    RequireApprovalResponse {
        outcome: Outcome::Approved.into(),
        approval: Some(approval),
        ..Default::default()
    }
}

impl UnaryService<RequireApprovalRequest> for Fake {
    type Response = RequireApprovalResponse;
    type Future = BoxFuture<'static, Result<Response<Self::Response>, Status>>;

    fn call(&mut self, request: Request<RequireApprovalRequest>) -> Self::Future {
        let fake = self.clone();
        let client = request.remote_addr();
        let credential = request.metadata().get("authorization").cloned();
        let named = check_namespace(&request);
        let asked = request.into_inner();
        let mut answer = named.and_then(|()| self.shared.gate.lock()(&asked));
        if let (Ok(answer), Some(credential)) = (&mut answer, credential)
            && let Some(approval) = &mut answer.approval
        {
            // So that a client sees which token it sent.
            approval.requested_by = credential.to_str().unwrap().to_owned();
        }
        self.shared.asked.lock().push(asked);
        Box::pin(async move {
            match answer {
                Ok(answer) => Ok(Response::new(answer)),
                Err(status) => Err(fake.fail(status, client).await),
            }
        })
    }
}

impl ServerStreamingService<WatchApprovalsRequest> for Fake {
    type Response = WatchApprovalsResponse;
    type ResponseStream = BoxStream<'static, Result<WatchApprovalsResponse, Status>>;
    type Future = BoxFuture<'static, Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<WatchApprovalsRequest>) -> Self::Future {
        let fake = self.clone();
        let client = request.remote_addr();
        let (messages, end) = match check_namespace(&request) {
            Ok(()) => self.shared.streams.lock()(request.get_ref()),
            Err(refused) => (Vec::new(), refused),
        };
        if end.metadata().contains_key(PAGE_KEY) {
            return Box::pin(async { Err(end) });
        }
        let end = stream::once(async move {
            match end.code() {
                tonic::Code::Ok => None,
                _ => Some(Err(fake.fail(end, client).await)),
            }
        });
        let stream = stream::iter(messages.into_iter().map(Ok)).chain(end.filter_map(async |e| e));
        Box::pin(async move { Ok(Response::new(stream.boxed())) })
    }
}

impl UnaryService<ListApprovalsRequest> for Fake {
    type Response = ListApprovalsResponse;
    type Future = BoxFuture<'static, Result<Response<Self::Response>, Status>>;

    fn call(&mut self, _: Request<ListApprovalsRequest>) -> Self::Future {
        let approvals = self.shared.listed.lock().clone();
        Box::pin(async move {
            Ok(Response::new(ListApprovalsResponse { approvals, ..Default::default() }))
        })
    }
}

impl UnaryService<ListStopsRequest> for Fake {
    type Response = ListStopsResponse;
    type Future = BoxFuture<'static, Result<Response<Self::Response>, Status>>;

    fn call(&mut self, _: Request<ListStopsRequest>) -> Self::Future {
        Box::pin(async { Ok(Response::new(ListStopsResponse::default())) })
    }
}

impl NamedService for Fake {
    const NAME: &'static str = "approvals.v1.ApprovalService";
}

impl Service<http::Request<Body>> for Fake {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let fake = self.clone();
        Box::pin(async move {
            Ok(render_page(match request.uri().path().rsplit('/').next() {
                Some("RequireApproval") => {
                    let codec =
                        ProstCodec::<RequireApprovalResponse, RequireApprovalRequest>::default();
                    Grpc::new(codec).unary(fake, request).await
                }
                Some("ListApprovals") => {
                    let codec =
                        ProstCodec::<ListApprovalsResponse, ListApprovalsRequest>::default();
                    Grpc::new(codec).unary(fake, request).await
                }
                Some("ListStops") => {
                    let codec = ProstCodec::<ListStopsResponse, ListStopsRequest>::default();
                    Grpc::new(codec).unary(fake, request).await
                }
                Some("WatchApprovals") => {
                    Grpc::new(ProstCodec::default()).server_streaming(fake, request).await
                }
                _ => Status::unimplemented("").into_http(),
            }))
        })
    }
}

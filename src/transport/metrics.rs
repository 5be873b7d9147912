//! Counts each call and gives it a span, from its headers to the end of its response.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Instant,
};

use prometheus::{Histogram, IntCounter};
use prost::Message;
use prost_types::{FileDescriptorSet, MethodDescriptorProto};
use tonic::{
    Code, Status,
    body::Body,
    codegen::{Bytes, Service, http},
};

use crate::telemetry::{metrics::METRICS, traces};

/// The header or trailer with the status of a call.
const STATUS: &str = "grpc-status";

/// The status codes by number, as metrics of gRPC servers commonly name them.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// A method of a service, and its metrics.
struct Method {
    service: String,
    name: String,
    handled: [IntCounter; CODES.len()],
    seconds: Histogram,
}

impl Method {
    fn new(service: &str, name: &str, kind: &str) -> Arc<Self> {
        let handled = |code| METRICS.calls_handled.with_label_values(&[kind, service, name, code]);
        Arc::new(Self {
            service: service.to_owned(),
            name: name.to_owned(),
            handled: CODES.map(handled),
            seconds: METRICS.calls_seconds.with_label_values(&[kind, service, name]),
        })
    }
}

/// The methods of a server.
struct Methods {
    by_path: HashMap<String, Arc<Method>>,
    /// Calls of unknown methods are counted together, whatever callers write.
    unknown: Arc<Method>,
}

impl Methods {
    /// The methods of all services in these descriptors.
    fn new(descriptors: &[&[u8]]) -> Self {
        let mut by_path = HashMap::new();
        let sets = descriptors.iter().map(|set| FileDescriptorSet::decode(*set));
        for file in sets.flat_map(|set| set.unwrap_or_default().file) {
            for service in &file.service {
                let full_name = format!("{}.{}", file.package(), service.name());
                for method in &service.method {
                    let path = format!("/{full_name}/{}", method.name());
                    by_path.insert(path, Method::new(&full_name, method.name(), kind(method)));
                }
            }
        }
        Self { by_path, unknown: Method::new("unknown", "unknown", "unary") }
    }
}

fn kind(method: &MethodDescriptorProto) -> &'static str {
    match (method.client_streaming(), method.server_streaming()) {
        (false, false) => "unary",
        (false, true) => "server_stream",
        (true, false) => "client_stream",
        (true, true) => "bidi_stream",
    }
}

/// A service whose calls are counted.
#[derive(Clone)]
pub(crate) struct Measured<S> {
    service: S,
    methods: Arc<Methods>,
}

impl<S> Measured<S> {
    /// The descriptors tell the methods by which calls are counted.
    pub(crate) fn new(service: S, descriptors: &[&[u8]]) -> Self {
        Self { service, methods: Arc::new(Methods::new(descriptors)) }
    }
}

impl<S> Service<http::Request<Body>> for Measured<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let Methods { by_path, unknown } = &*self.methods;
        let method = by_path.get(request.uri().path()).unwrap_or(unknown).clone();
        let span = traces::CallSpan::begin(&method.service, &method.name, request.headers());
        let mut call = Call { method, began: Instant::now(), code: Code::Cancelled, span };
        let answer = self.service.call(request);
        Box::pin(async move {
            let answer = call.span.trace().clone().carry(answer).await?;
            // Plain HTTP has the code in no header.
            let plain = answer.extensions().get::<Code>().copied();
            if let Some(code) = plain.or_else(|| code(answer.headers())) {
                call.ends_with(code);
            }
            Ok(answer.map(|body| Body::new(MeasuredBody { body, call })))
        })
    }
}

fn code(headers: &http::HeaderMap) -> Option<Code> {
    headers.get(STATUS).map(|code| Code::from_bytes(code.as_bytes()))
}

/// A call until the end of its response.
struct Call {
    method: Arc<Method>,
    began: Instant,
    /// `Cancelled` until the response has a status: the caller may disconnect before.
    code: Code,
    span: traces::CallSpan,
}

impl Call {
    fn ends_with(&mut self, code: Code) {
        self.code = code;
        self.span.ends_with(code.into());
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.method.handled[self.code as usize].inc();
        self.method.seconds.observe(self.began.elapsed().as_secs_f64());
    }
}

/// A response on its way. If it is dropped before its end, the client has disconnected.
struct MeasuredBody {
    body: Body,
    call: Call,
}

impl http_body::Body for MeasuredBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        let within = self.call.span.trace().attach();
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        drop(within);
        match &frame {
            Some(Ok(frame)) => {
                if let Some(code) = frame.trailers_ref().and_then(code) {
                    self.call.ends_with(code);
                }
            }
            Some(Err(status)) => self.call.ends_with(status.code()),
            None => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

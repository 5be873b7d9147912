//! Counts each call and gives it a span, from its headers to the end of its response.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Instant,
};

use approval_runtime::telemetry::{metrics::METRICS, traces};
use prometheus::{Histogram, IntCounter};
use prost::Message;
use prost_types::{FileDescriptorSet, MethodDescriptorProto};
use tonic::{
    Code, Status,
    body::Body,
    codegen::{Bytes, Service, http},
};

/// The header or trailer with the status of a call.
const STATUS_HEADER: &str = "grpc-status";

/// The status codes by number, with the labels that gRPC server metrics commonly use.
const CODE_LABELS: [&str; 17] = [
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
struct MethodMetrics {
    service: String,
    name: String,
    handled: [IntCounter; CODE_LABELS.len()],
    seconds: Histogram,
}

impl MethodMetrics {
    fn new(service: &str, name: &str, kind: &str) -> Arc<Self> {
        Arc::new(Self {
            service: service.to_owned(),
            name: name.to_owned(),
            handled: CODE_LABELS
                .map(|code| METRICS.calls_handled.with_label_values(&[kind, service, name, code])),
            seconds: METRICS.calls_seconds.with_label_values(&[kind, service, name]),
        })
    }
}

struct MethodRegistry {
    by_path: HashMap<String, Arc<MethodMetrics>>,
    /// Calls of unknown methods are counted together, regardless of the path.
    unknown: Arc<MethodMetrics>,
}

impl MethodRegistry {
    /// The methods of all services in these descriptors.
    fn new(descriptors: &[&[u8]]) -> Self {
        let mut by_path = HashMap::new();
        let sets = descriptors.iter().map(|set| FileDescriptorSet::decode(*set));
        for file in sets.flat_map(|set| set.unwrap_or_default().file) {
            for service in &file.service {
                let full_name = format!("{}.{}", file.package(), service.name());
                for method in &service.method {
                    let path = format!("/{full_name}/{}", method.name());
                    by_path
                        .insert(path, MethodMetrics::new(&full_name, method.name(), kind(method)));
                }
            }
        }
        Self { by_path, unknown: MethodMetrics::new("unknown", "unknown", "unary") }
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
pub(crate) struct MetricsService<S> {
    service: S,
    methods: Arc<MethodRegistry>,
}

impl<S> MetricsService<S> {
    /// The descriptors define the methods that label the metrics.
    pub(crate) fn new(service: S, descriptors: &[&[u8]]) -> Self {
        Self { service, methods: Arc::new(MethodRegistry::new(descriptors)) }
    }
}

impl<S> Service<http::Request<Body>> for MetricsService<S>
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
        let MethodRegistry { by_path, unknown } = &*self.methods;
        let method = by_path.get(request.uri().path()).unwrap_or(unknown).clone();
        let span = traces::CallSpan::begin(&method.service, &method.name, request.headers());
        let mut call =
            MeasuredCall { method, started: Instant::now(), code: Code::Cancelled, span };
        let response = self.service.call(request);
        Box::pin(async move {
            let response = call.span.trace().clone().carry(response).await?;
            // A plain HTTP response has no header with the code.
            let plain = response.extensions().get::<Code>().copied();
            if let Some(code) = plain.or_else(|| code(response.headers())) {
                call.ends_with(code);
            }
            Ok(response.map(|body| Body::new(MeasuredBody { body, call })))
        })
    }
}

fn code(headers: &http::HeaderMap) -> Option<Code> {
    headers.get(STATUS_HEADER).map(|code| Code::from_bytes(code.as_bytes()))
}

/// A call, measured until its response is complete.
struct MeasuredCall {
    method: Arc<MethodMetrics>,
    started: Instant,
    /// `Cancelled` until the response has a status, because the caller may disconnect first.
    code: Code,
    span: traces::CallSpan,
}

impl MeasuredCall {
    fn ends_with(&mut self, code: Code) {
        self.code = code;
        self.span.ends_with(code.into());
    }
}

impl Drop for MeasuredCall {
    fn drop(&mut self) {
        self.method.handled[self.code as usize].inc();
        self.method.seconds.observe(self.started.elapsed().as_secs_f64());
    }
}

/// A response body being sent. If it is dropped before its end, the client has disconnected.
struct MeasuredBody {
    body: Body,
    call: MeasuredCall,
}

impl http_body::Body for MeasuredBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        let attached = self.call.span.trace().attach();
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        drop(attached);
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

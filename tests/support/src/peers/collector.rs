//! An OTLP collector that keeps all spans.

use std::net::SocketAddr;

use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    common::v1::{KeyValue, any_value::Value},
    trace::v1::Span,
};
use prost::Message;
use tokio::{net::TcpListener, sync::watch};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};

/// A collector that listens until the test ends.
pub struct Collector {
    pub address: SocketAddr,
    exports: watch::Receiver<Vec<ExportTraceServiceRequest>>,
}

struct TraceSink(watch::Sender<Vec<ExportTraceServiceRequest>>);

#[tonic::async_trait]
impl TraceService for TraceSink {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        self.0.send_modify(|exports| exports.push(request.into_inner()));
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    pub async fn new() -> Self {
        Self::on(TcpListener::bind("127.0.0.1:0").await.unwrap())
    }

    pub fn on(listener: TcpListener) -> Self {
        let address = listener.local_addr().unwrap();
        let (sender, exports) = watch::channel(Vec::new());
        let service = TraceServiceServer::new(TraceSink(sender));
        let incoming = TcpListenerStream::new(listener);
        tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
        Self { address, exports }
    }

    /// The configuration of a server that sends its spans here.
    pub fn config(&self) -> String {
        endpoint(self.address)
    }

    /// Waits for the first spans.
    pub async fn first(&mut self) {
        let exports = self.exports.wait_for(|exports| !exports.is_empty());
        let exports = tokio::time::timeout(std::time::Duration::from_secs(30), exports).await;
        exports.unwrap().unwrap();
    }

    pub fn spans(&self) -> Vec<Span> {
        let exports = self.exports.borrow();
        let of_resources = exports.iter().flat_map(|request| &request.resource_spans);
        let of_scopes = of_resources.flat_map(|resource| &resource.scope_spans);
        of_scopes.flat_map(|scope| scope.spans.clone()).collect()
    }

    /// The `service.name` of each export.
    pub fn service_names(&self) -> Vec<String> {
        let exports = self.exports.borrow();
        let of_resources = exports.iter().flat_map(|request| &request.resource_spans);
        let resources = of_resources.filter_map(|spans| spans.resource.as_ref());
        resources.filter_map(|resource| attribute(&resource.attributes, "service.name")).collect()
    }

    /// Everything it received, as bytes.
    pub fn bytes(&self) -> Vec<u8> {
        self.exports.borrow().iter().flat_map(Message::encode_to_vec).collect()
    }
}

/// The configuration of a server that sends its spans to an address.
pub fn endpoint(address: SocketAddr) -> String {
    format!(
        r#"
        [telemetry]
        otlp_endpoint = "http://{address}"
"#
    )
}

/// The value of an attribute.
pub fn attribute(attributes: &[KeyValue], key: &str) -> Option<String> {
    let value = attributes.iter().find(|attribute| attribute.key == key)?.value.clone()?;
    match value.value? {
        Value::StringValue(text) => Some(text),
        Value::IntValue(number) => Some(number.to_string()),
        other => panic!("{key} is {other:?}"),
    }
}

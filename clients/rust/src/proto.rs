//! The protobuf messages and gRPC clients, generated from `proto/approvals/v1`.

pub use approval_api::proto::*;
pub use clients::*;

#[allow(missing_docs, clippy::all, clippy::missing_errors_doc, clippy::unwrap_used)]
mod clients {
    tonic::include_proto!("approvals.v1");
}

/// The messages and the client of Envoy's `Check`, which a proxy calls for each request.
#[allow(missing_docs, clippy::all, clippy::missing_errors_doc, clippy::unwrap_used)]
pub mod envoy {
    pub use approval_api::proto::envoy::*;

    tonic::include_proto!("envoy.service.auth.v3");
}

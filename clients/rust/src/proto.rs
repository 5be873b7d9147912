//! The protobuf messages and gRPC clients, generated from `proto/approvals/v1`.

pub use approval_api::proto::*;
pub use clients::*;

#[allow(missing_docs, clippy::all, clippy::missing_errors_doc, clippy::unwrap_used)]
mod clients {
    tonic::include_proto!("approvals.v1");
}

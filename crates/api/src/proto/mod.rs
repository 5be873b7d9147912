//! The protobuf messages, generated from `proto/approvals/v1`.

pub mod context;
mod duration;
mod namespaced;
mod object;
mod shortcuts;

pub use duration::checked_duration;
pub use messages::*;
pub use namespaced::{NAMESPACE_KEY, Namespaced};
pub use object::Struct;

/// The API's encoded `FileDescriptorSet`, for converting messages to and from JSON.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/approvals.bin"));

#[allow(missing_docs, clippy::all, clippy::unwrap_used)]
mod messages {
    include!(concat!(env!("OUT_DIR"), "/approvals.v1.rs"));
}

/// The part of Envoy's API that the server implements:
/// `proto/envoy/service/auth/v3/external_auth.proto`.
#[allow(missing_docs, clippy::all, clippy::unwrap_used)]
pub mod envoy {
    include!(concat!(env!("OUT_DIR"), "/envoy.service.auth.v3.rs"));
}

/// The experimental messages. Any minor release may change them.
#[cfg(feature = "v1alpha")]
#[allow(missing_docs, clippy::all, clippy::unwrap_used)]
pub mod v1alpha {
    include!(concat!(env!("OUT_DIR"), "/approvals.v1alpha.rs"));
}

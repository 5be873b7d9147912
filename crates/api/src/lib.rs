//! Definitions shared by the approval authority and its Rust clients: names, the request hash,
//! canonical JSON (RFC 8785), amounts of money, and the escaping of untrusted strings.
//!
//! | feature | adds |
//! |---|---|
//! | `proto` | the protobuf messages, without a gRPC client or server |
//! | `display` | the sentences about an approval that the page, the terminal and notifications share |
//!
//! Backends use the crate `approval-client`, which re-exports the relevant types.

pub mod digest;
#[cfg(feature = "display")]
pub mod display;
pub mod escape;
#[cfg(feature = "proto")]
pub mod ext_authz;
pub mod json;
pub mod money;
pub mod names;
#[cfg(feature = "proto")]
pub mod proto;
pub mod quorum;
#[cfg(feature = "shell")]
pub mod shell;

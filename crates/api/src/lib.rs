//! Definitions shared by the approval authority and its Rust clients: names, the request hash,
//! canonical JSON (RFC 8785), amounts of money, the escaping and shortening of untrusted strings,
//! and the decoding of text files.
//!
//! The feature `proto` adds the protobuf messages, without a gRPC client or server, and `v1alpha`
//! adds the experimental ones.
//!
//! Backends use the crate `approval-client`, which re-exports the relevant types.

#![warn(clippy::missing_errors_doc)]

#[cfg(feature = "proto")]
pub mod ask_again;
pub mod digest;
pub mod ellipsis;
pub mod escape;
#[cfg(feature = "proto")]
pub mod ext_authz;
pub mod json;
pub mod money;
pub mod names;
#[cfg(feature = "proto")]
pub mod next_step;
#[cfg(feature = "proto")]
pub mod proto;
#[cfg(feature = "proto")]
pub mod question;
pub mod selector;
pub mod text_file;

//! The client libraries: the conformance suite of all languages, and the Rust client in detail.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

mod balancers;
mod conformance;
mod rust;

#[allow(dead_code)] // its main()
#[path = "../../examples/workspace_server.rs"]
mod workspace_server;

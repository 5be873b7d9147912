//! The client libraries: the conformance suite of all languages, and the Rust client in detail.

pub mod conformance;
pub mod rust;

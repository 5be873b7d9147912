//! The client libraries: the conformance suite of all languages, and the Rust client in detail.

mod balancers;
mod conformance;
mod reviewer_example;
mod rust;

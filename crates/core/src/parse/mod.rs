//! Parsers for hand-written files, command-line values, gRPC messages and GraphQL requests.

pub mod document;
pub mod duration;
pub mod graphql;
pub mod grpc;

/// The error for a string that names no variant of an enum.
pub(crate) fn unknown_name(name: &str) -> String {
    format!("{name:?} is not a known value")
}

//! Parsers for hand-written files, command-line values, gRPC messages and GraphQL requests.

pub mod document;
pub mod duration;
pub(crate) mod graphql;
pub mod grpc;

/// The most bytes that a decoder may produce from an input, so that its work stays in proportion.
/// Beyond it, the input counts as unparsable.
pub(crate) fn output_budget(input_bytes: usize) -> usize {
    64 * 1024 + 16 * input_bytes
}

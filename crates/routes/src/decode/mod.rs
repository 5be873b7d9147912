//! Decoders for gRPC messages and GraphQL requests.

pub(crate) mod graphql;
pub mod grpc;

/// The most bytes that a decoder may produce from an input, so that its work stays in proportion.
/// Beyond it, the input counts as unparsable.
pub fn output_budget(input_bytes: usize) -> usize {
    64 * 1024 + 16 * input_bytes
}

//! Parsers for hand-written files, command-line values, gRPC messages and GraphQL requests.

pub mod document;
pub mod duration;
pub(crate) mod graphql;
pub mod grpc;

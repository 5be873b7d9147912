//! Gating a backend without changing it: the built-in proxy, Envoy, nginx, Caddy and MCP.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

mod envoy;
mod forward_auth;
mod gate_answers;
mod graphql;
mod grpc;
mod mcp;
mod observe;
mod reverse_proxy;

//! Gating a backend without changing it: the built-in proxy, Envoy, nginx, Caddy and MCP.

pub mod envoy;
pub mod forward_auth;
pub mod graphql;
pub mod grpc;
pub mod mcp;
pub mod observe;
pub mod reverse_proxy;

//! Gating a backend without changing it: the built-in proxy, Envoy, nginx, Caddy and MCP.

mod envoy;
mod forward_auth;
mod gate_answers;
mod graphql;
mod grpc;
mod http_backend;
mod mcp;
mod observe;
mod reverse_proxy;

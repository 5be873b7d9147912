//! The programs and servers that the service and its clients talk to.

pub mod backend;
pub mod browser;
pub mod collector;
pub mod envoy;
pub mod fake;
pub mod gitea;
pub mod http_backend;
pub mod issuer;
pub mod pooler;
pub mod provider;
pub mod receiver;
pub mod relay;
pub mod reverse_proxy;
pub mod slack;

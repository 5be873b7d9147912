//! What the server and the reverse proxy both need to serve connections: the accept loop, TLS, the
//! admin port, the log and metrics.
//!
//! The feature `server` adds traces, the HTTP client and the restart of background tasks.

pub mod admin;
pub mod certificate;
pub mod connections;
pub mod expiry;
#[cfg(feature = "server")]
pub mod http_client;
pub mod http_server;
pub mod listener;
pub mod logs;
pub mod pem;
pub mod process;
pub mod restart;
pub mod telemetry;
pub mod tls;
pub mod tls_reload;
pub mod token;

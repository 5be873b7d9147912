//! The transport layer: every call passes through it before any service sees it.
//!
//! Each limit stops an attack, which a test simulates. The tests are in `tests/security/abuse/`.
//!
//! | limit | attack | test |
//! |---|---|---|
//! | `limits.connections`; idle connections are evicted ([`connections`]) | connections that do nothing | `connections` |
//! | 10 s for TLS and the first bytes of HTTP/2 ([`listener`]) | connections that send nothing | `connections`, `tests/security/credentials/tls/handshakes.rs` |
//! | a response to a ping (`grpc_server`) | clients whose machine has failed | `connections` |
//! | 1,024 cancelled calls, 256 calls with protocol errors (`grpc_server`) | calls that end before they begin (CVE-2023-44487) | `frames` |
//! | 16 KiB of headers, 1,024 streams, 64 KiB on a stream (`grpc_server`) | endless headers and requests | `frames` |
//! | 1,000 calls that have not begun (`grpc_server`), and their memory (`memory`) | calls faster than the server can refuse them | `memory` |
//! | a health watcher for each connection, and 128 reflection calls (`unauthenticated`) | floods of anonymous calls | `unauthenticated` |
//! | `limits.calls`, `limits.calls_per_principal` ([`limits`]) | one principal that makes all the calls | `calls` |
//! | turns for each principal (`admission`) | one principal whose calls delay all others | `tests/security/admission/mod.rs` |
//! | half of those calls may wait (`wait_quota`) | one tenant whose waiting calls take all slots | `tests/api/permissions/stuck_tenant.rs` |
//! | `limits.streams`, `limits.streams_per_principal`, and their connections ([`limits`]) | subscribers that leave no room for decisions | `streams` |
//! | `POST`, exact media types and no `Origin` (`connect`) | web pages that use their visitor's certificate | `tests/api/plain_http/mod.rs` |
//! | 512 KiB, also decompressed, and 10 s for a request (`bodies`, `connect`) | requests that never end | `calls` |
//! | a tenth of the process's memory, at most 1 GiB (`memory`) | large requests and lists that nobody reads | `memory` |
//! | 60 s to read a response (`write_timeout`) | clients that stop reading | `answers` |
//! | a deadline for each call (`deadline`) | work for disconnected clients | `calls` |
//!
//! A load balancer puts all its clients on one connection, so a limit refuses or resets a call
//! wherever it can, and leaves the connection open. The tests in `shared_connection` show that.
//!
//! [`connections`]: approval_runtime::connections
//! [`listener`]: approval_runtime::listener

mod abandoned_request;
mod admission;
pub mod auth_layer;
pub mod bodies;
pub mod call_slot;
pub(crate) mod connect;
pub mod deadline;
pub(crate) mod grpc_server;
pub(crate) mod health;
pub mod http_checks;
pub mod limits;
mod memory;
pub(crate) mod metrics;
pub mod page_limits;
pub(crate) mod reflection;
pub mod timeout_header;
pub(crate) mod unauthenticated;
mod wait_quota;
mod write_timeout;

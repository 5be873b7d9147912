//! What the integration tests share. Most of them start with [`fixture::Fixture`].
//!
//! They test through the wire: a real PostgreSQL, real servers, real clients. Each test has its own
//! database, on a cluster that the run starts, and that is gone when the run is, however it ends.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

pub mod announcements;
pub mod certificates;
pub mod database;
pub mod documents;
pub mod edit;
pub mod evidence;
pub mod export;
pub mod fixture;
pub mod gate;
pub mod harness;
pub mod held_lock;
pub mod history;
pub mod hook;
pub mod metrics;
pub mod notify;
pub mod oidc_inbox;
pub mod page_reader;
mod peers;
pub mod poll;
pub mod port;
pub mod processes;
pub mod program;
pub mod raw_http;
pub mod refusals;
pub mod replication;
pub mod requests;
pub mod result_cases;
pub mod rng;
pub mod samples;
pub mod server;
pub mod service;
mod shared_cluster;
pub mod shared_process;
pub mod site;
pub mod snapshot;
pub mod stream_check;
pub mod tool;
pub mod tree;
pub mod waiting;
pub mod watch;

pub use peers::{
    backend, browser, collector, envoy, fake, gitea, http_backend, issuer, pooler, provider,
    receiver, relay, reverse_proxy, slack,
};

//! Tests through the wire: a real PostgreSQL, real servers, real clients. Each test has a database
//! of its own on a cluster that the run starts, and that is gone when the run is, however it ends.
//!
//! Tests that need other software or much processor time are `#[ignore]`d, with the reason.
//! `make test-all` runs them.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

mod abuse;
mod cli;
mod clients;
mod compatibility;
mod credentials;
mod documents;
mod envoy;
mod evidence;
mod forward_auth;
mod gate;
mod graphql;
mod grpc;
mod guarantees;
mod harness;
mod inbox;
mod mcp;
mod notify;
mod observe;
mod performance;
mod permissions;
mod plain_http;
mod platform;
mod policy;
mod production;
mod reverse_proxy;
mod small_team;
mod support;
mod telemetry;

// Short paths for what tests of many directories use.
use guarantees::nothing_is_lost::watch;
use production::processes;
use support::{
    certificates, database, gitea, issuer, poll, port, program, proxy, relay, rng, server, service,
    snapshot, tool,
};

#[allow(dead_code)] // its main()
#[path = "../../examples/workspace_server.rs"]
mod workspace_server;

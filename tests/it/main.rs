//! Tests through the wire: a real PostgreSQL, real servers, real clients. Each test has a database
//! of its own on a cluster that the run starts, and that is gone when the run is, however it ends.
//!
//! Tests that need other software or much processor time are `#[ignore]`d, with the reason.
//! `make test-all` runs most of them, and CONTRIBUTING.md lists the suites that run the others.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

mod api;
mod cli;
mod clients;
mod company;
mod guarantees;
mod inbox;
mod operations;
mod platform;
mod proxy;
mod support;

// Short paths for the shared helpers.
use support::{
    announcements, certificates, database, documents, edit, evidence, export, fixture, gate,
    harness, held_lock, history, hook, metrics, notify,
    peers::{
        backend, browser, collector, envoy, fake, gitea, issuer, pooler, provider, receiver, relay,
        reverse_proxy, slack,
    },
    poll, port, processes, program, raw_http, refusals, replication, requests, result_cases, rng,
    samples, server, service, site, snapshot, stream_check, tool, tree, watch,
};

#[allow(dead_code)] // its main()
#[path = "../../examples/workspace_server.rs"]
mod workspace_server;

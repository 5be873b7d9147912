//! An authority for human approvals: each approval permits one destructive operation, once.
//!
//! This crate is the service. Its API is not for external use: it exists for the binary, its tests
//! and its benchmarks. The rules are in [`approval_core`], the names and messages in
//! [`approval_api`], and the commands for people in [`approval_cli`]. Backends use the crate
//! `approval-client`.
//!
//! | module | content |
//! |---|---|
//! | [`commands`] | the operator's commands |
//! | [`server`] | starts everything below, and shuts it down in order |
//! | [`proxy`] | the checks that a proxy asks for |
//! | [`inbox`] | the page on which people decide |
//! | [`notify`] | notifications and webhooks |
//! | [`rpc`] | the handlers of the gRPC API |
//! | [`transport`] | connections, authentication and limits. Knows nothing of approvals |
//! | [`proto`] | the generated services, conversions and statuses |
//! | [`background`] | periodic jobs: expiry, escalation, retention, stops, checkpoints |
//! | [`executor`] | the only way to change an approval: batches of commands, each in one transaction |
//! | [`feed`] | new events, from the database to subscribers and to waiting calls |
//! | [`store`] | all SQL |
//! | [`config`] | the configuration file |
//! | [`auth`] | tokens, certificates and JWTs: who is calling, and what they may do |
//! | [`telemetry`] | metrics, traces and outages |
//! | [`call_state`] | whether a call that times out has a commit in progress |
//! | [`restart`], [`pem`] | restarts background tasks that panic; reads certificates |
//!
//! A module depends only on those below it in this table. `scripts/check-architecture` checks this.
//!
//! Rules that the modules share:
//!
//! - An approval changes only together with an event. One transaction writes both, and holds the
//!   lock of the namespace's log. So revisions have no gaps and follow the order of commits.
//! - The service says that something is approved, decided or consumed only after PostgreSQL has
//!   confirmed the COMMIT without a warning. If the confirmation is lost, the executor looks for
//!   the events. If it cannot, the caller gets `OUTCOME_UNKNOWN`.
//! - Servers on one database do not talk to each other. A unique index on open approvals, row locks
//!   and the log's lock keep them consistent.

pub mod auth;
pub mod background;
pub mod call_state;
pub mod commands;
pub mod config;
pub mod executor;
pub mod feed;
pub mod inbox;
pub mod notify;
pub mod pem;
pub mod proto;
pub mod proxy;
pub mod restart;
pub mod rpc;
pub mod server;
pub mod store;
pub mod telemetry;
pub mod transport;

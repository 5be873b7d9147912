//! An authority for human approvals: each approval permits one destructive operation, once.
//!
//! This crate is the service. Its API is not for external use: it exists for the binary, its tests
//! and its benchmarks. It builds on [`approval_engine`], [`approval_store`] and
//! [`approval_runtime`]. The rules are in [`approval_core`] and [`approval_policy`], and the names
//! and messages in [`approval_api`]. Backends use the crate `approval-client`.
//!
//! | module | content |
//! |---|---|
//! | [`commands`] | the operator's commands |
//! | [`server`] | starts everything below, and shuts it down in order |
//! | [`ext_authz`] | the checks that a proxy asks for |
//! | [`inbox`] | the page on which people decide |
//! | [`notify`] | notifications and webhooks |
//! | [`rpc`] | the handlers of the gRPC API |
//! | [`transport`] | authentication and limits. Knows nothing of approvals |
//! | [`proto`] | the generated services, conversions and statuses |
//! | [`config`] | the configuration file |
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

pub mod commands;
pub mod config;
pub mod ext_authz;
#[cfg(test)]
mod fuzz_tests;
pub mod inbox;
pub mod notify;
pub mod proto;
pub mod rpc;
pub mod server;
pub mod transport;
pub mod urls;
pub mod wiring;

//! An authority for human approvals: each approval permits one destructive operation, once.
//!
//! Backends use the crate [`approval_client`]. The commands for people are in [`approval_cli`].
//! This library has no API for others: it exists for the program, its tests and its benchmarks.
//!
//! | module | content |
//! |---|---|
//! | [`approval`] | the rules: what a command or the time does to an approval. Pure functions, without I/O and clock |
//! | [`policy`] | actions, people and roles, and the policy file. Pure |
//! | [`parse`] | TOML, JSON, durations and certificates as people write them. Pure |
//! | [`evidence`] | proofs that nobody has changed an event: leaves, trees, signed heads, receipts. Pure |
//! | [`store`] | all SQL |
//! | [`executor`] | the only way to change an approval: batches of commands, each in one transaction |
//! | [`feed`] | new events, from the database to subscribers and to calls that wait |
//! | [`auth`] | tokens, certificates and JWTs: who calls, and what they may do |
//! | [`keeper`] | periodic work: escalation, expiry, retention, stops |
//! | [`config`] | the configuration file |
//! | [`contract`] | the generated services, conversions and statuses |
//! | [`edge`] | connections, credentials and limits. Knows no approval |
//! | [`calls`] | the calls of the contract, each in the file of its name |
//! | [`proxy`] | requests that a proxy asks about |
//! | [`inbox`] | the page on which people decide |
//! | [`notify`] | messages to people and programs |
//! | [`server`] | starts all of these, and ends them in order |
//! | [`telemetry`] | metrics, traces and outages |
//! | [`restart`] | restarts background work that panics |
//! | [`commands`] | the operator's commands. Those for people are in `clients/cli` |
//!
//! Dependencies point one way: `commands -> server -> proxy, inbox, notify -> calls -> edge ->
//! contract -> config -> keeper -> auth -> executor, feed -> store -> telemetry -> evidence ->
//! approval, policy -> parse`. `scripts/check-architecture` checks this.
//!
//! Rules that the modules share:
//!
//! - An approval changes only together with an event. One transaction writes both, and holds the
//!   lock of the namespace's log. So revisions have no gaps and follow the order of commits.
//! - The service says that something is approved, decided or consumed only after PostgreSQL has
//!   confirmed the COMMIT without a warning. If the confirmation is lost, the executor looks for
//!   the events. If it cannot, the caller gets `UNAVAILABLE`.
//! - Servers on one database do not talk to each other. A unique index on open approvals, row locks
//!   and the log's lock keep them consistent.

pub mod auth;
pub mod background;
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

//! The gRPC service, as a library. `main` is in `server/src/main.rs`.
//!
//! This is an authority for human approvals: each approval permits one destructive operation, once.
//! The crate builds on [`approval_engine`], [`approval_store`] and [`approval_runtime`]. The rules
//! are in [`approval_core`] and [`approval_policy`], and the names and messages in
//! [`approval_api`]. Together they are the gate.
//!
//! The inbox, notifications and the checks for proxies are crates in `extensions/`. They use this
//! crate's public API, which exists only for them, the program and the tests. Backends use the
//! crate `approval-client`.
//!
//! | module | content |
//! |---|---|
//! | [`server`] | starts everything below, and shuts it down in order |
//! | [`rpc`] | the handlers of the gRPC API, and [`ApprovalService`](rpc::ApprovalService) |
//! | [`transport`] | authentication and limits. Knows nothing of approvals |
//! | [`proto`] | the generated services, conversions and statuses |
//! | [`urls`] | the inbox's address, and the checks of configured URLs |
//! | [`extension`] | the types of the engine and the store that extensions can import |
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

pub mod extension;
pub mod proto;
pub mod rpc;
pub mod server;
pub mod transport;
pub mod urls;

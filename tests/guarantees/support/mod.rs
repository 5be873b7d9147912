//! Helpers that the tests of several guarantees share.

mod frozen_clock;
mod two_servers;

use approval_service::proto::envoy::{self, AttributeContext, CheckRequest, HttpRequest};

pub use self::{frozen_clock::FrozenClock, two_servers::TwoServers};

pub const COUNT_APPROVALS: &str = "SELECT count(*) FROM approval_authority.approvals";
pub const COUNT_EVENTS: &str = "SELECT count(*) FROM approval_authority.events";

/// Counts the batches that have appended events.
pub const COUNT_BATCHES: &str = "SELECT count(DISTINCT batch_id) FROM approval_authority.events";

/// Counts the database's transactions so far. Sessions report theirs with a delay.
pub const COUNT_TRANSACTIONS: &str =
    "SELECT xact_commit + xact_rollback FROM pg_stat_database WHERE datname = current_database()";

/// The check that Envoy sends for an HTTP request to the backend `api`.
pub fn envoy_check(method: &str, path: &str) -> CheckRequest {
    let http =
        HttpRequest { method: method.to_owned(), path: path.to_owned(), ..Default::default() };
    let attributes = AttributeContext {
        request: Some(envoy::Request { http: Some(http) }),
        context_extensions: [("backend".into(), "api".into())].into(),
        ..Default::default()
    };
    CheckRequest { attributes: Some(attributes) }
}

//! Helpers that the tests of several guarantees share.

mod frozen_clock;
mod two_servers;

use approval_client::proto::{RequireApprovalRequest, RequireApprovalResponse};
use approval_service::proto::envoy::{self, AttributeContext, CheckRequest, HttpRequest};
use tokio::task::JoinHandle;
use tonic::Status;

pub use self::{frozen_clock::FrozenClock, two_servers::TwoServers};
use crate::{
    harness::Caller,
    poll::eventually,
    requests::{with_reason, with_wait},
};

pub const COUNT_APPROVALS: &str = "SELECT count(*) FROM approval_authority.approvals";
pub const COUNT_EVENTS: &str = "SELECT count(*) FROM approval_authority.events";

/// Counts the batches that have appended events.
pub const COUNT_BATCHES: &str = "SELECT count(DISTINCT batch_id) FROM approval_authority.events";

/// Counts the database's transactions so far. Sessions report theirs with a delay.
pub const COUNT_TRANSACTIONS: &str =
    "SELECT xact_commit + xact_rollback FROM pg_stat_database WHERE datname = current_database()";

/// Starts a call that waits up to a minute for a decision, and returns once it has joined the
/// pending request. Otherwise the test's next step could overtake the call.
pub async fn join_and_wait(
    requester: &Caller,
    request_id: &str,
    call: RequireApprovalRequest,
) -> JoinHandle<Result<RequireApprovalResponse, Status>> {
    // The request records the new reason, which shows that the call has arrived.
    let waiting = requester.ask_in_background(with_reason("still needed", with_wait(60, call)));
    eventually("the call has joined its request", async || {
        !requester.get(request_id).await.unwrap().additional_reasons.is_empty()
    })
    .await;
    waiting
}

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

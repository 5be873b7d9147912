//! Calls that wait for a decision.

use approval_client::proto::{RequireApprovalRequest, RequireApprovalResponse};
use tokio::task::JoinHandle;
use tonic::Status;

use crate::{
    harness::Caller,
    poll::eventually,
    requests::{with_reason, with_wait},
};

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

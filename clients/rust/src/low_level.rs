//! Calls that only `approvalctl` needs. Any release may change them.

use std::time::Duration;

use tonic::{Status, transport::Channel};

use crate::{
    Error, Gate, ValidOperation, builder,
    proto::{
        Namespaced, RequireApprovalRequest, RequireApprovalResponse,
        approval_service_client::ApprovalServiceClient,
    },
};

#[doc(hidden)]
impl Gate {
    /// Calls `RequireApproval`, and returns the response unchecked. Pass it to
    /// [`crate::answer::validate`].
    ///
    /// Generate `idempotency_key` yourself, once per attempt. A repeated key replays the approval,
    /// so it must never come from the gated party, as the id of a tool call does.
    ///
    /// # Errors
    ///
    /// As for [`Gate::call`].
    pub async fn require_with_key(
        &self,
        operation: &ValidOperation,
        idempotency_key: &str,
    ) -> Result<RequireApprovalResponse, Error> {
        self.send_require(operation, idempotency_key, self.servers.wait, || false).await
    }

    /// Like [`Gate::require_with_key`] after a pending response. It binds `operation` to
    /// `approval_id`, consumes only that approval, and never creates a new request.
    ///
    /// The call may wait up to `wait`, at most a minute, in addition to the gate's deadline.
    ///
    /// # Errors
    ///
    /// As for [`Gate::call`].
    pub async fn require_approval_with_key(
        &self,
        operation: &mut ValidOperation,
        approval_id: &str,
        idempotency_key: &str,
        wait: Duration,
    ) -> Result<RequireApprovalResponse, Error> {
        approval_id.clone_into(&mut operation.message.approval_id);
        let message = |wait: Duration| RequireApprovalRequest {
            idempotency_key: idempotency_key.to_owned(),
            wait: wait.try_into().ok(),
            ..operation.message.clone()
        };
        self.call_service(wait, message, |channel, request| async move {
            ApprovalServiceClient::<Channel>::new(channel).require_approval(request).await
        })
        .await
    }

    /// Like [`Gate::call`] for a call that can wait, such as `CheckToolCall`.
    ///
    /// The call may wait up to `wait`, at most a minute, in addition to the gate's deadline.
    /// `request` builds the message for each attempt from the part of `wait` that is left.
    ///
    /// # Errors
    ///
    /// If the authority refuses the call, or no server responds before the deadline. In the second
    /// case, the call may have taken effect.
    pub async fn call_service<Request: Namespaced, Response, Responding>(
        &self,
        wait: Duration,
        request: impl Fn(Duration) -> Request,
        call: impl Fn(Channel, tonic::Request<Request>) -> Responding,
    ) -> Result<Response, Error>
    where
        Responding: Future<Output = Result<tonic::Response<Response>, Status>>,
    {
        let wait = wait.min(builder::MAX_WAIT);
        self.servers.call(wait, self.servers.deadline + wait, request, call).await
    }

    /// Like [`Gate::call_service`] for a caller that makes thousands of calls a second: without
    /// retries, and with its own deadline of at most an hour.
    ///
    /// It reads the token file once a second, and after the authority has refused the token. If the
    /// file then has a new token, it calls `request` again and retries the call.
    ///
    /// # Errors
    ///
    /// If the authority refuses the call, or no server responds before the deadline. In the second
    /// case, the call may have taken effect.
    pub async fn call_service_once<Request: Namespaced, Response, Responding>(
        &self,
        deadline: Duration,
        request: impl Fn() -> Request,
        call: impl Fn(Channel, tonic::Request<Request>) -> Responding,
    ) -> Result<Response, Error>
    where
        Responding: Future<Output = Result<tonic::Response<Response>, Status>>,
    {
        self.servers.call_once(deadline.min(builder::MAX_DEADLINE), request, call).await
    }
}

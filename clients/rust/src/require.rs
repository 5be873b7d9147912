//! Asking for permission, and the permit that results.

use std::{pin::Pin, time::Duration};

use tokio::time::{Instant, sleep_until};
use tonic::{Code, Status};
use uuid::Uuid;

use crate::{
    ApprovalError, Error, Gate, Operation, Pending, ValidOperation,
    answer::{self, Answer},
    proto::{
        self, Approval, PrepareApprovalRequest, PrepareApprovalResponse, ReportResultRequest,
        RequireApprovalRequest, RequireApprovalResponse,
        approval_service_client::ApprovalServiceClient,
    },
    rpc,
};

/// A busy server ignores `wait`. A pending call still takes this long, so that a loop cannot spin.
const MIN_WAIT: Duration = Duration::from_secs(1);

/// A call of [`Gate::require`]. Set its options, and then await it.
#[derive(Debug)]
#[must_use = "nothing is requested until you await this"]
pub struct Require {
    gate: Gate,
    operation: Operation,
    approval_id: Option<String>,
    idempotency_key: Option<String>,
}

/// Permission to execute one operation, once.
#[derive(Debug)]
#[must_use = "execute the operation, and report its result"]
pub struct Permit {
    gate: Gate,
    operation: Operation,
    approval: Option<Box<Approval>>,
    replayed: bool,
}

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationResult {
    /// The operation was executed and took effect.
    Succeeded,
    /// The operation is known to have failed, but may have had effects. The approval stays used.
    Failed,
    /// The operation may or may not have taken effect, for example after a timeout.
    Unknown,
}

impl Gate {
    /// Asks for permission to execute an operation now, and uses its approval. [`Require`] has the
    /// options.
    ///
    /// Each call is a new attempt with its own idempotency key. If a response is lost, it retries
    /// with the same key. It returns within the gate's deadline. If you drop the future, the
    /// approval may be consumed even though nothing was executed.
    ///
    /// # Errors
    ///
    /// After any [`ApprovalError`], the operation must not be executed.
    pub fn require(&self, operation: Operation) -> Require {
        Require { gate: self.clone(), operation, approval_id: None, idempotency_key: None }
    }

    /// Requests approval for an operation that you want to execute later.
    ///
    /// This alone never permits the operation: call [`Gate::require`] with the approval's id first.
    /// The response has no approval if none is needed.
    ///
    /// # Errors
    ///
    /// If the operation is invalid, the authority refuses it, or no server responds before the
    /// deadline.
    pub async fn prepare_approval(
        &self,
        operation: &Operation,
    ) -> Result<PrepareApprovalResponse, Error> {
        let validated = operation.validate()?;
        if let Some(fake) = &self.fake {
            self.servers.check_open()?;
            return fake.lock().prepare(&validated).map_err(Error::Refused);
        }

        let message = validated.message.clone();
        let request = PrepareApprovalRequest {
            namespace: message.namespace,
            workspace_id: message.workspace_id,
            action: message.action,
            reason: message.reason,
            context: message.context,
            on_behalf_of: message.on_behalf_of,
        };
        let response = self.call(request, rpc!(ApprovalServiceClient::prepare_approval));
        let response = response.await.map_err(invalid)?;

        match &response.approval {
            Some(approval) if !answer::matches_operation(approval, &validated) => {
                Err(Error::InvalidResponse("its approval is for another operation".to_owned()))
            }
            _ => Ok(response),
        }
    }

    /// Calls `RequireApproval`, but makes no further attempt once `is_abandoned` is true.
    pub(crate) async fn send_require(
        &self,
        operation: &ValidOperation,
        idempotency_key: &str,
        wait: Duration,
        is_abandoned: impl Fn() -> bool,
    ) -> Result<RequireApprovalResponse, Error> {
        if let Some(fake) = &self.fake {
            self.servers.check_open()?;
            return fake.lock().require(operation, idempotency_key).map_err(Error::Refused);
        }

        let message = |wait: Duration| RequireApprovalRequest {
            idempotency_key: idempotency_key.to_owned(),
            // At most a minute, so the conversion cannot fail.
            wait: (!wait.is_zero()).then(|| wait.try_into().unwrap_or_default()),
            ..operation.message.clone()
        };
        let servers = &self.servers;
        let response = servers.call(wait, servers.deadline, message, |channel, request| {
            let is_abandoned = is_abandoned();
            async move {
                if is_abandoned {
                    return Err(Status::aborted("nobody is waiting for the response"));
                }
                ApprovalServiceClient::new(channel).require_approval(request).await
            }
        });
        response.await
    }
}

impl Require {
    /// Consumes only this approval, and never creates a new request. Use it after a pause. If the
    /// approval is closed, [`Error::state`] returns its state. An empty id is invalid.
    pub fn approval_id(mut self, id: impl Into<String>) -> Self {
        self.approval_id = Some(id.into());
        self
    }

    /// Uses your own key, of 1 to 128 bytes, so that a worker that crashed can get its permit
    /// again. That works until the result is reported, for at most 10 minutes. A key is invalid
    /// without [`Self::approval_id`].
    ///
    /// **Two calls with one key are both permitted**, so hold a lock while you call and execute,
    /// and check [`Permit::replayed`]. Generate the key randomly, and never take it from an agent.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.idempotency_key = Some(key.into());
        self
    }

    /// Makes the call, which waits up to `wait` for a decision. It makes no further attempt once
    /// `is_abandoned` is true.
    pub(crate) async fn send(
        self,
        wait: Duration,
        is_abandoned: impl Fn() -> bool,
    ) -> Result<Permit, ApprovalError> {
        self.check_options()?;
        let Self { gate, operation, approval_id, idempotency_key } = self;
        let mut validated = operation.validate()?;
        validated.message.approval_id = approval_id.unwrap_or_default();
        let key = idempotency_key.unwrap_or_else(|| Uuid::new_v4().to_string());
        let pause_end = Instant::now() + wait.min(MIN_WAIT);
        let response =
            gate.send_require(&validated, &key, wait, is_abandoned).await.map_err(invalid)?;
        let replayed = response.replayed;
        let url = response.url.clone();
        let blocked_reason = response.blocked_reason.clone();
        match answer::validate(&validated, response)? {
            Answer::Permitted(approval) => Ok(Permit { gate, operation, approval, replayed }),
            Answer::Pending(approval) => {
                if Instant::now() < pause_end {
                    sleep_until(pause_end).await;
                }
                Err(ApprovalError::Pending(Pending { approval, url, blocked_reason }))
            }
            Answer::Denied(denied) => Err(ApprovalError::Denied(denied)),
        }
    }

    fn check_options(&self) -> Result<(), Error> {
        let problem = match (self.approval_id.as_deref(), self.idempotency_key.as_deref()) {
            (Some(""), _) => "approval_id is empty",
            (_, Some("")) => "idempotency_key is empty",
            (None, Some(_)) => "idempotency_key needs an approval_id",
            (Some(_), _) | (None, None) => return Ok(()),
        };
        Err(Error::InvalidOperation(problem.to_owned()))
    }
}

impl IntoFuture for Require {
    type Output = Result<Permit, ApprovalError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<Permit, ApprovalError>> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let wait = self.gate.servers.wait;
        Box::pin(self.send(wait, || false))
    }
}

/// The authority checks more rules than this crate, such as the fields that the policy requires.
fn invalid(error: Error) -> Error {
    match error {
        Error::Refused(status) if status.code() == Code::InvalidArgument => {
            Error::InvalidOperation(status.message().to_owned())
        }
        error => error,
    }
}

impl Permit {
    /// The operation to execute.
    pub fn operation(&self) -> &Operation {
        &self.operation
    }

    /// The approval that was used. `None` if the policy requires none.
    pub fn approval(&self) -> Option<&Approval> {
        self.approval.as_deref()
    }

    /// Whether the authority had already permitted this idempotency key. With your own key, the
    /// operation may then have run before. Otherwise a response was merely lost.
    pub fn replayed(&self) -> bool {
        self.replayed
    }

    /// Reports the operation's result. The operation has been executed, so an error here only needs
    /// to be logged.
    ///
    /// # Errors
    ///
    /// If the authority refuses the report, or no server responds before the deadline. The approval
    /// stays consumed.
    pub async fn report(self, result: OperationResult) -> Result<(), Error> {
        self.report_with_detail(result, String::new()).await
    }

    pub(crate) async fn report_with_detail(
        self,
        result: OperationResult,
        detail: String,
    ) -> Result<(), Error> {
        let Some(approval) = self.approval else { return Ok(()) };
        let result = match result {
            OperationResult::Succeeded => proto::OperationResult::Succeeded,
            OperationResult::Failed => proto::OperationResult::Failed,
            OperationResult::Unknown => proto::OperationResult::Unknown,
        };
        let request = ReportResultRequest {
            namespace: approval.namespace,
            approval_id: approval.id,
            result: result.into(),
            detail,
        };
        self.gate.report_result(request).await.map(drop)
    }
}

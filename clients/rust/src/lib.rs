//! The client for backends. It permits an operation only if the authority says so.
//!
//! ```no_run
//! use approval_client::{Gate, Held, Operation, OperationResult, RequireOutcome, User};
//!
//! # async fn delete(_: &str) -> Result<(), ()> { Ok(()) }
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // Connect once, at startup. The authority need not be running yet.
//! let gate = Gate::connect("https://approvals.example.com:50051", "/run/secrets/token").await?;
//!
//! let operation = Operation::new("w1", "delete_workspace", User::named("sam@example.com"))
//!     .context(serde_json::json!({"with_backups": true}))
//!     .reason("nobody has used it since May");
//! match gate.require(operation).await {
//!     RequireOutcome::Permitted(permit) => {
//!         let result = match delete("w1").await {
//!             Ok(_) => OperationResult::Succeeded,
//!             Err(_) => OperationResult::Unknown,
//!         };
//!         permit.report(result).await?;
//!     }
//!     RequireOutcome::Held(Held::Pending(approval)) => println!("{} is pending", approval.id),
//!     RequireOutcome::Held(held) => println!("held: {held}"),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A [`RequireOutcome`] yields a [`Permit`] only in a `match`, and every error is
//! [`RequireOutcome::Held`]. This does not compile:
//!
//! ```compile_fail
//! # async fn example(gate: approval_client::Gate) {
//! # use approval_client::{Operation, RequireOutcome, User};
//! let operation = Operation::new("w1", "delete_workspace", User::nobody());
//! let RequireOutcome::Permitted(permit) = gate.require(operation).await;
//! # }
//! ```
//!
//! [`layer`] gates the routes of an HTTP server. [`subscribe`] follows the events of approvals.

#![warn(missing_docs)]

use std::{fmt, sync::Arc, time::Duration};

pub use approval_api::{digest, escape, json, names};
use tonic::{Code, Status, transport::Channel};
use uuid::Uuid;

use self::{answer::Answer, servers::Servers, testing::FakeAuthority};
pub use self::{
    builder::{Builder, is_loopback},
    error::{Error, reason},
    operation::{Operation, User, ValidOperation},
    secret::secret_digest,
    servers::is_temporary,
    token::{Token, TokenError},
};
pub use crate::proto::Approval;
use crate::proto::{
    Decision, Namespaced, PrepareApprovalRequest, PrepareApprovalResponse, ReportResultRequest,
    RequireApprovalRequest, RequireApprovalResponse,
    approval_service_client::ApprovalServiceClient,
    workspace_service_client::WorkspaceServiceClient,
};

pub mod answer;
mod builder;
mod error;
pub mod layer;
mod operation;
pub mod proto;
mod secret;
mod servers;
pub mod subscribe;
pub mod testing;
mod token;

/// A connection to the authority. Cheap to clone; clones share their connections.
#[derive(Clone, Debug)]
pub struct Gate {
    servers: Arc<Servers>,
    /// Only [`testing::FakeGate`] sets this.
    fake: Option<Arc<FakeAuthority>>,
}

/// The authority's answer about an operation. Execute the operation only if it is `Permitted`.
#[derive(Debug)]
#[must_use = "an operation may be executed only when it is permitted"]
pub enum RequireOutcome {
    /// Execute the operation now, once.
    Permitted(Permit),
    /// Do not execute the operation.
    Held(Held),
}

/// Why an operation must not be executed.
#[derive(Debug)]
#[must_use = "tell the requester why the operation is held"]
pub enum Held {
    /// The approval is pending. Retry the same operation later.
    Pending(Box<Approval>),
    /// An approver denied the request.
    Denied(Denied),
    /// The call failed. The variant tells a refusal, such as a stop, from an outage.
    Error(Error),
}

/// The denial of a request.
#[derive(Debug)]
pub struct Denied {
    /// The denied approval. Another user may have requested it.
    pub approval: Box<Approval>,
    /// How long the same request stays denied.
    pub retry_after: Duration,
}

/// An error in the gate's configuration.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

/// Permission to execute one operation, once.
#[derive(Debug)]
#[must_use = "execute the operation, and report its result"]
pub struct Permit {
    gate: Gate,
    operation: Operation,
    approval: Option<Box<Approval>>,
}

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationResult {
    /// The operation was executed and took effect.
    Succeeded,
    /// The operation is known to have failed. The approval stays consumed.
    Failed,
    /// The operation may or may not have taken effect, for example after a timeout.
    Unknown,
}

impl Gate {
    /// Short for `Gate::builder(endpoint).token_file(file).connect()`.
    ///
    /// # Errors
    ///
    /// If the address is invalid, or the token file is unreadable or holds no token.
    pub async fn connect(
        endpoint: impl Into<String>,
        token_file: impl Into<std::path::PathBuf>,
    ) -> Result<Self, ConfigError> {
        Self::builder(endpoint).token_file(token_file).connect().await
    }

    /// Configures a gate for the authority at a URL such as `https://approvals.example.com:50051`.
    pub fn builder(endpoint: impl Into<String>) -> Builder {
        Builder::new(endpoint.into())
    }

    /// A gate that calls with another token, such as that of a signed-in user. It shares this
    /// gate's connections, so make one for each call.
    #[must_use]
    pub fn with_token(&self, token: Token) -> Self {
        Self { servers: Arc::new(self.servers.with_token(token)), ..self.clone() }
    }

    /// Asks for permission to execute an operation now, and uses its approval.
    ///
    /// Each call is a new attempt with its own idempotency key. If a response is lost, it retries
    /// with the same key. It returns within the gate's deadline. If you drop the future, the
    /// approval may be consumed even though nothing was executed.
    pub async fn require(&self, operation: Operation) -> RequireOutcome {
        self.require_approval(operation, "").await
    }

    /// Requests approval for an operation that you want to execute later.
    ///
    /// This alone never permits the operation: call [`Gate::require_approval`] with the approval's
    /// id first. The response has no approval if none is needed.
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
            return fake.prepare(&validated);
        }
        let RequireApprovalRequest {
            namespace,
            workspace_id,
            action,
            reason,
            context,
            on_behalf_of,
            ..
        } = validated.message.clone();
        let request = PrepareApprovalRequest {
            namespace,
            workspace_id,
            action,
            reason,
            context,
            on_behalf_of,
        };
        let answer = self.call(request, |mut approvals, request| async move {
            approvals.prepare_approval(request).await
        });
        let answer = answer.await.map_err(invalid)?;
        match &answer.approval {
            Some(approval) if !answer::matches_operation(approval, &validated) => {
                Err(Error::InvalidResponse("its approval is for another operation".to_owned()))
            }
            _ => Ok(answer),
        }
    }

    /// Like [`Gate::require`], for use after a pause. It consumes only the approval that you waited
    /// for, and never creates a new request. If the approval is closed, [`Error::state`] returns
    /// its state.
    pub async fn require_approval(
        &self,
        operation: Operation,
        approval_id: &str,
    ) -> RequireOutcome {
        self.require_unless(operation, approval_id, || false).await
    }

    /// Like [`Gate::require_approval`], but makes no further attempt once `is_abandoned` is true.
    async fn require_unless(
        &self,
        operation: Operation,
        approval_id: &str,
        is_abandoned: impl Fn() -> bool,
    ) -> RequireOutcome {
        match self.answer(&operation, approval_id, is_abandoned).await {
            Ok(Answer::Permitted(approval)) => {
                RequireOutcome::Permitted(Permit { gate: self.clone(), operation, approval })
            }
            Ok(Answer::Pending(approval)) => RequireOutcome::Held(Held::Pending(approval)),
            Ok(Answer::Denied(denied)) => RequireOutcome::Held(Held::Denied(denied)),
            Err(error) => RequireOutcome::Held(Held::Error(error)),
        }
    }

    async fn answer(
        &self,
        operation: &Operation,
        approval_id: &str,
        is_abandoned: impl Fn() -> bool,
    ) -> Result<Answer, Error> {
        let mut validated = operation.validate()?;
        approval_id.clone_into(&mut validated.message.approval_id);
        let answer = self
            .require_with_key_unless(&validated, &Uuid::new_v4().to_string(), is_abandoned)
            .await;
        answer::validate(&validated, answer.map_err(invalid)?)
    }

    /// Calls `RequireApproval`, and returns the response unchecked. Pass it to
    /// [`answer::validate`].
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
        self.require_with_key_unless(operation, idempotency_key, || false).await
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
        let send = |channel, request| async move {
            ApprovalServiceClient::<Channel>::new(channel).require_approval(request).await
        };
        self.call_service(wait, message, send).await
    }

    async fn require_with_key_unless(
        &self,
        operation: &ValidOperation,
        idempotency_key: &str,
        is_abandoned: impl Fn() -> bool,
    ) -> Result<RequireApprovalResponse, Error> {
        if let Some(fake) = &self.fake {
            return fake.require(operation);
        }
        let message = |wait: Duration| RequireApprovalRequest {
            idempotency_key: idempotency_key.to_owned(),
            // At most a minute, so the conversion cannot fail.
            wait: (!wait.is_zero()).then(|| wait.try_into().unwrap_or_default()),
            ..operation.message.clone()
        };
        let answer = self.servers.call(self.servers.wait, message, |mut approvals, request| {
            let is_abandoned = is_abandoned();
            async move {
                if is_abandoned {
                    return Err(Status::aborted("nobody is waiting for the response"));
                }
                approvals.require_approval(request).await
            }
        });
        answer.await
    }

    /// Makes any other API call, with the gate's servers, credential and retries, and
    /// within its deadline.
    ///
    /// # Errors
    ///
    /// If the authority refuses the call, or no server responds before the deadline. In the second
    /// case, the call may have taken effect.
    pub async fn call<Request: Clone + Namespaced, Response, Responding>(
        &self,
        request: Request,
        call: impl Fn(ApprovalServiceClient<Channel>, tonic::Request<Request>) -> Responding,
    ) -> Result<Response, Error>
    where
        Responding: Future<Output = Result<tonic::Response<Response>, Status>>,
    {
        self.servers.call(Duration::ZERO, |_| request.clone(), call).await
    }

    /// Like [`Gate::call`], for the tree of workspaces.
    ///
    /// # Errors
    ///
    /// As for [`Gate::call`].
    pub async fn call_workspaces<Request: Clone + Namespaced, Response, Responding>(
        &self,
        request: Request,
        call: impl Fn(WorkspaceServiceClient<Channel>, tonic::Request<Request>) -> Responding,
    ) -> Result<Response, Error>
    where
        Responding: Future<Output = Result<tonic::Response<Response>, Status>>,
    {
        let call = |channel, request| call(WorkspaceServiceClient::new(channel), request);
        self.call_service(Duration::ZERO, |_| request.clone(), call).await
    }

    /// Like [`Gate::call`] for another service of the authority, such as Envoy's `Check`.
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
        self.servers.call_channel(wait, self.servers.deadline + wait, request, call).await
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

    /// Reports the operation's result. The operation has been executed, so an error here only needs
    /// to be logged.
    ///
    /// # Errors
    ///
    /// If the authority refuses the report, or no server responds before the deadline. The approval
    /// stays consumed.
    pub async fn report(self, result: OperationResult) -> Result<(), Error> {
        let Some(approval) = self.approval else { return Ok(()) };
        let result = match result {
            OperationResult::Succeeded => proto::OperationResult::Succeeded,
            OperationResult::Failed => proto::OperationResult::Failed,
            OperationResult::Unknown => proto::OperationResult::Unknown,
        };
        if let Some(fake) = &self.gate.fake {
            fake.report(&approval.id, result);
            return Ok(());
        }
        let message = |_| ReportResultRequest {
            namespace: approval.namespace.clone(),
            approval_id: approval.id.clone(),
            result: result.into(),
            ..Default::default()
        };
        let recorded =
            self.gate.servers.call(Duration::ZERO, message, |mut approvals, request| async move {
                approvals.report_result(request).await
            });
        recorded.await.map(|_| ())
    }
}

impl Denied {
    /// The reason that the approver gave.
    pub fn reason(&self) -> &str {
        let is_denial = |verdict: &&proto::Verdict| verdict.decision() == Decision::Deny;
        self.approval.verdicts.iter().find(is_denial).map_or("", |verdict| &verdict.reason)
    }
}

impl fmt::Display for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pending(approval) => write!(f, "approval {} is pending", approval.id),
            Self::Denied(denied) => write!(f, "approval {} was denied", denied.approval.id),
            Self::Error(error) => write!(f, "{error}"),
        }
    }
}

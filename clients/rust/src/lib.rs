//! The client for backends. It permits an operation only if the authority says so.
//!
//! ```no_run
//! use approval_client::{ApprovalError, Gate, Operation, OperationResult, User};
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
//!     Ok(permit) => {
//!         let result = match delete("w1").await {
//!             Ok(_) => OperationResult::Succeeded,
//!             Err(_) => OperationResult::Unknown,
//!         };
//!         permit.report(result).await?;
//!     }
//!     Err(ApprovalError::Pending(pending)) => println!("{} is pending", pending.approval.id),
//!     Err(ApprovalError::Denied(denied)) => println!("denied: {}", denied.reason()),
//!     Err(ApprovalError::Call(error)) => return Err(error.into()),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Only a [`Permit`] allows the operation. Every other outcome is an [`ApprovalError`].
//!
//! [`layer`] gates the routes of an HTTP server. [`subscribe`] follows the events of approvals.

#![warn(missing_docs, clippy::missing_errors_doc)]

use std::{sync::Arc, time::Duration};

pub use approval_api::{digest, escape, json, names};
use tonic::{Status, transport::Channel};

pub use self::{
    builder::{Builder, is_loopback},
    decide::{ShownApproval, Verdict},
    error::{ApprovalError, Denied, Error, Pending, reason},
    operation::{Operation, User},
    proto::Approval,
    require::{OperationResult, Permit, Require},
    secret::secret_digest,
    status::is_temporary,
    token::{Token, TokenError},
    workspaces::{Parent, WorkspaceSpec},
};
#[doc(hidden)]
pub use self::{operation::ValidOperation, status::http_status, token::is_misplaced_token};
use self::{proto::Namespaced, servers::Servers, testing::FakeAuthority};

#[doc(hidden)]
pub mod answer;
mod builder;
mod decide;
mod error;
pub mod layer;
mod low_level;
mod methods;
mod operation;
pub mod proto;
mod require;
mod secret;
mod servers;
mod status;
pub mod subscribe;
pub mod testing;
mod tls;
mod token;
mod workspaces;

/// The `send` argument of [`Gate::call`] for a method of a generated client.
macro_rules! rpc {
    ($client:ident::$method:ident) => {
        |channel, request| async move { $client::new(channel).$method(request).await }
    };
}
pub(crate) use rpc;

/// A connection to the authority. Cheap to clone; clones share their connections.
#[derive(Clone, Debug)]
pub struct Gate {
    servers: Arc<Servers>,
    /// Only [`testing::FakeGate`] sets this.
    fake: Option<Arc<FakeAuthority>>,
}

/// An error in the gate's configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The URL is `http` and not on this machine, so the token could be read in transit.
    #[error("{url}: is a remote address without TLS; use https, or set allow_plaintext")]
    Plaintext {
        /// The URL as it was given.
        url: String,
    },
    /// Any other setting, or a file that it names, is invalid.
    #[error("{0}")]
    Invalid(String),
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

    /// Ends the calls and subscriptions of this gate, of its clones, and of the gates made from it
    /// by [`Gate::with_token`]. It waits up to five seconds for result reports that are under way,
    /// and then closes the connections. Later calls fail as in an outage, so shut down your own
    /// server first.
    ///
    /// Closing a gate from `with_token` returns at once. The original gate stays open, and sends
    /// the reports.
    pub async fn close(&self) {
        self.servers.close().await;
    }

    /// Calls a generated client from [`proto`], with the gate's servers, credential and retries,
    /// and within its deadline. Every stable RPC also has its own method.
    ///
    /// # Errors
    ///
    /// If the authority refuses the call, or no server responds before the deadline. In the second
    /// case, the call may have taken effect.
    pub async fn call<Request, Response, Responding>(
        &self,
        request: Request,
        send: impl Fn(Channel, tonic::Request<Request>) -> Responding,
    ) -> Result<Response, Error>
    where
        Request: Clone + Namespaced + 'static,
        Response: 'static,
        Responding: Future<Output = Result<tonic::Response<Response>, Status>>,
    {
        if let Some(fake) = &self.fake {
            self.servers.check_open()?;
            return fake.respond(&request).map_err(Error::Refused);
        }
        self.servers.call(Duration::ZERO, self.servers.deadline, |_| request.clone(), send).await
    }
}

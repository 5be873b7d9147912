//! The handlers of the gRPC API. Related methods share a file.

use std::{sync::Arc, time::Duration};

use approval_engine::{
    auth::{Access, Caller},
    background::stops::Stops,
    executor::Executor,
    feed::Feed,
};
use approval_limits::Limiter;
use tokio_util::sync::CancellationToken;

use self::shared_store::SharedStore;
use crate::urls::PublicUrl;

mod apply_policy;
mod approval_service;
mod change;
pub mod decide;
pub mod gate_answer;
pub mod own_request;
pub mod read;
pub mod reader;
mod receipt;
mod rejected;
mod renewed_caller;
pub mod require;
mod scope;
pub(crate) mod shared_store;
mod stats;
mod status;
pub mod stop;
pub mod wait;
pub mod watch;
pub mod workspace_names;
pub(crate) mod workspaces;

/// The service. Each call keeps a clone while its work continues.
///
/// Extensions reach approvals only through its public methods. A method that changes something
/// takes the actor from a [`Caller`], and checks the role that the permission table names for it,
/// whichever call the caller was authenticated for. A read returns only approvals that the caller
/// may list, or that were requested by or for them. The stops and the tree are not hidden from
/// extensions.
///
/// ```
/// fn extend(service: &approval_service::rpc::ApprovalService) {
///     let _ = service.stops();
/// }
/// ```
///
/// The executor and the store are out of reach:
///
/// ```compile_fail,E0616
/// fn extend(service: &approval_service::rpc::ApprovalService) {
///     let _ = &service.executor;
/// }
/// ```
///
/// # Errors
///
/// A method fails with the errors of the gRPC call that it corresponds to, which
/// `docs/reference/errors.md` lists.
pub struct ApprovalService {
    /// Serves the reads.
    pub(crate) store: SharedStore,
    pub(crate) limiter: Limiter,
    /// Makes the changes.
    pub(crate) executor: Executor,
    /// Serves subscriptions and waiting calls.
    pub(crate) feed: Feed,
    /// The current policy and credentials.
    pub(crate) access: tokio::sync::watch::Receiver<Arc<Access>>,
    /// The maximum time for a client to read a message of a stream.
    pub(crate) write_timeout: Duration,
    /// Cancelled when the server shuts down.
    pub(crate) draining: CancellationToken,
    /// The address of the inbox page, if there is one.
    pub(crate) inbox: Option<PublicUrl>,
    pub(crate) stops: Stops,
    pub(crate) stop_matches: stop::MatchCache,
}

impl ApprovalService {
    /// This server's cache of the stops. It cannot create or resume one.
    pub fn stops(&self) -> &Stops {
        &self.stops
    }

    /// For an extension with its own listener. Calls to the API already have their slot and turn.
    pub fn limiter(&self) -> &Limiter {
        &self.limiter
    }

    /// A token that is cancelled when the server shuts down. Cancelling it does not affect the
    /// server.
    pub fn draining(&self) -> CancellationToken {
        self.draining.child_token()
    }

    /// Stores the caller's alias in the background, so that a stop of that name also applies to
    /// their tokens that omit it.
    pub fn remember_alias(&self, caller: &Caller) {
        self.store.use_aliases(&caller.actor());
    }
}

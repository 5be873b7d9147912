//! The handlers of the gRPC API. Related methods share a file.

use std::{sync::Arc, time::Duration};

use approval_engine::{
    auth::Access,
    background::{stops::Stops, traffic::Traffic},
    executor::Executor,
    feed::Feed,
};
use approval_store::Store;
use tokio_util::sync::CancellationToken;

use crate::config::PublicUrl;

mod approval_service;
mod change;
pub(crate) mod decide;
#[cfg(test)]
mod fuzz_tests;
pub(crate) mod read;
pub(crate) mod reader;
mod renewed_caller;
pub(crate) mod require;
mod scope;
mod stats;
mod status;
pub(crate) mod stop;
pub mod wait;
pub(crate) mod watch;
pub mod workspaces;

/// The service. Each call keeps a clone while its work continues.
pub struct ApprovalService {
    /// For reads.
    pub store: Store,
    /// For changes.
    pub executor: Executor,
    /// For subscriptions and waiting calls.
    pub feed: Feed,
    /// The current policy and credentials.
    pub access: tokio::sync::watch::Receiver<Arc<Access>>,
    /// The maximum time for a client to read a message of a stream.
    pub write_timeout: Duration,
    /// Cancelled when the server shuts down.
    pub draining: CancellationToken,
    /// The address of the inbox page, if there is one.
    pub inbox: Option<PublicUrl>,
    pub stops: Stops,
    pub traffic: Traffic,
}

//! What every step needs to send a message and to record that.

use std::sync::Arc;

use approval_core::error::Error;
use approval_service::extension::{StoreError, deliveries::EndpointLease};

use super::state::Outcome;
use crate::{channels::Channel, delivery::SendError, worker::EndpointWorker};

/// The steps in the background share it with the loop.
pub(super) struct Sender {
    pub(super) worker: Arc<EndpointWorker>,
    pub(super) lease: EndpointLease,
    pub(super) channel: Channel,
}

/// The result of one attempt at a step.
pub(super) type Attempt = Result<Outcome, Failure>;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Receiver(#[from] SendError),
    #[error(transparent)]
    Database(#[from] Error),
    #[error("another server or a command has taken the lease")]
    LeaseLost,
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self::Database(error.into())
    }
}

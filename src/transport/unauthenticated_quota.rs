//! Counts the calls without a credential.
//!
//! The limits apply to the whole server, because a load balancer puts all its clients on one
//! connection. Each kind of call has its own limit, so it cannot block the others.

use std::sync::Arc;

use approval_core::error::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const MAX_REFLECTION_CALLS: usize = 128;

/// The calls without a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnauthenticatedKind {
    /// Never refused, or anybody could make the server's probes fail. If checks fill the memory,
    /// a new one evicts another.
    HealthCheck,
    HealthWatch,
    /// grpcurl keeps such a stream open for as long as it runs.
    Reflection,
    /// A refused call over plain HTTP, until its error has been sent.
    Refusal,
}

impl UnauthenticatedKind {
    pub(super) fn from_path(path: &str) -> Self {
        if path.starts_with("/grpc.reflection.") {
            Self::Reflection
        } else if path == "/grpc.health.v1.Health/Watch" {
            Self::HealthWatch
        } else {
            Self::HealthCheck
        }
    }

    /// Memory that a call uses until it ends, without its responses.
    pub(super) fn bytes(self) -> usize {
        match self {
            Self::HealthCheck | Self::HealthWatch => 16 * 1024,
            // It has a few proto files ready, and keeps the buffer of its last response, which can
            // have the whole API.
            Self::Reflection => 256 * 1024,
            Self::Refusal => 4 * 1024,
        }
    }
}

/// The number of calls of each kind that a server allows at once.
#[derive(Debug)]
pub(super) struct UnauthenticatedQuota {
    health_watches: Arc<Semaphore>,
    reflection_calls: Arc<Semaphore>,
    refusals: Arc<Semaphore>,
}

impl UnauthenticatedQuota {
    /// gRPC's client-side health checking watches once on each connection, so the limit follows the
    /// limit on connections.
    pub(super) fn new(max_connections: usize) -> Self {
        Self {
            health_watches: Arc::new(Semaphore::new(max_connections)),
            reflection_calls: Arc::new(Semaphore::new(MAX_REFLECTION_CALLS)),
            refusals: Arc::new(Semaphore::new(max_connections)),
        }
    }

    /// `None` if the kind has no limit. Fails with [`Error::Overloaded`] at the limit.
    pub(super) fn take(
        &self,
        kind: UnauthenticatedKind,
    ) -> Result<Option<OwnedSemaphorePermit>, Error> {
        let permits = match kind {
            UnauthenticatedKind::HealthCheck => return Ok(None),
            UnauthenticatedKind::HealthWatch => &self.health_watches,
            UnauthenticatedKind::Reflection => &self.reflection_calls,
            UnauthenticatedKind::Refusal => &self.refusals,
        };
        permits.clone().try_acquire_owned().map(Some).map_err(|_| Error::Overloaded)
    }
}

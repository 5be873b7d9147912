//! Counts the calls and the streams of each principal.

use std::{collections::HashMap, sync::Arc};

use approval_api::names::Principal;
use approval_core::error::Error;
use approval_runtime::{connections::ConnectionHandle, telemetry::metrics::METRICS};

/// HTTP/2 allows a connection 1,024 calls and streams, and a client queues further ones, behind
/// streams for ever. So a connection with more streams than this gets a graceful GOAWAY: its
/// streams continue, and the client or load balancer opens a new connection for its next calls.
const MAX_STREAMS_PER_CONNECTION: usize = 1_000;

/// A number of slots that principals share.
#[derive(Debug)]
pub(super) struct Quota {
    free: usize,
    per_principal: usize,
    used: HashMap<Principal, usize>,
}

impl Quota {
    pub(super) fn new(total: usize, per_principal: usize) -> Self {
        Self { free: total, per_principal, used: HashMap::new() }
    }

    pub(super) fn take(&mut self, principal: &Principal) -> Result<(), Error> {
        let own = self.used.get(principal).copied().unwrap_or_default();
        if own >= self.per_principal {
            METRICS.refused_by_principal_limit.inc();
            return Err(Error::TooManyCalls);
        }
        // However many slots a principal takes, at least as many stay free for others. So calls
        // that wait for a decision cannot lock out the approver.
        if own >= self.free {
            METRICS.refused_by_server_limit.inc();
            return Err(Error::Overloaded);
        }
        self.free -= 1;
        self.used.insert(principal.clone(), own + 1);
        Ok(())
    }

    /// How many slots a principal can have in all, while the others keep theirs.
    pub(super) fn limit_of(&self, principal: &Principal) -> usize {
        let own = self.used.get(principal).copied().unwrap_or_default();
        self.per_principal.min((own + self.free).div_ceil(2))
    }

    pub(super) fn release(&mut self, principal: &Principal) {
        let Some(own) = self.used.get_mut(principal) else { return };
        self.free += 1;
        *own -= 1;
        if *own == 0 {
            self.used.remove(principal);
        }
    }
}

/// The connections that carry streams. These are never idle, so they cannot be closed to make room.
#[derive(Debug)]
pub(super) struct StreamConnections {
    quota: Quota,
    /// By the connection's address: the principal of its first stream, and its number of streams.
    streams: HashMap<usize, (Principal, usize)>,
}

impl StreamConnections {
    /// A quarter of the server's connections stays free for other calls.
    pub(super) fn new(all_connections: usize) -> Self {
        let limit = all_connections - all_connections / 4;
        Self { quota: Quota::new(limit, limit), streams: HashMap::new() }
    }

    pub(super) fn add_stream(
        &mut self,
        principal: &Principal,
        connection: &Arc<ConnectionHandle>,
    ) -> Result<(), Error> {
        match self.streams.get_mut(&address(connection)) {
            Some((_, streams)) => {
                *streams += 1;
                if *streams > MAX_STREAMS_PER_CONNECTION {
                    connection.going_away().cancel();
                }
            }
            None => {
                self.quota.take(principal)?;
                self.streams.insert(address(connection), (principal.clone(), 1));
            }
        }
        Ok(())
    }

    pub(super) fn remove_stream(&mut self, connection: &Arc<ConnectionHandle>) {
        let Some((principal, streams)) = self.streams.get_mut(&address(connection)) else { return };
        *streams -= 1;
        if *streams == 0 {
            self.quota.release(principal);
            self.streams.remove(&address(connection));
        }
    }
}

fn address(connection: &Arc<ConnectionHandle>) -> usize {
    Arc::as_ptr(connection).addr()
}

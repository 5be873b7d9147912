//! Admits the API's calls: gives each a slot within the limits, or refuses it.

use std::{num::NonZero, sync::Arc, thread::available_parallelism, time::Duration};

use approval_api::names::Principal;
use approval_limits::{Capacity, Limit, LimitExceeded, Limiter, Permit, WeakMap};
use approval_runtime::connections::ConnectionHandle;
use parking_lot::Mutex;

use super::{
    call_slot::{CallSlot, Pool},
    memory::Burst,
    write_timeout::UnreadTracker,
};

/// HTTP/2 allows a connection 1,024 calls and streams, and a client queues further ones, behind
/// streams for ever. So a connection with more streams than this gets a graceful GOAWAY: its
/// streams continue, and the client or load balancer opens a new connection for its next calls.
const MAX_STREAMS_PER_CONNECTION: usize = 1_000;

/// The limits of one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of connections.
    pub connections: usize,
    /// The maximum number of calls, including those that wait for a decision. It never exceeds the
    /// connection limit, so that no principal can keep all connections busy.
    pub calls: usize,
    /// The maximum number of calls of one principal.
    pub calls_per_principal: usize,
    /// The maximum number of `WatchApprovals` streams. They do not count as calls.
    pub streams: usize,
    /// The maximum number of streams of one principal.
    pub streams_per_principal: usize,
    /// The maximum memory for requests and unread responses, in bytes. Streams get half as much
    /// again for their unread messages. 16 KiB for each call or stream are not counted.
    pub memory: usize,
    /// The maximum time for a client to read a response, or a message of a stream.
    pub write_timeout: Duration,
    /// The idle time before a client is pinged. It has two thirds of this time to respond.
    pub ping_interval: Duration,
}

impl Limits {
    /// What [`Store::with_capacity`](approval_store::Store::with_capacity) needs to create the
    /// server's limiter. The store adds the size of its pool.
    pub fn capacity(&self) -> Capacity {
        Capacity {
            connections: self.connections,
            calls: self.calls,
            calls_per_principal: self.calls_per_principal,
            streams: self.streams,
            streams_per_principal: self.streams_per_principal,
            memory: self.memory,
            cores: available_parallelism().map_or(1, NonZero::get),
            ..Capacity::default()
        }
    }
}

/// The slots for calls. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct CallLimits {
    limiter: Limiter,
    calls: Arc<Pool>,
    streams: Arc<Pool>,
    /// By the connection's address. The principal of its first stream holds the permit.
    stream_connections: Arc<Mutex<WeakMap<Permit>>>,
}

impl CallLimits {
    pub(crate) fn new(limiter: Limiter, write_timeout: Duration) -> Self {
        let unread = UnreadTracker::new(write_timeout);
        let calls = Pool::new(&limiter, Limit::Memory, unread.clone());
        let streams = Pool::new(&limiter, Limit::StreamMemory, unread);
        Self { limiter, calls, streams, stream_connections: Arc::default() }
    }

    pub(super) fn take_call(
        &self,
        principal: &Principal,
        connection: &Arc<ConnectionHandle>,
    ) -> Result<Arc<CallSlot>, LimitExceeded> {
        let permit = self.limiter.share(Limit::Calls, principal).try_acquire()?;
        Ok(Arc::new(self.calls.slot(Some(principal), Some(permit), connection)))
    }

    pub(super) fn take_stream(
        &self,
        principal: &Principal,
        connection: &Arc<ConnectionHandle>,
    ) -> Result<Arc<CallSlot>, LimitExceeded> {
        let permit = self.limiter.share(Limit::Streams, principal).try_acquire()?;

        let address = Arc::as_ptr(connection).addr() as u64;
        let mut connections = self.stream_connections.lock();
        let connection_permit = match connections.get(address) {
            Some(permit) => permit,
            None => {
                let share = self.limiter.share(Limit::StreamConnections, principal);
                connections.insert(address, share.try_acquire()?)
            }
        };
        if Arc::strong_count(&connection_permit) > MAX_STREAMS_PER_CONNECTION {
            connection.going_away().cancel();
        }

        let slot = self.streams.slot(Some(principal), Some(permit), connection);
        slot.stream_connection.get_or_init(|| connection_permit);
        Ok(Arc::new(slot))
    }

    /// Returns a slot for a call without a credential, and counts `bytes` until it ends. A call
    /// without a limit is never refused: if such calls fill the memory, a new one evicts another.
    pub(super) fn take_unauthenticated(
        &self,
        limit: Option<Limit>,
        bytes: usize,
        connection: &Arc<ConnectionHandle>,
    ) -> Result<Arc<CallSlot>, LimitExceeded> {
        let permit = limit.map(|limit| self.limiter.total(limit).try_acquire()).transpose()?;
        if limit.is_some() && !self.calls.memory.lock().has_room(&None, bytes) {
            return Err(LimitExceeded::Server(Limit::Memory));
        }

        let mut slot = self.calls.slot(None, permit, connection);
        slot.holder.is_unlimited = limit.is_none();
        slot.count(bytes);
        Ok(Arc::new(slot))
    }

    /// The memory for calls that arrive together on a connection.
    pub(super) fn burst(&self, connection: &Arc<ConnectionHandle>) -> Burst {
        Burst::new(self.calls.memory.clone(), connection)
    }

    pub(crate) fn unread(&self) -> &UnreadTracker {
        &self.calls.unread
    }
}

#[cfg(test)]
pub(super) mod tests {
    use approval_core::{error::Error, test_util::example_principal};
    use approval_runtime::connections::Connections;

    use super::*;

    pub(crate) fn call_limits() -> CallLimits {
        let limits = Limits {
            connections: 1,
            calls: 3,
            calls_per_principal: 2,
            streams: 2,
            streams_per_principal: 1,
            memory: 100_000,
            write_timeout: Duration::from_secs(60),
            ping_interval: Duration::from_secs(30),
        };
        CallLimits::new(Limiter::new(limits.capacity()), limits.write_timeout)
    }

    #[test]
    fn unread_streams_leave_the_memory_of_calls_alone() {
        let call_limits = call_limits();
        let connection = Connections::new(1).slot().unwrap();
        let alice = example_principal("alice");
        let stream = call_limits.take_stream(&alice, connection.connection()).unwrap();
        let call = call_limits.take_call(&alice, connection.connection()).unwrap();

        let _unread = stream.reserve(60_000).unwrap();

        assert_eq!(stream.reserve(10_000).err(), Some(Error::TooManyCalls("stream_memory")));
        assert!(call.reserve(100_000).is_ok());
    }
}

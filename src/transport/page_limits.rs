//! Admits the requests of the inbox's listener, and limits its unread responses.

use std::{error, sync::Arc, time::Duration};

use approval_api::names::Principal;
use approval_limits::{Limit, LimitExceeded, Limiter};
use approval_runtime::listener::Peer;
use tonic::{body::Body, codegen::Bytes};

use super::{
    bodies,
    call_slot::{CallSlot, Pool},
    write_timeout::UnreadTracker,
};

/// The slots of one listener. A request or a stream protects its connection from eviction.
pub struct PageLimits(Arc<Pool>);

impl PageLimits {
    pub fn new(limiter: &Limiter, write_timeout: Duration) -> Self {
        Self(Pool::new(limiter, Limit::PageMemory, UnreadTracker::new(write_timeout)))
    }

    /// Closes the connections whose client does not read a response in time, until it is dropped.
    pub async fn close_overdue(&self) {
        self.0.unread.clone().close_overdue().await;
    }

    pub fn take(
        &self,
        limit: Limit,
        person: &Principal,
        peer: &Peer,
    ) -> Result<Arc<CallSlot>, LimitExceeded> {
        let permit = self.0.limiter.share(limit, person).try_acquire()?;
        Ok(Arc::new(self.0.slot(Some(person), Some(permit), &peer.connection)))
    }

    /// A request that is never refused. Beyond the limits, its connection only ranks as recently
    /// authenticated.
    pub fn take_urgent(&self, person: &Principal, peer: &Peer) -> Arc<CallSlot> {
        self.take(Limit::PageRequests, person, peer).unwrap_or_else(|_| {
            drop(peer.connection.busy());
            Arc::new(self.0.slot(Some(person), None, &peer.connection))
        })
    }

    /// Counts a response's memory, and keeps its slot, until it has been sent. Responses without a
    /// slot count as those of one anonymous principal.
    pub fn send<B>(
        &self,
        response: http::Response<B>,
        slot: Option<Arc<CallSlot>>,
        peer: &Peer,
    ) -> http::Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: error::Error + Send + Sync + 'static,
    {
        let slot = slot.unwrap_or_else(|| Arc::new(self.0.slot(None, None, &peer.connection)));
        // A stream or a download may take longer. The listener closes it if it stalls.
        if response.body().size_hint().exact().is_some() {
            slot.complete();
        }
        bodies::hold_slot(response.map(Body::new), slot)
    }
}

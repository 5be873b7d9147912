//! The API's limits on calls, memory and unread responses, for an extension's own listener.

use std::{error, sync::Arc};

use approval_api::names::Principal;
use approval_core::error::Error;
use approval_runtime::listener::Peer;
use tonic::{body::Body, codegen::Bytes};

use super::{
    bodies,
    limits::{CallKind, CallLimits, CallSlot, Limits},
};

/// The slots of one listener. A request or a stream protects its connection from eviction.
pub struct PageLimits(CallLimits);

impl PageLimits {
    pub fn new(limits: Limits) -> Self {
        Self(CallLimits::new(limits))
    }

    /// Closes the connections whose client does not read a response in time, until it is dropped.
    pub async fn close_overdue(&self) {
        self.0.unread().clone().close_overdue().await;
    }

    /// Fails with [`Error::TooManyCalls`] or [`Error::Overloaded`] at a limit.
    pub fn request(&self, principal: &Principal, peer: &Peer) -> Result<Arc<CallSlot>, Error> {
        self.0.take(CallKind::Unary, principal, &peer.connection)
    }

    /// Fails as [`Self::request`] does.
    pub fn stream(&self, principal: &Principal, peer: &Peer) -> Result<Arc<CallSlot>, Error> {
        self.0.take(CallKind::Stream, principal, &peer.connection)
    }

    /// A request that is never refused. Beyond the limits, its connection only ranks as recently
    /// authenticated.
    pub fn urgent_request(&self, principal: &Principal, peer: &Peer) -> Arc<CallSlot> {
        self.request(principal, peer).unwrap_or_else(|_| {
            drop(peer.connection.busy());
            self.0.take_unlimited(Some(principal), &peer.connection)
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
        let slot = slot.unwrap_or_else(|| self.0.take_unlimited(None, &peer.connection));
        // A stream or a download may take longer. The listener closes it if it stalls.
        if response.body().size_hint().exact().is_some() {
            slot.complete();
        }
        bodies::hold_slot(response.map(Body::new), slot)
    }
}

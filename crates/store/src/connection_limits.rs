//! Divides the pool's connections, so that no caller and no kind of work can take all of them.

use std::sync::Arc;

use approval_api::names::Principal;
use approval_limits::{Limit, Limiter, Share};

use crate::{lock_wait::LockWaits, placement_queue::PlacementQueues};

/// The limits that apply to one handle of the store. Clones share their permits.
#[derive(Clone)]
pub(crate) struct ConnectionLimits {
    pub(crate) limiter: Limiter,
    pub(crate) reads: Share,
    pub(crate) lookups: Share,
    pub(crate) catch_ups: Share,
    pub(crate) lock_waits: Arc<LockWaits>,
    /// Lets concurrent calls and streams share their reads of the tree.
    pub(crate) placement_reads: Arc<PlacementQueues>,
}

impl ConnectionLimits {
    pub(crate) fn new(limiter: Limiter) -> Self {
        Self {
            reads: limiter.total(Limit::ReadConnections),
            lookups: limiter.total(Limit::LookupConnections),
            catch_ups: limiter.total(Limit::CatchUps),
            lock_waits: Arc::new(LockWaits::new(limiter.capacity())),
            placement_reads: Arc::default(),
            limiter,
        }
    }

    pub(crate) fn for_background(&self) -> Self {
        let background = self.limiter.total(Limit::BackgroundConnections);
        Self { reads: self.reads.clone().within(&background), ..self.clone() }
    }

    pub(crate) fn for_principal(&self, principal: &Principal) -> Self {
        Self {
            lookups: self.limiter.share(Limit::LookupConnections, principal),
            catch_ups: self.limiter.share(Limit::CatchUps, principal),
            ..self.reading_in(self.limiter.share(Limit::ReadConnections, principal))
        }
    }

    /// Limits for readers that have no principal. Together they count as one.
    pub(crate) fn for_extension(&self) -> Self {
        self.reading_in(self.limiter.private_share(Limit::InternalConnections))
    }

    pub(crate) fn for_stats(&self) -> Self {
        self.reading_in(self.limiter.share(Limit::StatsConnections, "all callers"))
    }

    /// Limits for reads that serve many callers, and so must not wait behind any one caller.
    pub(crate) fn for_shared_reads(&self) -> Self {
        Self { lookups: self.limiter.total(Limit::LookupConnections), ..self.for_extension() }
    }

    fn reading_in(&self, share: Share) -> Self {
        Self { reads: share.within(&self.reads), ..self.clone() }
    }
}

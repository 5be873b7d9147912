//! Counts the memory of a stream's filter, which stays for as long as the stream.

use std::sync::Arc;

use approval_api::names::WorkspaceId;
use approval_core::error::Error;

use super::filter::EventFilter;
use crate::transport::call_slot::{CallSlot, ReservedMemory};

/// The memory that an id needs in addition to its text: the allocation's header and padding, an
/// entry in the filter, and a topic in both the subscription and the feed's index.
const ID_OVERHEAD_BYTES: usize = 128;

pub(super) struct FilterMemory {
    slot: Option<Arc<CallSlot>>,
    reserved: Option<ReservedMemory>,
}

impl FilterMemory {
    /// For the stream of an open page. It names no workspace, and a person has only a few.
    pub(super) const UNCOUNTED: Self = Self { slot: None, reserved: None };

    pub(super) fn of(slot: &Arc<CallSlot>) -> Self {
        Self { slot: Some(slot.clone()), reserved: None }
    }

    /// Counts the current size of a filter and its ancestors. Fails with [`Error::TooManyCalls`] if
    /// they are large, and take the principal past half of the streams' budget.
    pub(super) fn resize<'a>(
        &mut self,
        filter: &'a EventFilter,
        ancestors: impl IntoIterator<Item = &'a WorkspaceId>,
    ) -> Result<(), Error> {
        let Some(slot) = &self.slot else { return Ok(()) };
        let ids = filter.workspaces.iter().chain(ancestors);
        let id_bytes: usize = ids.map(|id| ID_OVERHEAD_BYTES + id.as_str().len()).sum();
        // The text of these ids belongs to the policy, or is no longer than the credential.
        let roots = filter.read_scope.scope.roots().unwrap_or_default();
        let root_bytes = size_of_val::<[WorkspaceId]>(roots);

        // Released first, or the old size would count too.
        self.reserved = None;
        self.reserved = Some(slot.reserve_filter(id_bytes + root_bytes)?);
        Ok(())
    }
}

//! Finds out whether a stop matches anybody.

use std::collections::HashSet;

use approval_core::approval::{
    people::People,
    stop::Stop,
    stop_match::{StopMatch, UnknownPart},
};

use crate::{Store, StoreError, approvals::listing::Selection};

impl Store {
    /// Searches only the stop's own workspaces, so the result tells its creator nothing about other
    /// teams. It searches backwards from the stop's time, because a stopped requester makes no new
    /// requests, and would otherwise soon look unknown.
    pub async fn match_stop(&self, stop: &Stop, people: &People) -> Result<StopMatch, StoreError> {
        if stop.requester.is_none() && self.is_registered(stop).await? {
            return Ok(StopMatch::Somebody);
        }

        let mut seen = HashSet::new();
        let mut pages =
            self.recent_requesters(&stop.namespace, Selection::of_stop(stop), stop.stop_time);
        while let Some(page) = pages.next_page().await? {
            for one in page {
                if !seen.contains(&one.requester) && one.requester.is_stopped_by(stop, people) {
                    return Ok(StopMatch::Somebody);
                }
                seen.insert(one.requester);
            }
        }

        let unknown =
            if stop.requester.is_some() && (!seen.is_empty() || self.is_registered(stop).await?) {
                UnknownPart::Requester
            } else if !stop.is_everywhere() && self.is_namespace_used(stop).await? {
                UnknownPart::Workspace
            } else {
                UnknownPart::Namespace
            };
        Ok(StopMatch::Nobody(unknown))
    }

    /// Whether the stop covers a registered workspace.
    async fn is_registered(&self, stop: &Stop) -> Result<bool, StoreError> {
        if stop.is_everywhere() {
            return self.has_tree(&stop.namespace).await;
        }
        Ok(!self.placement(&stop.namespace, &stop.workspace_id).await?.path.is_empty())
    }

    /// The namespace's log proves nothing, because the stop itself creates it.
    async fn is_namespace_used(&self, stop: &Stop) -> Result<bool, StoreError> {
        if self.has_tree(&stop.namespace).await? {
            return Ok(true);
        }
        let mut pages = self.recent_requesters(&stop.namespace, Selection::All, stop.stop_time);
        Ok(pages.next_page().await?.is_some_and(|page| !page.is_empty()))
    }
}

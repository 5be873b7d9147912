//! The ancestors of a subscriber's workspaces. Their stops apply to it too.

use approval_api::names::Namespace;
use approval_core::{approval::stop_visibility::StopFilter, error::Error};
use approval_store::{Store, StoreError, log::events::LoggedEvent};

use super::filter::EventFilter;

/// A subscriber does not see its ancestors move, so it reads them again after a new stop.
#[derive(Default)]
pub(super) struct Ancestors {
    stops: StopFilter,
    /// The end of the log before they were read.
    revision: i64,
}

impl Ancestors {
    /// Whether one of them is the workspace of an event. Cancel safe.
    pub(super) async fn include(
        &mut self,
        logged: &LoggedEvent,
        store: &Store,
        namespace: &Namespace,
        filter: &EventFilter,
    ) -> Result<bool, Error> {
        if self.revision < logged.revision {
            let permit = store.ancestors_permit(namespace).await?;
            let store = store.clone();
            let namespace = namespace.clone();
            let named = filter.named_workspaces();
            // A separate task keeps the permit until its statements have ended.
            let read = tokio::spawn(async move {
                let _permit = permit;
                let revision = store.log(&namespace).await?.head;
                Ok::<_, StoreError>((revision, store.paths(&namespace, &named).await?))
            });
            let (revision, paths) = read.await.map_err(Error::internal)??;
            let watched = paths.values().filter(|path| filter.watches(path));
            *self = Self { stops: StopFilter::new(watched.map(|path| &path[..])), revision };
        }
        Ok(self.stops.matches(logged.entry.workspace_id(), filter.watches(&logged.path)))
    }
}

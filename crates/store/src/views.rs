//! The narrow views of the database that extensions get instead of the [`Store`].
//!
//! | view | writes | statements |
//! |---|---|---|
//! | [`Deliveries`] | endpoints' leases and cursors, announced requests and passkeys | [`endpoints`], [`announcements`], [`passkeys`] |
//! | [`Logins`] | sessions, passkeys and their challenges | [`sessions`], [`passkeys`] |
//! | [`TrafficCounts`] | the counts of the requests that proxies asked about | `request_groups` |
//!
//! No view can change an approval, a stop or the tree, and none gives its store back. A view
//! reaches its own tables:
//!
//! ```
//! # use approval_core::approval::stop::Stop;
//! async fn notify(deliveries: approval_store::views::Deliveries, stop: Stop) {
//!     let _ = deliveries.take_endpoint("phone", false).await;
//! }
//! ```
//!
//! But it doesn't reach any other:
//!
//! ```compile_fail,E0616
//! # use approval_core::approval::stop::Stop;
//! async fn notify(deliveries: approval_store::views::Deliveries, stop: Stop) {
//!     let _ = deliveries.store.stop(stop).await;
//! }
//! ```
//!
//! [`announcements`]: crate::announcements
//! [`endpoints`]: crate::endpoints
//! [`passkeys`]: crate::passkeys
//! [`sessions`]: crate::sessions

use std::{collections::HashMap, sync::Arc};

use approval_api::{
    names::{Namespace, WorkspaceId},
    selector::Selector,
};
use approval_core::{
    approval::{Request, history::Ending, people::People, stop_match::StopMatch},
    error::Error,
};
use uuid::Uuid;

use crate::{
    Store, StoreError,
    log::{Log, Position, changed::ChangedLogs, events::LoggedEvent, tails::TailPage},
};

/// The notifier's view: its endpoints' rows, and read access to the events of all namespaces.
/// Cheap to clone. Its methods fail as those of the [`Store`] do.
#[derive(Clone)]
pub struct Deliveries {
    pub(crate) store: Store,
}

/// The sessions and passkeys of the inbox. It cannot invite anybody or remove a passkey. Cheap to
/// clone. Its methods fail as those of the [`Store`] do.
#[derive(Clone)]
pub struct Logins {
    pub(crate) store: Store,
}

/// The counts of the requests that proxies asked about. Cheap to clone. Its methods fail as those
/// of the [`Store`] do.
#[derive(Clone)]
pub struct TrafficCounts {
    pub(crate) store: Store,
}

impl Store {
    /// Each view has its own share of the pool, so endpoints that are far behind cannot delay
    /// other readers.
    pub fn deliveries(&self) -> Deliveries {
        Deliveries { store: self.with_limits(self.limits.for_extension()) }
    }

    /// Each view has its own share of the pool, so unauthenticated requests cannot delay readers.
    pub fn logins(&self) -> Logins {
        Logins { store: self.with_limits(self.limits.for_extension()) }
    }

    pub fn traffic_counts(&self) -> TrafficCounts {
        TrafficCounts { store: self.clone() }
    }
}

/// The reads from which notifications are made.
impl Deliveries {
    /// A new set, to which every log with new events is added.
    pub fn changed_logs(&self) -> Arc<ChangedLogs> {
        self.store.announcer().changed_logs()
    }

    /// See [`ChangedLogs::take`].
    pub async fn take_changed(
        &self,
        changed: &ChangedLogs,
    ) -> Result<Selector<Namespace>, StoreError> {
        changed.take(&self.store).await
    }

    /// See [`Store::logs`].
    pub async fn logs(&self, namespaces: &[Namespace]) -> Result<Vec<Log>, StoreError> {
        self.store.logs(namespaces).await
    }

    /// See [`Store::read_tails`].
    pub async fn read_tails(
        &self,
        tails: &[(&Namespace, Option<Position>)],
        max_events: i64,
    ) -> Result<Vec<TailPage>, StoreError> {
        self.store.read_tails(tails, max_events).await
    }

    /// See [`Store::events_after`].
    pub async fn events_after(
        &self,
        namespace: &Namespace,
        position: Position,
        limit: i64,
    ) -> Result<Vec<LoggedEvent>, Error> {
        self.store.events_after(namespace, position, limit).await
    }

    /// See [`Store::display_names`].
    pub async fn display_names(
        &self,
        namespace: &Namespace,
        ids: &[WorkspaceId],
    ) -> Result<Vec<String>, StoreError> {
        self.store.display_names(namespace, ids).await
    }

    /// See [`Store::has_tree`].
    pub async fn has_tree(&self, namespace: &Namespace) -> Result<bool, StoreError> {
        self.store.has_tree(namespace).await
    }

    /// See [`Store::unregistered_ids`].
    pub async fn is_unregistered(
        &self,
        namespace: &Namespace,
        id: &WorkspaceId,
    ) -> Result<bool, StoreError> {
        Ok(self.store.unregistered_ids(namespace, std::slice::from_ref(id)).await?.contains(id))
    }

    /// See [`Store::match_stop`]. `Unchecked` if retention has deleted the stop.
    pub async fn match_stop(
        &self,
        namespace: &Namespace,
        id: Uuid,
        people: &People,
    ) -> Result<StopMatch, StoreError> {
        match self.store.stops_by_id(namespace, &[id]).await?.pop() {
            Some(stop) => self.store.match_stop(&stop, people).await,
            None => Ok(StopMatch::Unchecked),
        }
    }

    /// Each workspace and its ancestors, nearest first. Empty if the workspace is not registered.
    pub async fn registered_paths(
        &self,
        namespace: &Namespace,
        ids: &[WorkspaceId],
    ) -> Result<HashMap<WorkspaceId, Vec<WorkspaceId>>, StoreError> {
        if ids.is_empty() {
            return Ok(HashMap::new());
        }
        let placements = self.store.placements(namespace, ids).await?;
        Ok(placements.into_iter().map(|(id, placement)| (id, placement.path)).collect())
    }

    /// See [`Store::history`]. The endings neither name nor quote their requests, because the
    /// readers of a message need no role.
    pub async fn history(
        &self,
        namespace: &Namespace,
        requests: &[&Request],
    ) -> Result<HashMap<Uuid, Vec<Ending>>, StoreError> {
        let mut history = self.store.history(namespace, requests, 1).await?;
        for ending in history.values_mut().flatten() {
            ending.request = None;
        }
        Ok(history)
    }
}

//! The stops that a server has read, by namespace.

use std::{collections::HashMap, sync::Arc, time::Duration};

use approval_api::names::Namespace;
use approval_core::approval::stop::Stop;
use approval_store::stops::changes::{StopChanges, StopsVersion, StoredStop};

#[derive(Clone, Debug, Default)]
pub struct StopsByNamespace(HashMap<Namespace, Vec<Arc<Stop>>>);

impl StopsByNamespace {
    /// Oldest first.
    pub fn of(&self, namespace: &Namespace) -> &[Arc<Stop>] {
        self.0.get(namespace).map(Vec::as_slice).unwrap_or_default()
    }

    pub(super) fn namespaces(&self) -> impl Iterator<Item = &Namespace> {
        self.0.keys()
    }

    fn insert(&mut self, stop: Arc<Stop>) {
        let stops = self.0.entry(stop.namespace.clone()).or_default();
        let index = stops.partition_point(|older| older.stop_time <= stop.stop_time);
        stops.insert(index, stop);
    }

    fn remove(&mut self, stop: &Stop) {
        let Some(stops) = self.0.get_mut(&stop.namespace) else { return };
        stops.retain(|other| other.id != stop.id);
        if stops.is_empty() {
            self.0.remove(&stop.namespace);
        }
    }
}

#[derive(Default)]
pub(super) struct StopCache {
    pub(super) active: Arc<StopsByNamespace>,
    /// The stops whose older approvals may still be open, including resumed ones.
    pub(super) unswept: StopsByNamespace,
    pub(super) version: Option<StopsVersion>,
    /// The uptime before the read. `None` until the first read.
    pub(super) read: Option<Duration>,
}

impl StopCache {
    /// Applies the changes after the version `since`, from a read that began at `read`. Returns
    /// `false`, and changes nothing, if a concurrent read may have seen a newer state.
    pub(super) fn apply(
        &mut self,
        since: Option<StopsVersion>,
        changes: StopChanges,
        read: Option<Duration>,
    ) -> bool {
        if read < self.read || ![since, changes.version].contains(&self.version) {
            return false;
        }
        if changes.is_complete {
            *self = Self::default();
        }
        for StoredStop { stop, is_swept } in changes.stops {
            let stop = Arc::new(stop);
            let active = Arc::make_mut(&mut self.active);
            if !changes.is_complete {
                active.remove(&stop);
                self.unswept.remove(&stop);
            }
            if !stop.is_resumed {
                active.insert(stop.clone());
            }
            if !is_swept {
                self.unswept.insert(stop);
            }
        }
        self.version = changes.version;
        self.read = read;
        true
    }
}

//! Which active stops match nobody. Every page's banner asks, so the answers are cached.

use std::{
    collections::{HashMap, HashSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use approval_api::{names::Namespace, proto};
use approval_engine::auth::Caller;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::impact::{COUNT_TIMEOUT, log_failure};
use crate::rpc::ApprovalService;

/// An answer changes only with the tree, the policy's people, or retention.
const MAX_AGE: Duration = Duration::from_secs(30);

/// How long a failed check is not repeated, so that it doesn't delay every page.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// For each stop, whether it matches nobody, and when that answer expires.
#[derive(Default)]
pub(crate) struct MatchCache(Mutex<HashMap<Uuid, (bool, Instant)>>);

impl MatchCache {
    fn get(&self, id: Uuid) -> Option<bool> {
        let (matches_nobody, expiry) = *self.entries().get(&id)?;
        if Instant::now() < expiry { Some(matches_nobody) } else { None }
    }

    fn insert(&self, id: Uuid, matches_nobody: bool, max_age: Duration) {
        let now = Instant::now();
        let mut entries = self.entries();
        entries.retain(|_, (_, expiry)| now < *expiry);
        entries.insert(id, (matches_nobody, now + max_age));
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<Uuid, (bool, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ApprovalService {
    /// The ids of the active stops among `visible` whose workspace or requester matches nobody. It
    /// takes at most a second, and omits the stops that it cannot check in that time.
    pub async fn unmatched_stops(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        visible: &[proto::Stop],
    ) -> HashSet<String> {
        let mut unmatched = HashSet::new();
        let Ok(active) = self.stops.active().await else { return unmatched };
        let ids: HashSet<Uuid> = visible.iter().filter_map(|stop| stop.id.parse().ok()).collect();
        let store = self.store.of(caller);
        let deadline = Instant::now() + COUNT_TIMEOUT;

        for stop in active.of(namespace).iter().rev() {
            if !ids.contains(&stop.id) || !stop.has_name() {
                continue;
            }

            let mut matches_nobody = self.stop_matches.get(stop.id);
            if matches_nobody.is_none() && Instant::now() < deadline {
                let check = timeout_at(deadline, store.match_stop(stop, caller.policy().people()));
                matches_nobody = log_failure(check.await).map(|matched| matched.is_nobody());
                let max_age = if matches_nobody.is_some() { MAX_AGE } else { RETRY_DELAY };
                self.stop_matches.insert(stop.id, matches_nobody == Some(true), max_age);
            }
            if matches_nobody == Some(true) {
                unmatched.insert(stop.id.to_string());
            }
        }
        unmatched
    }
}

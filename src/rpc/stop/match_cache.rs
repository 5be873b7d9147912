//! Which active stops match nobody. Every page's banner asks, so the answers are cached.

use std::{
    collections::{HashMap, HashSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use approval_api::{names::Namespace, proto};
use approval_core::approval::stop_match::StopMatch;
use approval_engine::auth::Caller;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::impact::{COUNT_TIMEOUT, log_failure};
use crate::rpc::ApprovalService;

/// An answer changes only with the tree, the policy's people, or retention.
const MAX_AGE: Duration = Duration::from_secs(30);

/// How long a failed check is not repeated, so that it doesn't delay every page.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// For each stop, whether it matches anybody, and when that answer expires.
#[derive(Default)]
pub(crate) struct MatchCache(Mutex<HashMap<Uuid, (StopMatch, Instant)>>);

impl MatchCache {
    fn get(&self, id: Uuid) -> Option<StopMatch> {
        let (matched, expiry) = *self.entries().get(&id)?;
        if Instant::now() < expiry { Some(matched) } else { None }
    }

    fn insert(&self, id: Uuid, matched: StopMatch, max_age: Duration) {
        let now = Instant::now();
        let mut entries = self.entries();
        entries.retain(|_, (_, expiry)| now < *expiry);
        entries.insert(id, (matched, now + max_age));
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<Uuid, (StopMatch, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ApprovalService {
    /// Whether each active stop of a name among `visible` matches anybody, by the stop's id. It
    /// takes at most a second, and the stops that it cannot check in that time are `Unchecked`.
    pub async fn match_stops(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        visible: &[proto::Stop],
    ) -> HashMap<String, StopMatch> {
        let mut found = HashMap::new();
        let Ok(active) = self.stops.active().await else { return found };
        let ids: HashSet<Uuid> = visible.iter().filter_map(|stop| stop.id.parse().ok()).collect();
        let store = self.store.of(caller);
        let deadline = Instant::now() + COUNT_TIMEOUT;

        for stop in active.of(namespace).iter().rev() {
            if !ids.contains(&stop.id) || !stop.has_name() {
                continue;
            }

            let mut matched = self.stop_matches.get(stop.id);
            if matched.is_none() && Instant::now() < deadline {
                let check = timeout_at(deadline, store.match_stop(stop, caller.policy().people()));
                matched = log_failure(check.await);
                let max_age = if matched.is_some() { MAX_AGE } else { RETRY_DELAY };
                self.stop_matches.insert(stop.id, matched.unwrap_or(StopMatch::Unchecked), max_age);
            }
            found.insert(stop.id.to_string(), matched.unwrap_or(StopMatch::Unchecked));
        }
        found
    }
}

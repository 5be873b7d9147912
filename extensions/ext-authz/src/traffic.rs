//! Counts the requests that proxies ask about. The counts are kept in memory and stored every few
//! seconds, so no request waits for the database. A crash loses the counts of the last few seconds.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use approval_api::names::{BackendName, Namespace, Principal};
use approval_core::traffic::{
    Count, FieldNames, Group, MAX_GROUPS, RefusalRule, Tally, TrafficOutcome,
};
use approval_routes::{HttpRequest, backend::Backend, field_names, header_names};
use approval_runtime::telemetry::metrics::METRICS;
use approval_service::extension::{StoreError, TrafficCounts};
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

const STORE_INTERVAL: Duration = Duration::from_secs(5);

/// How long logging of a backend's refusals pauses after [`MAX_GROUPS`] of them were logged.
const LOG_BACKOFF: Duration = Duration::from_secs(3_600);

type BackendKey = (Namespace, BackendName);

/// A request that is counted once its outcome is known.
pub(crate) struct CheckedRequest {
    backend: BackendKey,
    group: Group,
    names: FieldNames,
}

impl CheckedRequest {
    pub(crate) fn new(backend: &Backend, group: Group, request: &HttpRequest<'_>) -> Self {
        // Most requests are allowed, and must stay cheap.
        let is_allowed = group.outcome == TrafficOutcome::Allowed;
        let names = if is_allowed { FieldNames::default() } else { field_names(request) };
        Self { backend: (backend.namespace.clone(), backend.name.clone()), group, names }
    }

    /// Replaces the outcome that its route gave it. `rule` is set for a refusal.
    pub(crate) fn set_outcome(&mut self, outcome: TrafficOutcome, rule: Option<RefusalRule>) {
        (self.group.outcome, self.group.rule) = (outcome, rule);
    }

    /// Records that only these headers keep it from matching an open approval.
    pub(crate) fn set_differing_headers(&mut self, headers: &[String]) {
        self.set_outcome(TrafficOutcome::HeadersDiffer, None);
        self.names = header_names(headers);
    }
}

/// This server's counts. Cheap to clone.
#[derive(Clone)]
pub struct Traffic(Arc<Shared>);

struct Shared {
    counts: TrafficCounts,
    unstored: Mutex<HashMap<BackendKey, Tally>>,
    logged: Mutex<HashMap<BackendKey, LoggedRefusals>>,
    /// Held while counts are neither in `unstored` nor in the database.
    storing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct LoggedRefusals {
    groups: HashSet<Group>,
    full_since: Option<Instant>,
}

impl Traffic {
    pub fn new(counts: TrafficCounts) -> Self {
        // A counter must exist at zero, or `rate()` misses its first increase.
        for outcome in TrafficOutcome::ALL {
            METRICS.proxy_requests.with_label_values(&[outcome.as_str()]);
        }
        let unstored = Default::default();
        let logged = Default::default();
        let storing = Default::default();
        Self(Arc::new(Shared { counts, unstored, logged, storing }))
    }

    pub(crate) fn count(&self, CheckedRequest { backend, group, names }: CheckedRequest) {
        METRICS.proxy_requests.with_label_values(&[group.outcome.as_str()]).inc();
        if let Some(rule) = group.rule
            && self.is_first_refusal(&backend, &group)
        {
            tracing::warn!(
                backend = backend.1.as_str(),
                outcome = group.outcome.as_str(),
                rule = rule.as_str(),
                method = group.method,
                route = group.route,
                template = group.target,
                headers = names.headers.join(" "),
                query = names.query.join(" "),
                "the policy does not allow this kind of request; see `{}`",
                approval_display::suggested_command(backend.0.as_str(), "observed")
            );
        }
        let count = Count::once(Timestamp::now(), names);
        self.0.unstored.lock().entry(backend).or_default().add(group, count);
    }

    /// The stored counts of a backend since a time, in no particular order.
    pub(crate) async fn stored(
        &self,
        reader: &Principal,
        backend: &Backend,
        since: Timestamp,
    ) -> Result<Vec<(Group, Count)>, StoreError> {
        self.0.counts.request_groups(reader, &backend.namespace, backend.name.as_str(), since).await
    }

    fn is_first_refusal(&self, backend: &BackendKey, group: &Group) -> bool {
        let mut logged = self.0.logged.lock();
        let logged = logged.entry(backend.clone()).or_default();
        if logged.full_since.is_some_and(|time| time.elapsed() >= LOG_BACKOFF) {
            *logged = LoggedRefusals::default();
        }
        if logged.full_since.is_some() || logged.groups.contains(group) {
            return false;
        }
        logged.groups.insert(group.clone());
        logged.full_since = (logged.groups.len() >= MAX_GROUPS).then(Instant::now);
        true
    }

    /// Stores the counts every few seconds. Never returns: drop the future to stop.
    pub async fn run(self) {
        loop {
            sleep(STORE_INTERVAL).await;
            self.store().await;
        }
    }

    /// Stores everything counted so far. After a failure, it logs the error and keeps the counts
    /// for the next attempt.
    pub async fn store(&self) {
        let _storing = self.0.storing.lock().await;
        let unstored = std::mem::take(&mut *self.0.unstored.lock());
        for (backend, tally) in unstored {
            let counts = tally.into_counts();
            let name = backend.1.as_str();
            match self.0.counts.add_request_groups(&backend.0, name, &counts).await {
                // After a lost response to COMMIT, a retry could count the requests twice.
                Ok(()) | Err(StoreError::Unknown) => {}
                Err(failure) => {
                    failure.log("cannot store the counts of requests yet");
                    let mut unstored = self.0.unstored.lock();
                    let tally = unstored.entry(backend).or_default();
                    counts.into_iter().for_each(|(group, count)| tally.add(group, count));
                }
            }
        }
    }
}

//! Counts and logs the requests that no endpoint for people covers.
//!
//! An endpoint's worker cannot tell, because it knows neither the other endpoints nor the logs that
//! it doesn't follow. So this check has its own lease and cursors, as if it were an endpoint.

use std::time::Duration;

use approval_api::{
    escape::quoted,
    names::{Namespace, WorkspaceId},
    selector::Selector,
};
use approval_core::{
    approval::{EntryKind, EventKind, Request},
    error::Error,
};
use approval_runtime::telemetry::metrics::METRICS;
use approval_service::extension::{
    deliveries::{Deliveries, EndpointLease, LEASE, LoggedEvent, Position, TailPage},
    log_retry,
};
use jiff::Timestamp;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::{config::NotifyConfig, routing::RequestFilter, worker::MAX_READ_SIZE};

/// The check's name in the table of endpoints. No configured endpoint can have it.
pub const COVERAGE_ENDPOINT: &str = "*coverage";

/// A requester must not be able to flood the log. The metric counts every request.
const MAX_LINES_PER_MINUTE: usize = 10;

/// The filters of the endpoints for people.
struct Coverage(Vec<NotifyConfig>);

impl Coverage {
    /// Whether anybody is notified of a request, at once or when it escalates to an ancestor.
    /// `path` is its workspace and the ancestors.
    fn covers(&self, request: &Request, path: &[WorkspaceId]) -> bool {
        let Request { namespace, operation, approvers_from, .. } = request;
        self.0.iter().any(|endpoint| {
            let announced_in = if selects(endpoint, EventKind::Requested) {
                path
            } else if selects(endpoint, EventKind::Escalated) {
                path.get(1..).unwrap_or_default()
            } else {
                &[]
            };
            endpoint.namespaces.selects(namespace)
                && announced_in.iter().any(|workspace| endpoint.workspaces.selects(workspace))
                && RequestFilter::of(endpoint).matches(
                    namespace,
                    Some(&operation.action),
                    approvers_from,
                )
        })
    }

    /// The namespaces of each endpoint that gets all their requests. Those logs need not be read.
    fn complete(&self) -> impl Iterator<Item = &Selector<Namespace>> {
        let unfiltered = self.0.iter().filter(|endpoint| {
            selects(endpoint, EventKind::Requested)
                && endpoint.workspaces == Selector::All
                && RequestFilter::of(endpoint).matches_everything()
        });
        unfiltered.map(|endpoint| &endpoint.namespaces)
    }
}

fn selects(endpoint: &NotifyConfig, kind: EventKind) -> bool {
    endpoint.selected_events().selects(&EntryKind::Approval(kind))
}

pub(super) struct CoverageCheck {
    coverage: Coverage,
    store: Deliveries,
    poll_interval: Duration,
    /// Earlier requests were routed by a configuration that this server doesn't know.
    start: Instant,
    draining: CancellationToken,
}

impl CoverageCheck {
    /// `None` if there are no endpoints for people, or if one of them gets every request.
    pub(super) fn new<'a>(
        endpoints: impl Iterator<Item = &'a NotifyConfig>,
        store: Deliveries,
        poll_interval: Duration,
        start: Instant,
        draining: CancellationToken,
    ) -> Option<Self> {
        let for_people = endpoints.filter(|endpoint| endpoint.is_for_approvers());
        let coverage = Coverage(for_people.cloned().collect());
        if coverage.0.is_empty() || coverage.complete().any(|logs| *logs == Selector::All) {
            return None;
        }
        Some(Self { coverage, store, poll_interval, start, draining })
    }

    /// Checks new requests whenever no other server does, until this one shuts down.
    pub(super) async fn run(&self) {
        let mut lines = LineLimit { since: Instant::now(), count: 0 };
        while !self.draining.is_cancelled() {
            if let Err(error) = self.run_with_lease(&mut lines).await {
                log_retry(&error, "cannot check yet whether an endpoint covers each request");
            }
            self.draining.run_until_cancelled(sleep(self.poll_interval)).await;
        }
    }

    async fn run_with_lease(&self, lines: &mut LineLimit) -> Result<(), Error> {
        let Some(lease) = self.store.take_endpoint(COVERAGE_ENDPOINT, false).await? else {
            return Ok(());
        };
        let done = self.draining.run_until_cancelled(self.follow_logs(&lease, lines)).await;
        self.store.extend_lease(&lease, Duration::ZERO).await?;
        done.unwrap_or(Ok(()))
    }

    /// Returns when the lease is lost.
    async fn follow_logs(&self, lease: &EndpointLease, lines: &mut LineLimit) -> Result<(), Error> {
        let store = &self.store;
        let changed = store.changed_logs();
        let mut renewed = Instant::now();
        if !store.begin_cursors(lease, &Selector::All, self.start).await? {
            return Ok(());
        }

        loop {
            let mut logs = match store.take_changed(&changed).await? {
                Selector::Some(logs) if logs.is_empty() => Vec::new(),
                logs => store.logs_with_undelivered_events(lease, &logs).await?,
            };
            logs.retain(|(log, _)| !self.coverage.complete().any(|logs| logs.selects(log)));

            let mut is_behind = false;
            for batch in logs.chunks(MAX_READ_SIZE.into()) {
                let Some(unfinished) = self.check_logs(lease, batch, lines).await? else {
                    return Ok(());
                };
                for log in unfinished {
                    changed.insert(&log);
                    is_behind = true;
                }
            }

            if renewed.elapsed() >= LEASE / 4 {
                renewed = Instant::now();
                if !store.extend_lease(lease, LEASE).await? {
                    return Ok(());
                }
            }
            if !is_behind {
                sleep(self.poll_interval).await;
            }
        }
    }

    /// Checks one page of each log. Returns the logs that have more events, or `None` if the lease
    /// is lost.
    async fn check_logs(
        &self,
        lease: &EndpointLease,
        logs: &[(Namespace, Position)],
        lines: &mut LineLimit,
    ) -> Result<Option<Vec<Namespace>>, Error> {
        let positions: Vec<_> = logs.iter().map(|(log, after)| (log, Some(*after))).collect();
        let tails = self.store.read_tails(&positions, MAX_READ_SIZE.into()).await?;
        let start_time = Timestamp::now().checked_sub(self.start.elapsed()).unwrap_or_default();

        let mut cursors = Vec::new();
        let mut unfinished = Vec::new();
        let mut events = Vec::new();
        for ((namespace, after), TailPage { log, events: page }) in logs.iter().zip(tails) {
            // Events that were deleted or are damaged are skipped. The endpoints report those.
            let end = match &page {
                Ok(page) => page.last().map_or(*after, LoggedEvent::position),
                Err(_) => log.end(),
            };
            if end.revision < log.head {
                unfinished.push(namespace.clone());
            }
            cursors.push((namespace.clone(), end));
            events.extend(page.unwrap_or_default());
        }

        // The cursors move first, so that two servers never count the same request.
        if !self.store.move_cursors(lease, &cursors).await? {
            return Ok(None);
        }
        for logged in &events {
            if let Some(event) = logged.approval_event()
                && event.kind == EventKind::Requested
                && event.time >= start_time
                && !self.coverage.covers(&event.approval.request, &logged.origin)
            {
                report(&event.approval.request, lines);
            }
        }
        Ok(Some(unfinished))
    }
}

fn report(request: &Request, lines: &mut LineLimit) {
    METRICS.notify_uncovered_requests.inc();
    if lines.allows_another(Instant::now()) {
        tracing::warn!(
            namespace = %request.namespace,
            approval = %request.id,
            workspace = %quoted(request.operation.workspace_id.as_str()),
            action = %request.operation.action,
            "nobody is notified of a request; register its workspace, or check the endpoints' filters"
        );
    }
}

/// The number of log lines in the current minute.
struct LineLimit {
    since: Instant,
    count: usize,
}

impl LineLimit {
    fn allows_another(&mut self, now: Instant) -> bool {
        if now >= self.since + Duration::from_mins(1) {
            *self = Self { since: now, count: 0 };
        }
        self.count += 1;
        self.count <= MAX_LINES_PER_MINUTE
    }
}

#[cfg(test)]
mod tests {
    use approval_core::approval::Approval;

    use super::*;

    #[test]
    fn request_is_covered_only_if_all_filters_of_an_endpoint_match() {
        let request = Approval::example().request;
        let path = ["w1", "team"].map(|id| WorkspaceId::parse(id).unwrap());

        for (keys, depth, is_covered, is_complete) in [
            ("", 1, true, true),
            ("namespaces = ['acme']", 2, false, false),
            ("workspaces = ['team']", 2, true, false),
            ("workspaces = ['team']", 1, false, false),
            ("actions = ['another']", 2, false, false),
            ("required_groups = ['corp:dba']", 2, false, false),
            ("events = ['DENIED']", 2, false, false),
            ("events = ['ESCALATED']", 2, true, false),
            ("events = ['ESCALATED']", 1, false, false),
        ] {
            let text = format!("name = 'chat'\nkind = 'slack'\nurl_file = 'url'\n{keys}");
            let coverage = Coverage(vec![toml::from_str(&text).unwrap()]);

            assert_eq!(coverage.covers(&request, &path[..depth]), is_covered, "{keys}");
            let skips_log = coverage.complete().any(|logs| logs.selects(&request.namespace));
            assert_eq!(skips_log, is_complete, "{keys}");
        }
    }

    #[test]
    fn flood_of_requests_gets_a_few_lines_each_minute() {
        let start = Instant::now();
        let mut lines = LineLimit { since: start, count: 0 };

        let logged = (0..100).filter(|_| lines.allows_another(start)).count();

        assert_eq!(logged, MAX_LINES_PER_MINUTE);
        assert!(lines.allows_another(start + Duration::from_mins(1)));
    }
}

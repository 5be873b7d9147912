//! Sends every event to a webhook: each namespace's in order, and several namespaces' at once. They
//! share the statements that read events and save cursors.

use std::{collections::HashMap, mem, time::Duration};

use approval_api::{names::Namespace, proto::Event};
use approval_core::{
    approval::{Entry, stop_visibility::StopFilter},
    error::Error,
};
use approval_service::{
    extension::deliveries::{
        Backlog, Deliveries, EndpointLease, LoggedEvent, Position, Retry, TailPage,
    },
    proto::{self, convert},
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use jiff::Timestamp;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    Webhook,
    schedule::{PROBE_INTERVAL, Pass, PassEnd, Schedule},
};
use crate::{
    delivery::SendError,
    worker::{EndpointWorker, MAX_READ_SIZE, wake_ups::WakeUps},
};

/// A pass starts no further request after this long, so that other namespaces get theirs.
const MAX_PASS_DURATION: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Progress {
    schedule: Schedule,
    /// The events for the next passes. Each poll drops them, because they may have been erased.
    read_ahead: HashMap<Namespace, TailPage>,
    /// Each poll or wake-up saves these. After a crash, their events are sent again, with the same
    /// ids.
    unsaved_cursors: HashMap<Namespace, (Position, Option<Retry>)>,
    /// Whether the polls have to look for retries.
    may_have_stuck_logs: bool,
}

impl Progress {
    /// The events for a pass. If it has to read them, it also reads those for the next passes.
    async fn take_events(
        &mut self,
        store: &Deliveries,
        backlog: &Backlog,
    ) -> Result<TailPage, Error> {
        if !self.read_ahead.contains_key(&backlog.namespace) {
            let mut logs = self.schedule.upcoming(usize::from(MAX_READ_SIZE) - 1);
            logs.push((&backlog.namespace, Some(backlog.cursor)));
            let tails = store.read_tails(&logs, MAX_READ_SIZE.into()).await?;
            self.read_ahead = logs.into_iter().map(|(log, _)| log.clone()).zip(tails).collect();
        }
        let mut tail = self.read_ahead.remove(&backlog.namespace);
        // A shared read can leave out large events, and a pass without any would end the backoff.
        if let Some(TailPage { log, events: Ok(events) }) = &tail
            && events.is_empty()
            && backlog.cursor.revision < log.head
        {
            let alone = [(&backlog.namespace, Some(backlog.cursor))];
            tail = store.read_tails(&alone, 1).await?.pop();
        }
        tail.ok_or_else(|| Error::internal("a log was not read"))
    }

    /// Returns false if the lease is lost.
    async fn save_cursors(
        &mut self,
        store: &Deliveries,
        lease: &EndpointLease,
    ) -> Result<bool, Error> {
        let unsaved = mem::take(&mut self.unsaved_cursors);
        let cursors: Vec<_> =
            unsaved.iter().map(|(log, (cursor, retry))| (log.as_str(), *cursor, *retry)).collect();
        Ok(cursors.is_empty() || store.set_cursors(lease, &cursors).await?)
    }
}

impl EndpointWorker {
    /// Sends the events of all logs. Returns when the lease is lost, or the server shuts down.
    pub(crate) async fn send_events(
        &self,
        lease: &EndpointLease,
        webhook: &Webhook,
    ) -> Result<(), Error> {
        let mut progress = Progress { may_have_stuck_logs: true, ..Default::default() };
        let mut passes = FuturesUnordered::new();
        let mut next_poll = Instant::now();
        let mut wake_ups = WakeUps::for_webhook(&self.changed);
        let mut is_woken = false;

        while !self.draining.is_cancelled() {
            let is_poll_due = Instant::now() >= next_poll;
            if mem::take(&mut is_woken) || is_poll_due {
                // First, because a namespace that has caught up resumes from its saved cursor.
                if !progress.save_cursors(&self.store, lease).await? {
                    return Ok(());
                }
                for (namespace, cursor) in self.undelivered_logs(lease).await? {
                    progress.schedule.insert(Backlog { namespace, cursor, failures: 0 });
                }
            }
            if is_poll_due {
                progress.read_ahead.clear();
                self.poll_stuck_logs(lease, &mut progress).await?;
                next_poll = Instant::now() + self.delays.poll_interval;
            }

            while let Some(backlog) = progress.schedule.start_pass(Instant::now()) {
                let tail = progress.take_events(&self.store, &backlog).await?;
                // A pass must not read the database. It is not polled while this loop waits for a
                // connection, so it would never release its own.
                let events = tail.events.as_deref().unwrap_or_default();
                let stops =
                    self.endpoint.stop_filter(&self.store, &backlog.namespace, events).await?;
                passes.push(self.run_pass(webhook, backlog, tail, stops));
            }

            tokio::select! {
                Some(pass) = passes.next() => self.finish_pass(&mut progress, pass),
                () = wake_ups.next(|log| self.needs_queueing(&progress.schedule, log)) => {
                    is_woken = true;
                }
                () = sleep_until(next_poll) => {}
                () = sleep(PROBE_INTERVAL), if progress.schedule.is_receiver_down() => {}
                () = self.draining.cancelled() => {}
            }
        }

        // A request that hangs may outlast the shutdown, so the other cursors don't wait for it.
        while progress.save_cursors(&self.store, lease).await?
            && let Some(pass) = passes.next().await
        {
            self.finish_pass(&mut progress, pass);
        }
        Ok(())
    }

    /// A scheduled namespace gets its new events anyway, and a wake-up would pause its requests.
    fn needs_queueing(&self, schedule: &Schedule, namespace: &Namespace) -> bool {
        self.endpoint.namespaces.selects(namespace) && !schedule.contains(namespace)
    }

    /// Queues the namespaces whose backoff is over, and reports the oldest undelivered event.
    async fn poll_stuck_logs(
        &self,
        lease: &EndpointLease,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        let schedule = &mut progress.schedule;
        let mut oldest = schedule.oldest_event_time();
        if progress.may_have_stuck_logs {
            match self.store.stuck_logs(lease, &self.endpoint.namespaces).await? {
                Some(stuck) => {
                    stuck.due.into_iter().for_each(|backlog| schedule.insert(backlog));
                    oldest = oldest.into_iter().chain(stuck.oldest_event_time).min();
                }
                None => {
                    progress.may_have_stuck_logs = false;
                    self.outage.record_success();
                }
            }
        }
        self.metrics.waiting_since.set(oldest.map_or(0, Timestamp::as_second));
        Ok(())
    }

    async fn run_pass(
        &self,
        webhook: &Webhook,
        backlog: Backlog,
        tail: TailPage,
        stops: StopFilter,
    ) -> Pass {
        let mut pass =
            Pass { backlog, has_delivered: false, event_time: None, end: PassEnd::HasMore };
        pass.end =
            self.send_page(webhook, &mut pass, tail, &stops).await.unwrap_or_else(PassEnd::Failed);
        pass
    }

    /// Makes one attempt for each event, and moves the pass's cursor past those that succeed.
    async fn send_page(
        &self,
        webhook: &Webhook,
        pass: &mut Pass,
        tail: TailPage,
        stops: &StopFilter,
    ) -> Result<PassEnd, SendError> {
        let deadline = Instant::now() + MAX_PASS_DURATION;
        let namespace = &pass.backlog.namespace;
        let page = self.page(namespace, pass.backlog.cursor, tail).map_err(SendError::retryable)?;
        pass.backlog.cursor = page.start;

        for logged in page.events {
            let ancestor_move = self.endpoint.ancestor_move(&logged, stops);
            if ancestor_move.is_some() || self.endpoint.subscribes_to_entry(&logged, stops) {
                if self.draining.is_cancelled() || Instant::now() >= deadline {
                    return Ok(PassEnd::HasMore);
                }
                pass.event_time = Some(logged.entry.time());
                let event = match &ancestor_move {
                    Some(moved) => convert::ancestor_move(namespace, logged.revision, moved),
                    None => self.visible_event(namespace, &logged).map_err(SendError::retryable)?,
                };
                send_event(webhook, &event, logged.tag).await?;
                self.metrics.delivered.inc();
                pass.has_delivered = true;
            }

            pass.backlog.cursor = logged.position();
        }
        Ok(if page.has_more { PassEnd::HasMore } else { PassEnd::CaughtUp })
    }

    /// An event without what the endpoint may not read.
    fn visible_event(&self, namespace: &Namespace, logged: &LoggedEvent) -> Result<Event, Error> {
        let endpoint = &self.endpoint;
        let visible = match &logged.entry {
            Entry::Stop(event) => &Entry::Stop(event.redacted(&logged.path, endpoint.roots())),
            Entry::Workspace(event) => {
                &Entry::Workspace(event.redacted(|path| endpoint.covers(path)))
            }
            Entry::Approval(_) | Entry::BudgetUsed(_) => &logged.entry,
        };
        convert::event(namespace, logged.revision, visible, &logged.annotations, &self.policy.get())
    }

    fn finish_pass(&self, progress: &mut Progress, pass: Pass) {
        let namespace = &pass.backlog.namespace;
        let retry = pass.retry(self.delays.first_retry, Instant::now());
        progress.may_have_stuck_logs |= retry.is_some();
        progress.unsaved_cursors.insert(namespace.clone(), (pass.backlog.cursor, retry));
        match &pass.end {
            // Polls and wake-ups ignored the events that were appended during the pass.
            PassEnd::CaughtUp => self.changed.insert(namespace),
            PassEnd::HasMore => {}
            PassEnd::Failed(failure) => self.report_failure(&pass, failure),
        }
        progress.schedule.finish_pass(pass);
    }

    fn report_failure(&self, pass: &Pass, failure: &SendError) {
        self.metrics.failed.inc();
        if self.metrics.waiting_since.get() == 0 {
            self.metrics.waiting_since.set(pass.event_time.map_or(0, Timestamp::as_second));
        }
        let namespace = &pass.backlog.namespace;
        let revision = pass.backlog.cursor.revision + 1;
        let why = format!("namespace {namespace} is stuck at revision {revision}: {failure}");
        // An ongoing outage logs only once a minute, but each stuck event must be named.
        if self.outage.is_ongoing() && (pass.has_delivered || pass.backlog.failures == 0) {
            tracing::warn!(endpoint = self.endpoint.name, "{why}");
        }
        self.record_outage(failure, &why);
    }
}

/// Sends an event as protobuf JSON.
async fn send_event(webhook: &Webhook, event: &Event, tag: i64) -> Result<(), SendError> {
    // A restored database reuses revisions for other events, so the tag distinguishes them.
    let id = format!("event-{}-{}-{tag:016x}", event.namespace, event.revision);
    webhook.send(&id, &proto::line(event).map_err(SendError::retryable)?).await
}

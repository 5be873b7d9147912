//! Reads the logs' new events and the outdated messages into the planner's state.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::Arc,
};

use approval_api::names::Namespace;
use approval_core::{
    approval::{
        self, ApprovalKey, CancelCause, Entry, EventKind, deadlines::is_reminder, stage::Stage,
    },
    error::Error,
};
use approval_policy::{Policy, severity::Severity};
use approval_service::extension::{
    StoreError,
    deliveries::{EndpointLease, LoggedEvent, Outdated, Position},
    log_retry,
};
use jiff::Timestamp;
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    drafts::Drafts,
    source::Source,
    state::{OutdatedMessage, State, Trigger, Unsent},
    texts::ApprovalEvent,
};
use crate::{
    channels::Capabilities,
    worker::{EndpointWorker, MAX_READ_SIZE},
};

/// How many poll intervals pass between two reads of the table, if this server has changed nothing.
/// A server that has lost the lease may still record an edit.
const POLLS_PER_SWEEP: u32 = 10;

/// It keeps what the steps need, but the planner does not.
pub(super) struct Reader<'a> {
    worker: &'a EndpointWorker,
    lease: &'a EndpointLease,
    channel: Capabilities,
    /// How far each log was read, unless that is its saved cursor.
    positions: HashMap<Namespace, Position>,
    /// The logs that the last read did not finish, in the order in which to continue.
    unread: VecDeque<(Namespace, Position)>,
    /// The logs whose last read found at least a page of events that may need no message.
    busy: HashSet<Namespace>,
    /// How many events the last read has passed, in all logs.
    passed_events: usize,
    pub(super) drafts: Drafts,
    /// The approvals whose rows may lack an event that was read.
    changed: HashSet<ApprovalKey>,
    outdated: Vec<Outdated>,
    /// When to read the outdated messages again. `None`: at once.
    next_sweep: Option<Instant>,
    /// The policy that the messages about pending requests show. `None` if that is unknown.
    shown_policy: Option<Arc<Policy>>,
}

/// The events of one page that people will read about.
#[derive(Default)]
struct Selection<'a> {
    /// At most one for each approval.
    events: Vec<ApprovalEvent<'a>>,
    /// For each approval, the last event that the endpoint subscribes to.
    triggers: HashMap<Uuid, Trigger>,
}

impl<'a> Reader<'a> {
    pub(super) async fn start(
        worker: &'a EndpointWorker,
        lease: &'a EndpointLease,
        channel: Capabilities,
    ) -> Result<Self, Error> {
        if channel.tracks_messages() {
            worker.store.advance_all_announcements(lease).await?;
        }
        Ok(Self {
            worker,
            lease,
            channel,
            positions: HashMap::new(),
            unread: VecDeque::new(),
            busy: HashSet::new(),
            passed_events: 0,
            drafts: Drafts::default(),
            changed: HashSet::new(),
            outdated: Vec::new(),
            next_sweep: None,
            shown_policy: None,
        })
    }

    /// Brings the state up to date, and returns the time at which it is.
    pub(super) async fn read(&mut self, state: &mut State) -> Result<Instant, Error> {
        self.passed_events = 0;
        self.read_logs(state).await?;
        if self.channel.tracks_messages() {
            self.notice_reload(state).await?;
            self.read_table(state).await?;
        }

        let now = Instant::now();
        self.route(state, now).await?;
        self.drafts.retain_unsent(state);
        self.report_oldest_event(state);
        Ok(now)
    }

    /// Whether the next read would find events without waiting.
    pub(super) fn has_more(&self, state: &State) -> bool {
        !self.unread.is_empty() && !state.is_full()
    }

    /// Whether the last read has found at least a page of events.
    pub(super) fn is_flooded(&self) -> bool {
        self.passed_events >= usize::from(MAX_READ_SIZE)
    }

    pub(super) fn table_has_changed(&mut self) {
        self.next_sweep = None;
    }

    /// Returns false if the lease is lost.
    pub(super) async fn save_cursors(&mut self, state: &State) -> Result<bool, Error> {
        let sent = state.take_sent(&mut self.positions);
        Ok(sent.is_empty() || self.worker.store.move_cursors(self.lease, &sent).await?)
    }

    /// The rows of these requests.
    pub(super) fn outdated(&self, ids: &[Uuid]) -> Vec<Outdated> {
        let ids: HashSet<&Uuid> = ids.iter().collect();
        self.outdated.iter().filter(|row| ids.contains(&row.latest.key.1)).cloned().collect()
    }

    /// Reads the logs until they end, the digest is full, or the time is up. They take turns, so
    /// that one namespace cannot keep the others out of a message.
    async fn read_logs(&mut self, state: &mut State) -> Result<(), Error> {
        let worker = self.worker;
        for (namespace, cursor) in worker.undelivered_logs(self.lease).await? {
            if !state.backlogs.contains(&namespace) {
                let position = self.positions.get(&namespace).copied().unwrap_or(cursor);
                self.unread.push_back((namespace, position));
            }
        }

        let deadline = Instant::now() + worker.delays.max_read_duration;
        // Each log is read once despite the deadline, so that a restore's stops share a message.
        let mut first_reads = self.unread.len();
        while self.has_more(state)
            && (first_reads > 0 || Instant::now() < deadline)
            && !worker.draining.is_cancelled()
        {
            let count = self.unread.len().min(usize::from(MAX_READ_SIZE));
            first_reads = first_reads.saturating_sub(count);
            let mut batch: Vec<_> = self.unread.drain(..count).collect();
            for (namespace, after) in &mut batch {
                if Instant::now() < deadline && self.busy.remove(namespace) {
                    *after = self.skim(state, namespace, *after).await?;
                }
            }
            self.read_pages(state, batch).await?;
        }

        state.backlogs = self.unread.iter().map(|(log, _)| log.clone()).collect();
        Ok(())
    }

    /// Passes over the next events that need no message, and returns the position after them.
    async fn skim(
        &mut self,
        state: &mut State,
        namespace: &Namespace,
        after: Position,
    ) -> Result<Position, Error> {
        // Only the whole event says whether a cancellation has decided its request.
        let mut unwanted = EventKind::ALL.to_vec();
        unwanted.retain(|kind| {
            *kind != EventKind::Cancelled && !self.worker.endpoint.selects_kind(*kind)
        });
        let events = self.worker.store.skim_events(namespace, after, &unwanted).await?;
        self.passed_events += events.len();

        for event in events.iter().filter(|event| event.state != approval::State::Pending) {
            state.end_request(event.approval_id, is_verdict(event.kind));
            if self.channel.tracks_messages() {
                self.changed.insert((namespace.clone(), event.approval_id));
            }
        }
        if events.len() >= usize::from(MAX_READ_SIZE) {
            self.busy.insert(namespace.clone());
        }
        Ok(events.last().map_or(after, |event| event.position))
    }

    async fn read_pages(
        &mut self,
        state: &mut State,
        batch: Vec<(Namespace, Position)>,
    ) -> Result<(), Error> {
        let logs: Vec<_> = batch.iter().map(|(log, after)| (log, Some(*after))).collect();
        let tails = self.worker.store.read_tails(&logs, MAX_READ_SIZE.into()).await?;

        for ((namespace, after), tail) in batch.into_iter().zip(tails) {
            let erasures = tail.log.erasures;
            let head = tail.log.head;
            let page = match self.worker.page(&namespace, after, tail) {
                Ok(page) => page,
                // The next sweep retries it.
                Err(error) => {
                    log_retry(&error, &format!("cannot read the event log of {namespace}"));
                    continue;
                }
            };

            self.add_page(state, &namespace, erasures, &page.events).await?;
            self.passed_events += page.events.len();
            let end = page.events.last().map_or(page.start, LoggedEvent::position);
            self.positions.insert(namespace.clone(), end);
            let mut approvals = page.events.iter().filter_map(LoggedEvent::approval_event);
            if head - end.revision >= i64::from(MAX_READ_SIZE)
                && approvals.any(|event| event.approval.state() != approval::State::Pending)
            {
                self.busy.insert(namespace.clone());
            }
            if page.has_more {
                self.unread.push_back((namespace, end));
            }
        }
        Ok(())
    }

    async fn add_page(
        &mut self,
        state: &mut State,
        namespace: &Namespace,
        erasures: i64,
        events: &[LoggedEvent],
    ) -> Result<(), Error> {
        let worker = self.worker;
        let stops = worker.endpoint.stop_filter(&worker.store, namespace, events).await?;
        let mut selection = Selection::default();
        for logged in events {
            match &logged.entry {
                Entry::Approval(event) => self.select((event, logged), &mut selection, state),
                Entry::Stop(event) => {
                    if worker.endpoint.subscribes_to_stop(logged, &stops) {
                        state.stops.push(Source::new(namespace, logged, erasures), event);
                    }
                }
                Entry::Workspace(_) | Entry::BudgetUsed(_) => {}
            }
        }

        let policy = worker.policy.get();
        for (event, logged) in selection.events {
            let approval = &event.approval;
            let operation = &approval.request.operation;
            let id = approval.id();
            let earlier = state.unsent.get(&id).map(|unsent| &unsent.trigger);
            let Some(&trigger) = selection.triggers.get(&id).or(earlier) else { continue };

            let is_pending = approval.state() == approval::State::Pending;
            let unsent = Unsent {
                namespace: namespace.clone(),
                is_pending,
                is_severe: is_pending && policy.severity(&approval.request) == Severity::High,
                trigger,
                requested_by: operation.requested_by.clone(),
                on_behalf_of: operation.on_behalf_of.clone(),
                route: None,
            };
            state.add_unsent(id, unsent, Instant::now());
            self.drafts.insert(event, logged, Source::new(namespace, logged, erasures));
        }

        self.drafts.retain_unsent(state);
        self.drafts.limit_memory(worker).await
    }

    /// Selects an event if people must read about it, and drops what the event makes pointless.
    fn select<'e>(
        &mut self,
        (event, logged): ApprovalEvent<'e>,
        selection: &mut Selection<'e>,
        state: &mut State,
    ) {
        let approval = &event.approval;
        let id = approval.id();
        if approval.state() != approval::State::Pending {
            let was_decided = is_verdict(event.kind)
                || matches!(approval.cancellation(), Some(CancelCause::Denial(_)));
            state.end_request(id, was_decided);
            selection.events.retain(|(earlier, _)| {
                earlier.approval.id() != id || earlier.approval.state() != approval::State::Pending
            });
        }

        // A new request has no row yet, and no message shows an additional reason.
        if self.channel.tracks_messages()
            && !matches!(event.kind, EventKind::Requested | EventKind::ReasonAdded)
        {
            self.changed.insert(approval.key());
        }

        let worker = self.worker;
        let is_wanted = worker.endpoint.subscribes_to(event, logged)
            && worker.endpoint.recipient.as_ref().is_none_or(|person| {
                person.gets(event, &logged.origin, &worker.team.borrow(), &worker.policy.get())
            });
        if is_wanted {
            let trigger = Trigger { revision: logged.revision, is_reminder: is_reminder(event) };
            selection.triggers.insert(id, trigger);
        }

        // An unsent message must have the current warnings and count of approvals.
        let changes_text = matches!(
            event.kind,
            EventKind::MarkedStale | EventKind::Reviewed | EventKind::VerdictVoided
        );
        let is_unsent = state.unsent.contains_key(&id)
            || selection.events.iter().any(|(earlier, _)| earlier.approval.id() == id);
        if is_wanted || changes_text && is_unsent {
            selection.events.retain(|(earlier, _)| earlier.approval.id() != id);
            selection.events.push((event, logged));
        }
    }

    /// The policy decides whether a message says that its request cannot be approved. A reload has
    /// no event, and the previous holder of the lease may have had another policy.
    async fn notice_reload(&mut self, state: &State) -> Result<(), Error> {
        let policy = self.worker.policy.get();
        let is_current =
            self.shown_policy.as_ref().is_some_and(|shown| Arc::ptr_eq(shown, &policy));
        // An edit that is on its way would mark its message as current again.
        if is_current || !(self.channel.is_chat && self.channel.edits) || state.background.is_some()
        {
            return Ok(());
        }

        self.worker.store.outdate_pending_messages(self.lease).await?;
        self.shown_policy = Some(policy);
        self.table_has_changed();
        Ok(())
    }

    /// The rows advance before the cursors move, so that a crash cannot lose an outdated message.
    async fn read_table(&mut self, state: &mut State) -> Result<(), Error> {
        let changed: Vec<ApprovalKey> = self.changed.drain().collect();
        let has_advanced = self.worker.store.advance_announcements(self.lease, &changed).await?;
        if !has_advanced && self.next_sweep.is_some_and(|time| Instant::now() < time) {
            return Ok(());
        }

        // Stops and requests are posted even if this fails.
        let mut polls = POLLS_PER_SWEEP;
        self.outdated = self.outdated_rows().await.unwrap_or_else(|error| {
            error.log("cannot read the outdated messages yet");
            polls = 1;
            Vec::new()
        });
        self.next_sweep = Some(Instant::now() + polls * self.worker.delays.poll_interval);

        let messages = self.outdated.iter().map(|row| OutdatedMessage {
            id: row.latest.key.1,
            is_own: row.message.is_some(),
            is_pending: row.latest.stage == Stage::PENDING,
        });
        state.set_outdated(messages.collect(), self.channel, Instant::now());
        Ok(())
    }

    async fn outdated_rows(&self) -> Result<Vec<Outdated>, StoreError> {
        let store = &self.worker.store;
        if !(self.channel.is_chat && self.channel.edits) {
            return store.outdated_announcements(self.lease, None).await;
        }
        // A read is limited, and rows that wait for a follow-up must not hide those to edit.
        let mut rows = store.outdated_announcements(self.lease, Some(true)).await?;
        rows.extend(store.outdated_announcements(self.lease, Some(false)).await?);
        Ok(rows)
    }

    /// Looks up what was already posted about the requests that are due.
    async fn route(&self, state: &mut State, now: Instant) -> Result<(), Error> {
        let ids = state.unrouted(self.channel, now);
        if ids.is_empty() {
            return Ok(());
        }
        let drafts = ids.iter().filter_map(|id| self.drafts.get(*id).ok());
        let keys: Vec<ApprovalKey> = drafts.map(|draft| draft.shown.key.clone()).collect();
        let posts = self.worker.store.posts(self.lease, &keys).await?;

        let policy = self.worker.policy.get();
        state.recipients.expire(now);
        for id in ids {
            if let Err(skipped) =
                state.route(id, posts.get(&id), self.channel, policy.people(), now)
            {
                skipped.counter(&self.worker.endpoint.name).inc();
            }
        }
        Ok(())
    }

    fn report_oldest_event(&self, state: &State) {
        let times = [self.drafts.oldest_event_time(), state.stops.oldest_event_time()];
        let oldest = times.into_iter().flatten().min();
        self.worker.metrics.waiting_since.set(oldest.map_or(0, Timestamp::as_second));
    }
}

fn is_verdict(kind: EventKind) -> bool {
    matches!(kind, EventKind::Approved | EventKind::Denied)
}

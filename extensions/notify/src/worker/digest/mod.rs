//! Keeps notifications for people infrequent: a burst becomes one message, and requests that are
//! already decided are omitted.

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    mem,
    time::Duration,
};

use approval_api::names::{Namespace, OnBehalfOf, Principal};
use approval_core::{
    approval::{
        ApprovalKey, CancelCause, Entry, Event, EventKind, State,
        stop::{StopEvent, is_everywhere},
        stop_match::StopMatch,
    },
    error::Error,
};
use approval_service::extension::{
    deliveries::{EndpointLease, Position, Shown},
    log_retry,
};
use jiff::Timestamp;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use self::separate_posts::{Limits, Plan};
use super::{
    EndpointWorker, blocking,
    corrections::{Activity, Due, Signals},
    source::{Source, reread_erased},
    stop_queue::StopQueue,
    wake_ups::WakeUps,
};
use crate::{
    Delays,
    delivery::Backoff,
    endpoint::Channel,
    message::{Message, Section, StopFindings},
};

mod allowance;
mod reading;
mod recipients;
mod separate_posts;

/// The maximum number of approvals in one message. The others are in the next one.
const MAX_SECTIONS_PER_MESSAGE: usize = 1_000;

/// The maximum total size of their parameters, which are kept only to find outliers.
const MAX_PARAMETER_BYTES_PER_MESSAGE: usize = 2 * 1024 * 1024;

/// How long the message about a stop waits to learn whether the stop matches anybody.
const STOP_MATCH_TIMEOUT: Duration = Duration::from_secs(2);

/// What a digest has to say about one approval.
struct Item {
    section: Section,
    source: Source,
    /// The event that the section shows.
    shown: Shown,
    trigger: Trigger,
    requested_by: Principal,
    on_behalf_of: Option<OnBehalfOf>,
    /// For the Slack app. `None` until the item is due.
    plan: Option<Plan>,
}

/// The event for which an item is sent. A later event may have replaced its section.
#[derive(Clone, Copy)]
struct Trigger {
    revision: i64,
    is_reminder: bool,
}

/// Which version of a message the receiver has accepted.
#[derive(PartialEq, Eq)]
pub(super) enum Accepted {
    Complete,
    Fallback,
}

/// The events since the last message.
#[derive(Default)]
struct Digest {
    /// How far each log was read.
    positions: HashMap<Namespace, Position>,
    /// The logs that the last read did not finish, in the order of their next turns.
    unread: VecDeque<(Namespace, Position)>,
    /// One item for each approval. The ids are in the order of the requests.
    items: BTreeMap<Uuid, Item>,
    /// Stops and resumes are sent without waiting for more events.
    stops: StopQueue,
    /// The time of the first event in it.
    since: Option<(Timestamp, Instant)>,
    /// The approvals whose rows in `announcements` may lack an event that was read.
    changed: HashSet<ApprovalKey>,
    /// The id of the next ntfy notification. A retry keeps it, and so replaces a notification that
    /// has arrived despite an error.
    sequence_id: Option<Uuid>,
    /// The requests of the previous message that are neither approved nor denied. A withdrawn
    /// request stays, or a requester could make the phone ring every few seconds.
    undecided: HashSet<Uuid>,
}

impl Digest {
    fn sections(&self) -> impl Iterator<Item = &Section> {
        self.items.values().map(|item| &item.section)
    }

    fn shown(&self) -> Vec<Shown> {
        self.items.values().map(|item| item.shown.clone()).collect()
    }

    fn activity(&self, backoff: &Backoff) -> Activity {
        if !self.stops.is_empty() || !self.items.is_empty() && backoff.failures > 0 {
            Activity::Sending
        } else if self.items.is_empty() {
            Activity::Idle
        } else {
            Activity::Collecting
        }
    }

    /// Whether a request must not wait for the message interval: it has high severity, or the
    /// approvers have dealt with the previous message.
    fn skips_interval(&self) -> bool {
        let mut requests = self.sections().filter(|section| section.is_pending());
        requests.any(|request| request.is_severe || self.undecided.is_empty())
    }

    /// Beyond the size limit, the largest requests are announced without being compared. Sending
    /// early instead would let a few large requests skip the message interval.
    fn limit_parameters(&mut self) {
        let mut bytes: usize = self.sections().map(Section::parameter_bytes).sum();
        while bytes > MAX_PARAMETER_BYTES_PER_MESSAGE
            && let Some(largest) =
                self.items.values_mut().max_by_key(|item| item.section.parameter_bytes())
        {
            bytes -= largest.section.parameter_bytes();
            largest.section.forget_parameters();
        }
    }

    /// Drops the unsent request for a decision if the event has made it pointless, and updates
    /// `undecided`.
    fn remove_if_settled(&mut self, event: &Event) {
        let approval = &event.approval;
        if approval.state() != State::Pending {
            let item = self.items.get(&approval.id());
            if item.is_some_and(|item| item.section.is_pending()) {
                self.items.remove(&approval.id());
            }
        }

        let is_denied_duplicate = matches!(approval.cancellation(), Some(CancelCause::Denial(_)));
        if is_denied_duplicate || matches!(event.kind, EventKind::Approved | EventKind::Denied) {
            self.undecided.remove(&approval.id());
        }
    }

    fn is_due(&self, last_message: Option<Instant>, delays: Delays) -> bool {
        // A full digest must not wait: further events would not be read, and one may be a stop.
        if self.items.len() >= MAX_SECTIONS_PER_MESSAGE {
            return true;
        }

        let Some((_, since)) = self.since.filter(|_| !self.items.is_empty()) else { return false };
        let is_severe = self.sections().any(|section| section.is_severe);
        if !is_severe && self.is_catching_up() && since.elapsed() < delays.message_interval {
            return false;
        }

        let interval_start = if self.skips_interval() { None } else { last_message };
        Instant::now() >= due(since, interval_start, delays)
    }

    /// Whether every section comes from a log with unread events, which may close its request. One
    /// section from another log is enough to send, so a backlog delays only its own namespace.
    fn is_catching_up(&self) -> bool {
        let unread: HashSet<&Namespace> = self.unread.iter().map(|(log, _)| log).collect();
        self.items.values().all(|item| unread.contains(&item.source.namespace))
    }

    /// Removes the positions of the logs that have no unsent stop or resume.
    fn take_positions(&mut self) -> Vec<(Namespace, Position)> {
        let unsent = self.stops.namespaces();
        self.positions.extract_if(|log, _| !unsent.contains(log)).collect()
    }
}

impl EndpointWorker {
    /// Sends digests for all logs. Returns when the lease is lost, or the server shuts down.
    pub(super) async fn send_digests(
        &self,
        lease: &EndpointLease,
        channel: &Channel,
    ) -> Result<(), Error> {
        if channel.has_announcements() {
            self.store.advance_all_announcements(lease).await?;
        }

        let signals = Signals::default();
        let digests = async {
            let done = self.run_digest_loop(lease, channel, &signals).await;
            signals.finish();
            done
        };
        let corrections = async {
            self.correct_messages(lease, channel, &signals).await;
            Ok(())
        };
        tokio::try_join!(digests, corrections).map(drop)
    }

    async fn run_digest_loop(
        &self,
        lease: &EndpointLease,
        channel: &Channel,
        signals: &Signals,
    ) -> Result<(), Error> {
        let mut digest = Digest::default();
        let mut limits = Limits::default();
        let mut backoff = Backoff::default();
        let mut last_message: Option<Instant> = None;
        let mut skips_stop = false;
        let mut wake_ups = WakeUps::for_chat(&self.changed, self.chats);

        while !self.draining.is_cancelled() {
            self.read_new_events(lease, &mut digest).await?;
            // First, so that the requests that a stop has cancelled are corrected after it is sent.
            signals.set_activity(digest.activity(&backoff));
            self.advance_announcements(lease, channel, signals, &mut digest).await?;

            // Only one in each pass, so that many stops do not delay the requests.
            let sends_stop = !mem::take(&mut skips_stop) && !digest.stops.is_empty();
            let mut sent = Ok(());
            if sends_stop {
                sent = self.send_stop(&mut backoff, channel, &mut digest.stops).await?;
            }

            let mut announced = None;
            if let Channel::SlackApp(app) = channel
                && sent.is_ok()
                && digest.is_due(None, self.delays)
            {
                announced = self
                    .post_separately(lease, app, signals, &mut backoff, &mut digest, &mut limits)
                    .await?;
            }
            if announced.is_none() && sent.is_ok() && digest.is_due(last_message, self.delays) {
                self.refresh_erased(&mut digest).await?;
                let done =
                    self.send_sections(lease, channel, signals, &mut backoff, &mut digest).await?;
                if done.is_ok() {
                    last_message = Some(Instant::now());
                }
                announced = Some(done);
            }
            if let Some(announced) = announced {
                signals.rows_changed();
                sent = announced;
                // A receiver with a rate limit may accept only one message after each delay.
                skips_stop = sends_stop && sent.is_err();
            }

            if let Err(delay) = sent {
                // Requests that are decided meanwhile are omitted from the next attempt.
                self.sleep_unless_draining(delay).await;
                continue;
            }

            signals.set_activity(digest.activity(&backoff));
            if digest.items.is_empty() {
                let positions = digest.take_positions();
                if !positions.is_empty() && !self.store.move_cursors(lease, &positions).await? {
                    return Ok(());
                }
                digest.since = None;
                digest.sequence_id = None;
            }

            self.report_oldest_event(&digest);
            let may_post_more = announced.is_some() && !digest.items.is_empty();
            if digest.stops.is_empty() && digest.unread.is_empty() && !may_post_more {
                // Only chats are woken, because there can be an ntfy topic for every person.
                let namespaces = &self.endpoint.namespaces;
                tokio::select! {
                    () = wake_ups.next(|log| namespaces.selects(log)), if channel.is_chat() => {}
                    () = self.sleep_unless_draining(self.delays.poll_interval) => {}
                }
            }
        }
        Ok(())
    }

    /// It runs before the cursors move, so that no crash can separate an event from its correction.
    async fn advance_announcements(
        &self,
        lease: &EndpointLease,
        channel: &Channel,
        signals: &Signals,
        digest: &mut Digest,
    ) -> Result<(), Error> {
        let changed: Vec<ApprovalKey> = digest.changed.drain().collect();
        if channel.has_announcements() && self.store.advance_announcements(lease, &changed).await? {
            signals.rows_changed();
        }
        Ok(())
    }

    /// Sends the next stop or resume, if there is one. The inner error is the delay before the next
    /// attempt.
    async fn send_stop(
        &self,
        backoff: &mut Backoff,
        channel: &Channel,
        stops: &mut StopQueue,
    ) -> Result<Result<(), Duration>, Error> {
        let Some((source, namespaces)) = stops.next() else { return Ok(Ok(())) };
        // It is read for each attempt, because its names and reason may have been erased.
        let logged = source.read(&self.store).await?;
        let Entry::Stop(event) = &logged.entry else {
            return Err(Error::HistoryChanged);
        };

        let event = event.redacted(&logged.path, self.endpoint.roots());
        let is_unregistered =
            self.store.is_unregistered(&source.namespace, &event.workspace_id).await?;
        let matched = self.match_stop(&event, &namespaces).await;
        let message = Message::of_stop(
            &event,
            StopFindings { is_unregistered, matched },
            &namespaces,
            &self.endpoint.namespaces,
            self.public_url.as_ref(),
        );

        let sent = self.send_message(backoff, channel, &message).await.map(drop);
        if sent.is_ok() {
            stops.remove_sent(&namespaces);
        }
        stops.end_turn(&namespaces);
        Ok(sent)
    }

    /// Whether a new stop of a name matches anybody. `None` for any other event. The message is
    /// urgent, so it waits neither for a slow check nor for one in each of several namespaces.
    async fn match_stop(&self, event: &StopEvent, namespaces: &[Namespace]) -> Option<StopMatch> {
        if event.resumes || event.requester.is_none() && is_everywhere(&event.workspace_id) {
            return None;
        }
        let [namespace] = namespaces else { return Some(StopMatch::Unchecked) };

        let policy = self.policy.get();
        let check = self.store.match_stop(namespace, event.stop_id, policy.people());
        match timeout(STOP_MATCH_TIMEOUT, check).await {
            Ok(Ok(matched)) => Some(matched),
            Ok(Err(_)) | Err(_) => Some(StopMatch::Unchecked),
        }
    }

    /// Sends the digest, with the follow-ups that are due. The inner error is the delay before the
    /// next attempt.
    async fn send_sections(
        &self,
        lease: &EndpointLease,
        channel: &Channel,
        signals: &Signals,
        backoff: &mut Backoff,
        digest: &mut Digest,
    ) -> Result<Result<(), Duration>, Error> {
        signals.begin_announcing();
        let shown = digest.shown();
        let due = self.follow_ups_for(lease, channel, &shown).await;
        let sections = digest.sections().cloned().collect();
        let mut message = blocking::run(|| {
            Message::with_follow_ups(sections, &due.follow_ups, self.public_url.as_ref())
        });

        // Only a notification that asks for nothing but decisions is cleared.
        if matches!(channel, Channel::Ntfy(_)) && digest.sections().all(Section::is_pending) {
            message.sequence_id = Some(*digest.sequence_id.get_or_insert_with(Uuid::new_v4));
        }
        // The rows come first, because a message may arrive although its server never learns that.
        if (channel.is_chat() || message.sequence_id.is_some())
            && !self.store.begin_announcements(lease, &shown, None, message.sequence_id).await?
        {
            return Ok(Err(self.delays.poll_interval));
        }

        let accepted = match self.send_message(backoff, channel, &message).await {
            Ok(accepted) => accepted,
            Err(delay) => return Ok(Err(delay)),
        };
        // Follow-ups that the message lacked stay due.
        if accepted == Accepted::Complete && !channel.omits_follow_ups(&message) {
            self.store.record_shown(lease, &due.settled).await?;
        }
        if matches!(channel, Channel::SlackApp(_)) {
            self.store.record_posted(lease, &shown, None).await?;
        }

        let waiting = digest.items.iter().filter(|(_, item)| item.section.is_pending());
        digest.undecided = waiting.map(|(id, _)| *id).collect();
        digest.items.clear();
        Ok(Ok(()))
    }

    /// The follow-ups that go with a digest. If they cannot be read, the digest goes without them.
    async fn follow_ups_for(
        &self,
        lease: &EndpointLease,
        channel: &Channel,
        shown: &[Shown],
    ) -> Due {
        if !channel.is_chat() {
            return Due::default();
        }
        let announced = shown.iter().map(|one| &one.key).collect();
        self.due_follow_ups(lease, channel, &announced).await.unwrap_or_else(|error| {
            log_retry(&error, "cannot read the follow-ups yet");
            Due::default()
        })
    }

    /// Reads the events of sections again if anything in their logs was erased meanwhile.
    async fn refresh_erased(&self, digest: &mut Digest) -> Result<(), Error> {
        let sources = digest.items.values_mut().map(|item| &mut item.source).collect();
        let events = reread_erased(&self.store, sources).await?;
        for (item, logged) in digest.items.values_mut().zip(events) {
            let Some(logged) = logged else { continue };
            let event = logged.approval_event().ok_or(Error::HistoryChanged)?;
            item.section = self.sections(&[(event, &logged)]).await?.remove(0);
        }
        digest.limit_parameters();
        Ok(())
    }

    /// Makes one attempt to send a message. If its content may be why that fails, people get one of
    /// its [fallbacks](Message::fallbacks), so that later messages are not blocked.
    pub(super) async fn send_message(
        &self,
        backoff: &mut Backoff,
        channel: &Channel,
        message: &Message,
    ) -> Result<Accepted, Duration> {
        let earlier_failures = backoff.unexplained_failures;
        let sending = async {
            let start = Instant::now();
            let Err(mut failure) = channel.send(message).await else {
                return Ok(Accepted::Complete);
            };
            let why = failure.to_string();
            for fallback in message.fallbacks() {
                if !failure.may_be_due_to_content(earlier_failures, start.elapsed()) {
                    break;
                }
                match channel.send(&fallback).await {
                    Ok(()) => {
                        tracing::warn!(
                            why,
                            endpoint = self.endpoint.name,
                            "a message was rejected, so it was resent without user-supplied text"
                        );
                        return Ok(Accepted::Fallback);
                    }
                    Err(next) => failure = next,
                }
            }
            Err(failure)
        };
        self.attempt(backoff, sending).await
    }

    fn report_oldest_event(&self, digest: &Digest) {
        let stops = digest.stops.oldest_event_time().into_iter();
        let oldest = stops.chain(digest.since.map(|(time, _)| time)).min();
        self.metrics.waiting_since.set(oldest.map_or(0, Timestamp::as_second));
    }
}

/// When to send the events that have accumulated since `since`.
fn due(since: Instant, last_message: Option<Instant>, delays: Delays) -> Instant {
    let gathered = since + delays.batch_window;
    last_message.map_or(gathered, |last| gathered.max(last + delays.message_interval))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_is_due_after_both_the_window_and_the_interval() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let due = |since, last_message| due(since, last_message, Delays::default());
        assert_eq!(due(at(1), None), at(3));
        assert_eq!(due(at(1), Some(start)), at(30));
        assert_eq!(due(at(29), Some(start)), at(31));
    }
}

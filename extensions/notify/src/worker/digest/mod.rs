//! Keeps notifications for people infrequent: a burst becomes one message, and requests that are
//! already decided are omitted.

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    mem,
    time::Duration,
};

use approval_api::names::Namespace;
use approval_core::{
    approval::{
        CancelCause, Entry, Event, EventKind, State,
        stop::{StopEvent, is_everywhere},
        stop_match::StopMatch,
    },
    error::Error,
};
use approval_service::extension::deliveries::{EndpointLease, Position};
use jiff::Timestamp;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::{
    EndpointWorker,
    announced::Announced,
    blocking,
    follow_ups::FollowUps,
    source::{Source, reread_erased},
    stop_queue::StopQueue,
};
use crate::{
    Delays,
    delivery::Backoff,
    endpoint::Channel,
    formats::message::{Message, Section, StopFindings},
};

mod reading;

/// The maximum number of approvals in one message. The others are in the next one.
const MAX_SECTIONS_PER_MESSAGE: usize = 1_000;

/// The maximum total size of their parameters, which are kept only to find outliers.
const MAX_PARAMETER_BYTES_PER_MESSAGE: usize = 2 * 1024 * 1024;

/// How long the message about a stop waits to learn whether the stop matches anybody.
const STOP_MATCH_TIMEOUT: Duration = Duration::from_secs(2);

/// The events since the last message.
#[derive(Default)]
struct Digest {
    /// How far each log was read.
    positions: HashMap<Namespace, Position>,
    /// The logs that the last read did not finish, in the order of their next turns.
    unread: VecDeque<(Namespace, Position)>,
    /// One section for each approval. The ids are in the order of the requests.
    sections: BTreeMap<Uuid, Section>,
    sources: HashMap<Uuid, Source>,
    /// Stops and resumes are sent without waiting for more events.
    stops: StopQueue,
    /// The time of the first event in it.
    since: Option<(Timestamp, Instant)>,
    announced: Announced,
    /// The requests of the previous message that are neither approved nor denied. A withdrawn
    /// request stays, or a requester could make the phone ring every few seconds.
    undecided: HashSet<Uuid>,
}

impl Digest {
    /// Whether a request must not wait for the message interval: it has high severity, or the
    /// approvers have dealt with the previous message.
    fn skips_interval(&self) -> bool {
        let mut requests = self.sections.values().filter(|section| section.is_pending());
        requests.any(|request| request.is_severe || self.undecided.is_empty())
    }

    /// Beyond the size limit, the largest requests are announced without being compared. Sending
    /// early instead would let a few large requests skip the message interval.
    fn insert(&mut self, id: Uuid, section: Section) {
        self.sections.insert(id, section);
        let bytes: usize = self.sections.values().map(Section::parameter_bytes).sum();
        if bytes > MAX_PARAMETER_BYTES_PER_MESSAGE
            && let Some(largest) =
                self.sections.values_mut().max_by_key(|one| one.parameter_bytes())
        {
            largest.forget_parameters();
        }
    }

    /// Drops the unsent request for a decision if the event has made it pointless, and updates
    /// `undecided`.
    fn remove_if_settled(&mut self, event: &Event) {
        let approval = &event.approval;
        if approval.state() != State::Pending {
            let section = self.sections.get(&approval.id());
            if section.is_some_and(Section::is_pending) {
                self.sections.remove(&approval.id());
                self.sources.remove(&approval.id());
            }
        }

        let is_denied_duplicate = matches!(approval.cancellation(), Some(CancelCause::Denial(_)));
        if is_denied_duplicate || matches!(event.kind, EventKind::Approved | EventKind::Denied) {
            self.undecided.remove(&approval.id());
        }
    }

    fn is_due(&self, last_message: Option<Instant>, delays: Delays) -> bool {
        // A full digest must not wait: further events would not be read, and one may be a stop.
        if self.sections.len() >= MAX_SECTIONS_PER_MESSAGE {
            return true;
        }

        let Some((_, since)) = self.since else { return false };
        let is_severe = self.sections.values().any(|section| section.is_severe);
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
        self.sources.values().all(|source| unread.contains(&source.namespace))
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
        let (mut follow_ups, queue) = FollowUps::new();
        // Run concurrently, so that no request waits for the message about a decision.
        tokio::select! {
            done = self.run_digest_loop(lease, channel, &mut follow_ups) => done,
            () = self.send_follow_ups(channel, queue) => Ok(()),
        }
    }

    async fn run_digest_loop(
        &self,
        lease: &EndpointLease,
        channel: &Channel,
        follow_ups: &mut FollowUps,
    ) -> Result<(), Error> {
        let mut digest = Digest::default();
        let mut backoff = Backoff::default();
        let mut last_message: Option<Instant> = None;
        let mut skips_stop = false;

        while !self.draining.is_cancelled() {
            self.read_new_events(lease, &mut digest, follow_ups).await?;

            // Only one in each pass, so that many stops do not delay the requests.
            let sends_stop = !mem::take(&mut skips_stop) && !digest.stops.is_empty();
            let mut sent = Ok(());
            if sends_stop {
                sent = self.send_stop(&mut backoff, channel, &mut digest.stops).await?;
            }

            if sent.is_ok() && digest.is_due(last_message, self.delays) {
                self.refresh_erased(&mut digest).await?;
                sent = self.send_sections(&mut backoff, channel, &mut digest, follow_ups).await;
                if sent.is_ok() {
                    last_message = Some(Instant::now());
                }
                // A receiver with a rate limit may accept only one message after each delay.
                skips_stop = sends_stop && sent.is_err();
            }

            if let Err(delay) = sent {
                // Requests that are decided meanwhile are omitted from the next attempt.
                self.sleep_unless_draining(delay).await;
                continue;
            }

            if digest.sections.is_empty() {
                let positions = digest.take_positions();
                if !positions.is_empty() && !self.store.move_cursors(lease, &positions).await? {
                    return Ok(());
                }
                digest.since = None;
            }
            if digest.sections.is_empty() && digest.stops.is_empty() {
                follow_ups.send_if_due(self.delays.message_interval);
            }

            self.report_oldest_event(&digest);
            if digest.stops.is_empty() && digest.unread.is_empty() {
                self.sleep_unless_draining(self.delays.poll_interval).await;
            }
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
        let matches_nobody = self.matches_nobody(&event, &namespaces).await;
        let message = Message::of_stop(
            &event,
            StopFindings { is_unregistered, matches_nobody },
            &namespaces,
            &self.endpoint.namespaces,
            self.public_url.as_ref(),
        );

        let sent = self.send_message(backoff, channel, &message).await;
        if sent.is_ok() {
            stops.remove_sent(&namespaces);
        }
        stops.end_turn(&namespaces);
        Ok(sent)
    }

    /// Whether a new stop of a name in one namespace matches nobody. `false` if the check fails or
    /// takes long, because the message is urgent.
    async fn matches_nobody(&self, event: &StopEvent, namespaces: &[Namespace]) -> bool {
        let [namespace] = namespaces else { return false };
        if event.resumes || event.requester.is_none() && is_everywhere(&event.workspace_id) {
            return false;
        }

        let policy = self.policy.get();
        let check = self.store.match_stop(namespace, event.stop_id, policy.people());
        matches!(timeout(STOP_MATCH_TIMEOUT, check).await, Ok(Ok(StopMatch::Nobody(_))))
    }

    async fn send_sections(
        &self,
        backoff: &mut Backoff,
        channel: &Channel,
        digest: &mut Digest,
        follow_ups: &mut FollowUps,
    ) -> Result<(), Duration> {
        if digest.sections.is_empty() {
            return Ok(());
        }

        let sections = digest.sections.values().cloned().collect();
        let decisions = self.without_erased_data(follow_ups.overtake()).await;
        let message = blocking::run(|| {
            Message::with_decisions(sections, &decisions, self.public_url.as_ref())
        });
        self.send_message(backoff, channel, &message).await?;

        let waiting = digest.sections.iter().filter(|(_, section)| section.is_pending());
        digest.undecided = waiting.map(|(id, _)| *id).collect();
        if channel.is_chat() {
            digest.announced.add_to_chat(&digest.undecided);
        } else if let (Channel::Ntfy(_), Some(id)) = (channel, message.sequence_id) {
            digest.announced.add_notification(id, &digest.undecided);
        }

        digest.sections.clear();
        digest.sources.clear();
        Ok(())
    }

    /// Reads the events of sections again if anything in their logs was erased meanwhile.
    async fn refresh_erased(&self, digest: &mut Digest) -> Result<(), Error> {
        let events = reread_erased(&self.store, digest.sources.values_mut().collect()).await?;
        for logged in events.into_iter().flatten() {
            let event = logged.approval_event().ok_or(Error::HistoryChanged)?;
            for section in self.sections(&[(event, &logged)]).await? {
                digest.insert(event.approval.id(), section);
            }
        }
        Ok(())
    }

    /// Makes one attempt to send a message. If its content may be why that fails, people get one of
    /// its [fallbacks](Message::fallbacks), so that later messages are not blocked.
    pub(super) async fn send_message(
        &self,
        backoff: &mut Backoff,
        channel: &Channel,
        message: &Message,
    ) -> Result<(), Duration> {
        let earlier_failures = backoff.unexplained_failures;
        let sending = async {
            let start = Instant::now();
            let Err(mut failure) = channel.send(message).await else { return Ok(()) };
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
                        return Ok(());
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

//! What the planner knows, and how events and steps change that. It has no I/O and no clock.
//!
//! A crash loses all of it, but no message: a cursor moves only when its events are sent, and the
//! outdated messages come from the table.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use approval_api::names::{Namespace, OnBehalfOf, Principal};
use approval_core::approval::people::People;
use approval_service::extension::deliveries::{MessageAddress, Post};
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    allowance::Allowance,
    recipients::{Recipients, addressee},
    source::Source,
    stop_queue::StopQueue,
};
use crate::{
    Delays,
    channels::{Addressee, Capabilities},
    worker::Skipped,
};

/// The maximum number of requests in one digest. The others are in the next one.
const MAX_DIGEST_SIZE: usize = 1_000;

/// A receiver with a rate limit may accept only one message after each delay. So a request that
/// fails right after a stop gets the next attempt too.
const ATTEMPTS_BETWEEN_STOPS: u8 = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct State {
    delays: Delays,

    pub(super) stops: StopQueue,
    /// Above 0 while a request that a stop has overtaken goes before the next stop.
    pub(super) attempts_before_next_stop: u8,

    /// The ids are in the order of the requests.
    pub(super) unsent: BTreeMap<Uuid, Unsent>,
    /// Since when there are unsent requests.
    unsent_since: Option<Instant>,
    /// The logs that have more events than were read so far.
    pub(super) backlogs: BTreeSet<Namespace>,
    last_digest: Option<Instant>,
    /// The requests of the last digest that are neither approved nor denied. A withdrawn request
    /// stays, or a requester could make the phone ring every few seconds.
    undecided: BTreeSet<Uuid>,

    /// The oldest come first.
    pub(super) outdated: Vec<OutdatedMessage>,
    /// Since when some of them wait for a follow-up.
    follow_ups_since: Option<Instant>,
    last_follow_ups: Option<Instant>,
    /// The step that runs beside the loop.
    pub(super) background: Option<Background>,

    pub(super) own_messages: Allowance,
    reminders: Allowance,
    pub(super) recipients: Recipients,

    /// The backoff that stops and requests share.
    pub(super) posts: Retry,
    follow_ups: Retry,
    /// The backoff for editing and clearing.
    pub(super) edits: Retry,
}

/// A request with an event that people have yet to read about.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Unsent {
    pub(super) namespace: Namespace,
    pub(super) is_pending: bool,
    pub(super) is_severe: bool,
    pub(super) trigger: Trigger,
    pub(super) requested_by: Principal,
    pub(super) on_behalf_of: Option<OnBehalfOf>,
    /// Set by [`State::route`], if the channel edits its messages.
    pub(super) route: Option<Route>,
}

/// The event for which a request is posted. The message may show a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Trigger {
    pub(super) revision: i64,
    pub(super) is_reminder: bool,
}

/// Where a request's separate message goes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Route {
    /// Its own message in the channel, if the allowance has room. Otherwise it joins the digest.
    Channel,
    /// A reply to its own message.
    Reminder(MessageAddress),
    Direct(Addressee),
}

/// A request that was posted, and has a later event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct OutdatedMessage {
    pub(super) id: Uuid,
    /// Whether it has a message of its own, which can be edited.
    pub(super) is_own: bool,
    pub(super) is_pending: bool,
}

impl OutdatedMessage {
    pub(super) fn gets_follow_up(self, channel: Capabilities) -> bool {
        channel.is_chat && !(channel.edits && self.is_own)
    }

    pub(super) fn is_edited(self, channel: Capabilities) -> bool {
        channel.edits && !self.gets_follow_up(channel)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Step {
    /// One message about the oldest stop or resume of each of the namespaces.
    Stop {
        source: Source,
        namespaces: Vec<Namespace>,
        overtakes_request: bool,
    },
    /// A message about one request. Its follow-ups come first, in another message, because the
    /// first edit would remove them from this one.
    Post {
        id: Uuid,
        route: Route,
        follow_ups: Vec<Uuid>,
    },
    /// One message about all of the requests, with the follow-ups at its end.
    Digest {
        ids: Vec<Uuid>,
        follow_ups: Vec<Uuid>,
    },
    /// One message that says what became of these requests.
    FollowUps(Vec<Uuid>),
    /// Stops waiting for the chat to accept the follow-ups. They stay due.
    AbandonFollowUps,
    Edit(Uuid),
    /// Clears these requests' notifications, except those that have a pending request left.
    Clear(Vec<Uuid>),
    /// Nothing is due before this time, unless there are new events.
    WaitUntil(Option<Instant>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Background {
    FollowUps,
    EditOrClear,
}

/// How a step has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Outcome {
    Sent,
    /// It needed no message, or was abandoned.
    NotSent,
    Failed {
        retry_time: Instant,
    },
}

/// The failures since the last success.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Retry {
    time: Option<Instant>,
    /// The requests whose own messages have failed. The latest failure is last.
    failed: Vec<Uuid>,
}

impl Retry {
    pub(super) fn has_failed(&self) -> bool {
        self.time.is_some()
    }

    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.time.is_some_and(|time| now < time)
    }

    /// A request's place among those that have failed. `None`, which sorts first, if it has not.
    pub(super) fn failure_rank(&self, id: Uuid) -> Option<usize> {
        self.failed.iter().position(|failed| *failed == id)
    }

    /// `id` is set if the message is about a single request.
    fn record(&mut self, id: Option<Uuid>, outcome: Outcome) {
        match outcome {
            Outcome::Sent => *self = Self::default(),
            Outcome::NotSent => {}
            Outcome::Failed { retry_time } => {
                self.time = Some(retry_time);
                self.failed.retain(|failed| Some(*failed) != id);
                self.failed.extend(id);
            }
        }
    }
}

/// When messages are due.
impl State {
    /// When the unsent requests have waited long enough for others to join them.
    pub(super) fn batch_time(&self) -> Option<Instant> {
        let since = self.unsent_since?;
        // Further events would not be read, and one may be a stop.
        if self.is_full() {
            return Some(since);
        }

        // Unread events may close the requests. One request from another log is enough to send, so
        // a backlog delays only its own namespace.
        let is_catching_up = self
            .unsent
            .values()
            .all(|request| !request.is_severe && self.backlogs.contains(&request.namespace));
        let Delays { batch_window, message_interval, .. } = self.delays;
        Some(since + if is_catching_up { batch_window.max(message_interval) } else { batch_window })
    }

    /// A digest also waits for the message interval, unless a request has high severity, or the
    /// approvers have dealt with the last digest.
    pub(super) fn digest_time(&self) -> Option<Instant> {
        let batch_time = self.batch_time()?;
        let mut pending = self.unsent.values().filter(|request| request.is_pending);
        let skips_interval =
            self.is_full() || pending.any(|request| request.is_severe || self.undecided.is_empty());
        match self.last_digest {
            Some(last) if !skips_interval => {
                Some(batch_time.max(last + self.delays.message_interval))
            }
            Some(_) | None => Some(batch_time),
        }
    }

    /// Follow-ups have one message in each interval. So they wait briefly for a group's other
    /// verdicts, which would otherwise wait for the whole interval.
    pub(super) fn follow_up_time(&self) -> Option<Instant> {
        let gathered = self.follow_ups_since? + self.delays.batch_window / 4;
        let interval_end = self.last_follow_ups.map(|last| last + self.delays.message_interval);
        Some(gathered).max(interval_end).max(self.follow_ups.time)
    }

    /// The next time at which something becomes due.
    pub(super) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let due = [self.batch_time(), self.digest_time(), self.follow_up_time()];
        due.into_iter()
            .chain([self.posts.time, self.edits.time])
            .flatten()
            .filter(|at| *at > now)
            .min()
    }

    /// Whether no more events are read until a digest is sent.
    pub(super) fn is_full(&self) -> bool {
        self.unsent.len() >= MAX_DIGEST_SIZE
    }

    /// Removes the positions that are safe to save as cursors, because a crash would then lose no
    /// unsent message.
    pub(super) fn take_sent<T>(&self, read: &mut HashMap<Namespace, T>) -> Vec<(Namespace, T)> {
        if !self.unsent.is_empty() {
            return Vec::new();
        }
        let with_stops = self.stops.namespaces();
        read.extract_if(|log, _| !with_stops.contains(log)).collect()
    }
}

/// What reading changes.
impl State {
    pub(super) fn new(delays: Delays) -> Self {
        Self { delays, ..Self::default() }
    }

    /// Replaces what was unsent about the request, but keeps its route.
    pub(super) fn add_unsent(&mut self, id: Uuid, mut unsent: Unsent, now: Instant) {
        unsent.route = self.unsent.remove(&id).and_then(|earlier| earlier.route);
        self.unsent.insert(id, unsent);
        self.unsent_since.get_or_insert(now);
    }

    /// A request is no longer pending, so nobody is asked to decide it.
    pub(super) fn end_request(&mut self, id: Uuid, was_decided: bool) {
        if self.unsent.get(&id).is_some_and(|unsent| unsent.is_pending) {
            self.remove_unsent(id);
        }
        if was_decided {
            self.undecided.remove(&id);
        }
    }

    pub(super) fn set_outdated(
        &mut self,
        outdated: Vec<OutdatedMessage>,
        channel: Capabilities,
        now: Instant,
    ) {
        let has_follow_ups = outdated.iter().any(|one| one.gets_follow_up(channel));
        let since = self.follow_ups_since.unwrap_or(now);
        self.follow_ups_since = if has_follow_ups { Some(since) } else { None };
        self.outdated = outdated;
    }

    /// The requests that are due, but need a [route](Self::route) first.
    pub(super) fn unrouted(&self, channel: Capabilities, now: Instant) -> Vec<Uuid> {
        if !channel.edits || self.batch_time().is_none_or(|time| now < time) {
            return Vec::new();
        }
        self.unsent.iter().filter(|(_, one)| one.route.is_none()).map(|(id, _)| *id).collect()
    }

    /// Decides where a request's separate message goes, or drops it if it needs none. `earlier` is
    /// what was posted about it before.
    ///
    /// # Errors
    ///
    /// If it is a direct message that has to be skipped.
    pub(super) fn route(
        &mut self,
        id: Uuid,
        earlier: Option<&Post>,
        channel: Capabilities,
        people: &People,
        now: Instant,
    ) -> Result<(), Skipped> {
        let Some(unsent) = self.unsent.get_mut(&id) else { return Ok(()) };
        let posted_revision = earlier.map_or(0, |post| post.revision);
        let interval_end = now + self.delays.message_interval;

        let mut result = Ok(());
        if posted_revision >= unsent.trigger.revision {
            // A restart or a replay has read the event again.
        } else if channel.is_direct {
            if let Some(person) = unsent.on_behalf_of.as_ref().filter(|_| posted_revision == 0) {
                match addressee(person, people) {
                    Some(to)
                        if self.recipients.admit(&unsent.requested_by, &to, now, interval_end) =>
                    {
                        unsent.route = Some(Route::Direct(to));
                    }
                    Some(_) => result = Err(Skipped::AtLimit),
                    None => result = Err(Skipped::Unreachable),
                }
            }
        } else if let Some(message) = earlier.and_then(|post| post.message.as_ref()) {
            // Any other event only edits the message.
            if unsent.trigger.is_reminder && self.reminders.has_room(now) {
                self.reminders.spend(now, interval_end);
                unsent.route = Some(Route::Reminder(message.clone()));
            }
        } else {
            unsent.route = Some(Route::Channel);
        }

        if unsent.route.is_none() {
            self.remove_unsent(id);
        }
        result
    }

    fn remove_unsent(&mut self, id: Uuid) {
        self.unsent.remove(&id);
        if self.unsent.is_empty() {
            self.unsent_since = None;
            self.attempts_before_next_stop = 0;
        }
    }
}

/// What sending changes.
impl State {
    /// The outdated messages must be read again afterwards.
    pub(super) fn record(&mut self, step: &Step, outcome: Outcome, now: Instant) {
        let has_failed = matches!(outcome, Outcome::Failed { .. });
        match step {
            Step::Stop { namespaces, overtakes_request, .. } => {
                self.posts.record(None, outcome);
                if !has_failed {
                    self.stops.remove_sent(namespaces);
                    self.attempts_before_next_stop =
                        if *overtakes_request { ATTEMPTS_BETWEEN_STOPS } else { 0 };
                }
                self.stops.move_to_back(namespaces);
            }
            Step::Post { id, route, .. } => {
                match (route, self.unsent.get(id)) {
                    (Route::Channel, _) if !has_failed => {
                        self.own_messages.spend(now, now + self.delays.message_interval);
                    }
                    (Route::Direct(_), Some(unsent)) => {
                        self.recipients.mark_served(&unsent.requested_by, now);
                    }
                    _ => {}
                }
                self.posts.record(Some(*id), outcome);
                self.record_requests(&[*id], outcome);
            }
            Step::Digest { ids, .. } => {
                if !has_failed {
                    let pending = ids
                        .iter()
                        .filter(|id| self.unsent.get(id).is_some_and(|one| one.is_pending));
                    self.undecided = pending.copied().collect();
                    self.last_digest = Some(now);
                }
                self.posts.record(None, outcome);
                self.record_requests(ids, outcome);
            }
            Step::FollowUps(_) => {
                self.background = None;
                self.follow_ups.record(None, outcome);
                if outcome == Outcome::Sent {
                    self.last_follow_ups = Some(now);
                }
            }
            Step::Edit(id) => {
                self.background = None;
                self.edits.record(Some(*id), outcome);
            }
            Step::Clear(_) => {
                self.background = None;
                self.edits.record(None, outcome);
            }
            Step::AbandonFollowUps | Step::WaitUntil(_) => {}
        }
    }

    fn record_requests(&mut self, ids: &[Uuid], outcome: Outcome) {
        if let Outcome::Failed { .. } = outcome {
            self.attempts_before_next_stop = self.attempts_before_next_stop.saturating_sub(1);
            return;
        }

        self.attempts_before_next_stop = 0;
        for id in ids {
            self.remove_unsent(*id);
        }
    }
}

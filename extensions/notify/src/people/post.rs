//! Posts stops, separate messages and digests. Each function makes one attempt.

use std::{slice, time::Duration};

use approval_api::names::Namespace;
use approval_core::{
    approval::{
        Entry,
        stop::{StopEvent, is_everywhere},
        stop_match::StopMatch,
    },
    error::Error,
};
use approval_service::extension::deliveries::{MessageAddress, Outdated, Shown};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::{
    blocking,
    drafts::Draft,
    follow_ups::DueFollowUps,
    recipients::Recipients,
    sender::{Attempt, Failure, Sender},
    source::Source,
    state::{Outcome, Route},
};
use crate::{
    channels::{Addressee, Place},
    delivery::{Backoff, SendError},
    message::{Message, RequestText, StopFindings},
    worker::Skipped,
};

/// How long the message about a stop waits to learn whether the stop matches anybody.
const STOP_MATCH_TIMEOUT: Duration = Duration::from_secs(2);

impl Sender {
    pub(super) async fn post_stop(
        &self,
        source: &Source,
        namespaces: &[Namespace],
        backoff: Backoff,
    ) -> Attempt {
        let worker = &self.worker;
        // It is read for each attempt, because its names and reason may have been erased.
        let logged = source.read(&worker.store).await?;
        let Entry::Stop(event) = &logged.entry else {
            return Err(Error::HistoryChanged.into());
        };

        let event = event.redacted(&logged.path, worker.endpoint.roots());
        let is_unregistered =
            worker.store.is_unregistered(&source.namespace, &event.workspace_id).await?;
        let matched = self.match_stop(&event, namespaces).await;
        let message = Message::of_stop(
            &event,
            StopFindings { is_unregistered, matched },
            namespaces,
            &worker.endpoint.namespaces,
            worker.public_url.as_ref(),
        );

        self.channel.post(Place::Channel, &message, backoff).await?;
        Ok(Outcome::Sent)
    }

    /// Whether a new stop of a name matches anybody. `None` for any other event. The message is
    /// urgent, so it waits neither for a slow check nor for one in each of several namespaces.
    async fn match_stop(&self, event: &StopEvent, namespaces: &[Namespace]) -> Option<StopMatch> {
        if event.resumes || event.requester.is_none() && is_everywhere(&event.workspace_id) {
            return None;
        }
        let [namespace] = namespaces else { return Some(StopMatch::Unchecked) };

        let policy = self.worker.policy.get();
        let check = self.worker.store.match_stop(namespace, event.stop_id, policy.people());
        match timeout(STOP_MATCH_TIMEOUT, check).await {
            Ok(Ok(matched)) => Some(matched),
            Ok(Err(_)) | Err(_) => Some(StopMatch::Unchecked),
        }
    }

    pub(super) async fn post_separately(
        &self,
        draft: &Draft,
        route: &Route,
        follow_ups: Vec<Outdated>,
        recipients: &mut Recipients,
        backoff: Backoff,
    ) -> Attempt {
        let DueFollowUps { follow_ups, settled } = self.follow_ups_for_a_post(follow_ups).await;
        if !follow_ups.is_empty() {
            let message = blocking::run(|| Message::of_follow_ups(follow_ups));
            self.channel.post(Place::Channel, &message, backoff).await?;
            self.worker.record_delivery();
            self.worker.store.record_shown(&self.lease, &settled).await?;
        }

        match route {
            Route::Channel => self.post_own(draft, None, backoff).await,
            Route::Reminder(parent) => self.remind(draft, parent, backoff).await,
            Route::Direct(to) => match self.find_user(to, recipients).await? {
                Some(user) => self.post_own(draft, Some(&user), backoff).await,
                // A lookup is no delivery, and doesn't end an outage of posts.
                None => {
                    Skipped::Unreachable.counter(&self.worker.endpoint.name).inc();
                    Ok(Outcome::NotSent)
                }
            },
        }
    }

    async fn find_user(
        &self,
        to: &Addressee,
        recipients: &mut Recipients,
    ) -> Result<Option<String>, SendError> {
        if let Some(user) = recipients.cached(to) {
            return Ok(user.clone());
        }
        let user = self.channel.find(to).await?;
        recipients.remember(to.clone(), user.clone(), Instant::now());
        Ok(user)
    }

    /// Posts a request's own message: to `user`, or else to the channel.
    async fn post_own(&self, draft: &Draft, user: Option<&str>, backoff: Backoff) -> Attempt {
        let worker = &self.worker;
        let shown = slice::from_ref(&draft.shown);
        self.begin(shown, user, None).await?;

        let logged = draft.source.read(&worker.store).await?;
        let message = worker.own_message(&logged, user.is_some()).await?;
        let place = user.map_or(Place::Channel, Place::User);
        let address = self.channel.post(place, &message, backoff).await?.address;

        if address.is_none() {
            Skipped::Unreachable.counter(&worker.endpoint.name).inc();
        }
        worker.store.record_posted(&self.lease, shown, address.as_ref()).await?;
        Ok(Outcome::Sent)
    }

    async fn remind(&self, draft: &Draft, parent: &MessageAddress, backoff: Backoff) -> Attempt {
        let logged = draft.source.read(&self.worker.store).await?;
        let message = Message::reminder(&self.worker.text(&logged).await?);

        let reply = self.channel.post(Place::Broadcast(parent), &message, backoff).await?;
        // The request's message is deleted, locked, or in the endpoint's former channel.
        if reply.address.is_none() {
            self.channel.post(Place::Channel, &message, backoff).await?;
        }

        self.worker.store.record_posted(&self.lease, slice::from_ref(&draft.shown), None).await?;
        Ok(Outcome::Sent)
    }

    /// `sequence_id` keeps the notification's id for a retry, if it can be cleared.
    pub(super) async fn post_digest(
        &self,
        texts: Vec<RequestText>,
        shown: &[Shown],
        follow_ups: Vec<Outdated>,
        sequence_id: &mut Option<Uuid>,
        backoff: Backoff,
    ) -> Attempt {
        let worker = &self.worker;
        let channel = self.channel.capabilities();
        let is_all_pending = texts.iter().all(RequestText::is_pending);
        let due = self.follow_ups_for_a_post(follow_ups).await;
        let mut message = blocking::run(|| {
            Message::with_follow_ups(texts, &due.follow_ups, worker.public_url.as_ref())
        });

        // Only a notification that asks for nothing but decisions is cleared.
        if channel.clears && is_all_pending {
            message.sequence_id = Some(*sequence_id.get_or_insert_with(Uuid::new_v4));
        }
        if channel.is_chat || message.sequence_id.is_some() {
            self.begin(shown, None, message.sequence_id).await?;
        }

        // Follow-ups that the message lacked stay due.
        if self.channel.post(Place::Channel, &message, backoff).await?.is_complete {
            worker.store.record_shown(&self.lease, &due.settled).await?;
        }
        if channel.edits {
            worker.store.record_posted(&self.lease, shown, None).await?;
        }
        Ok(Outcome::Sent)
    }

    /// The rows come before their message, which may arrive although its server never learns that.
    async fn begin(
        &self,
        shown: &[Shown],
        user: Option<&str>,
        sequence_id: Option<Uuid>,
    ) -> Result<(), Failure> {
        let store = &self.worker.store;
        let has_lease = store.begin_announcements(&self.lease, shown, user, sequence_id).await?;
        if has_lease { Ok(()) } else { Err(Failure::LeaseLost) }
    }
}

//! Takes requests out of a digest, and gives each its own message through the Slack app.

use std::time::Duration;

use approval_api::names::Principal;
use approval_core::{approval::ApprovalKey, error::Error};
use approval_runtime::telemetry::metrics::METRICS;
use approval_service::extension::deliveries::{EndpointLease, MessageAddress, Post};
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    Digest, Item, MAX_SECTIONS_PER_MESSAGE,
    allowance::Allowance,
    recipients::{Recipients, addressee},
};
use crate::{
    channels::slack_app::{Addressee, Place, SlackApp},
    delivery::Backoff,
    endpoint::Channel,
    message::Message,
    worker::{
        EndpointWorker, SKIPPED_AT_LIMIT, SKIPPED_UNREACHABLE, blocking,
        corrections::{Due, Signals},
    },
};

/// What the app will post about an item.
#[derive(Clone)]
pub(super) enum Plan {
    /// Its own message in the channel, if the allowance has room. Otherwise it stays in the digest.
    Channel,
    /// A reply to its own message.
    Reminder(MessageAddress),
    Direct(Addressee),
}

/// The recent posts of one endpoint.
#[derive(Default)]
pub(super) struct Limits {
    requests: Allowance,
    reminders: Allowance,
    recipients: Recipients,
}

impl Limits {
    /// The order of the posts. Only the requesters of direct messages have turns.
    fn rank(&self, id: Uuid, item: &Item) -> (Option<Instant>, bool, bool, Uuid) {
        let is_new_request =
            item.section.is_pending() && !matches!(item.plan, Some(Plan::Reminder(_)));
        let last_turn = self.recipients.last_turn(&item.requested_by);
        (last_turn, !item.section.is_severe, !is_new_request, id)
    }

    fn next<'a>(&self, digest: &'a Digest) -> Option<(Uuid, &'a Item)> {
        // A full digest must go at once, because no more events are read until then.
        let has_room = self.requests.has_room() && digest.items.len() < MAX_SECTIONS_PER_MESSAGE;
        let allowed = digest
            .items
            .iter()
            .filter(|(_, item)| has_room || !matches!(item.plan, Some(Plan::Channel)));
        allowed.map(|(id, item)| (*id, item)).min_by_key(|(id, item)| self.rank(*id, item))
    }
}

impl EndpointWorker {
    /// Posts at most one item and the due follow-ups, so that a stop never waits for more. Returns
    /// `None` if the rest belongs in a digest. The inner error is the delay before the next
    /// attempt.
    pub(super) async fn post_separately(
        &self,
        lease: &EndpointLease,
        app: &SlackApp,
        signals: &Signals,
        backoff: &mut Backoff,
        digest: &mut Digest,
        limits: &mut Limits,
    ) -> Result<Option<Result<(), Duration>>, Error> {
        self.plan_posts(lease, app, digest, limits).await?;
        let Some((id, item)) = limits.next(digest) else { return Ok(None) };

        signals.begin_announcing();
        let sent = match &item.plan {
            Some(Plan::Reminder(parent)) => self.remind(lease, app, backoff, item, parent).await?,
            Some(Plan::Direct(to)) => {
                match self.find_user(app, backoff, limits, &item.requested_by, to).await {
                    Ok(Some(user)) => self.post_own(lease, app, backoff, item, Some(&user)).await?,
                    Ok(None) => {
                        self.count_skipped(SKIPPED_UNREACHABLE);
                        Ok(())
                    }
                    Err(delay) => Err(delay),
                }
            }
            Some(Plan::Channel) | None => {
                if let Err(delay) = self.post_follow_ups(lease, app, backoff, digest).await? {
                    return Ok(Some(Err(delay)));
                }
                let sent = self.post_own(lease, app, backoff, item, None).await?;
                if sent.is_ok() {
                    limits.requests.spend(Instant::now());
                }
                sent
            }
        };

        if sent.is_ok() {
            digest.items.remove(&id);
        }
        Ok(Some(sent))
    }

    /// Gives each new item its plan, and drops those that need no post or exceed a limit.
    async fn plan_posts(
        &self,
        lease: &EndpointLease,
        app: &SlackApp,
        digest: &mut Digest,
        limits: &mut Limits,
    ) -> Result<(), Error> {
        let now = Instant::now();
        let window = self.delays.message_interval;
        limits.requests.expire(now, window);
        limits.reminders.expire(now, window);
        limits.recipients.expire(now, window);

        let unplanned = digest.items.values().filter(|item| item.plan.is_none());
        let keys: Vec<ApprovalKey> = unplanned.map(|item| item.shown.key.clone()).collect();
        if keys.is_empty() {
            return Ok(());
        }

        let posts = self.store.posts(lease, &keys).await?;
        digest.items.retain(|id, item| {
            if item.plan.is_none() {
                item.plan = self.plan(app, item, posts.get(id), limits);
            }
            item.plan.is_some()
        });
        Ok(())
    }

    fn plan(
        &self,
        app: &SlackApp,
        item: &Item,
        earlier: Option<&Post>,
        limits: &mut Limits,
    ) -> Option<Plan> {
        // A restart or a replay has read the event again.
        if earlier.is_some_and(|post| post.revision >= item.trigger.revision) {
            return None;
        }

        if app.channel().is_none() {
            let has_message = earlier.is_some_and(|post| post.revision > 0);
            return if has_message { None } else { self.plan_direct_message(item, limits) };
        }

        let Some(message) = earlier.and_then(|post| post.message.as_ref()) else {
            return Some(Plan::Channel);
        };
        // Any other event only updates the message.
        if !item.trigger.is_reminder || !limits.reminders.has_room() {
            return None;
        }
        limits.reminders.spend(Instant::now());
        Some(Plan::Reminder(message.clone()))
    }

    fn plan_direct_message(&self, item: &Item, limits: &mut Limits) -> Option<Plan> {
        let person = item.on_behalf_of.as_ref()?;
        let Some(to) = addressee(person, self.policy.get().people()) else {
            self.count_skipped(SKIPPED_UNREACHABLE);
            return None;
        };
        if !limits.recipients.admit(&item.requested_by, &to, Instant::now()) {
            self.count_skipped(SKIPPED_AT_LIMIT);
            return None;
        }
        Some(Plan::Direct(to))
    }

    async fn find_user(
        &self,
        app: &SlackApp,
        backoff: &mut Backoff,
        limits: &mut Limits,
        requester: &Principal,
        to: &Addressee,
    ) -> Result<Option<String>, Duration> {
        limits.recipients.take_turn(requester, Instant::now());
        if let Some(user) = limits.recipients.cached(to) {
            return Ok(user.clone());
        }

        // A success is no delivery, and doesn't end an outage of posts.
        match app.find(to).await {
            Ok(user) => {
                limits.recipients.remember(to.clone(), user.clone(), Instant::now());
                Ok(user)
            }
            Err(failure) => Err(self.record_failure(backoff, &failure)),
        }
    }

    /// Posts the due follow-ups without waiting for their interval. A request's own message cannot
    /// take them along, because its first update would remove them.
    async fn post_follow_ups(
        &self,
        lease: &EndpointLease,
        app: &SlackApp,
        backoff: &mut Backoff,
        digest: &Digest,
    ) -> Result<Result<(), Duration>, Error> {
        let channel = Channel::SlackApp(app.clone());
        let Due { follow_ups, settled } =
            self.follow_ups_for(lease, &channel, &digest.shown()).await;
        if follow_ups.is_empty() {
            return Ok(Ok(()));
        }

        let message = blocking::run(|| Message::of_follow_ups(follow_ups));
        if let Err(delay) = self.send_message(backoff, &channel, &message).await {
            return Ok(Err(delay));
        }
        self.store.record_shown(lease, &settled).await?;
        Ok(Ok(()))
    }

    /// Posts a request's own message: to `user`, or else to the channel.
    async fn post_own(
        &self,
        lease: &EndpointLease,
        app: &SlackApp,
        backoff: &mut Backoff,
        item: &Item,
        user: Option<&str>,
    ) -> Result<Result<(), Duration>, Error> {
        let shown = std::slice::from_ref(&item.shown);
        if !self.store.begin_announcements(lease, shown, user, None).await? {
            return Ok(Err(self.delays.poll_interval));
        }

        let logged = item.source.read(&self.store).await?;
        let (message, review) = self.own_message(&logged, user.is_some()).await?;
        let place = Place::Conversation(user.or(app.channel()).unwrap_or_default());
        let posted = match self.attempt(backoff, app.post(place, &message, review.as_ref())).await {
            Ok(posted) => posted,
            Err(delay) => return Ok(Err(delay)),
        };

        if posted.is_none() {
            self.count_skipped(SKIPPED_UNREACHABLE);
        }
        self.store.record_posted(lease, shown, posted.as_ref()).await?;
        Ok(Ok(()))
    }

    async fn remind(
        &self,
        lease: &EndpointLease,
        app: &SlackApp,
        backoff: &mut Backoff,
        item: &Item,
        parent: &MessageAddress,
    ) -> Result<Result<(), Duration>, Error> {
        let message = Message::reminder(&item.section);
        let sending = async {
            match app.post(Place::Broadcast(parent), &message, None).await? {
                Some(_) => Ok(()),
                // The request's message was deleted, or is in the endpoint's former channel.
                None => app.send(&message).await,
            }
        };
        if let Err(delay) = self.attempt(backoff, sending).await {
            return Ok(Err(delay));
        }

        self.store.record_posted(lease, std::slice::from_ref(&item.shown), None).await?;
        Ok(Ok(()))
    }

    fn count_skipped(&self, reason: &str) {
        let labels = [self.endpoint.name.as_str(), reason];
        METRICS.notify_skipped_direct_messages.with_label_values(&labels).inc();
    }
}

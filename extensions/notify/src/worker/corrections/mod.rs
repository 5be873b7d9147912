//! Corrects messages that have become untrue: with a follow-up in a chat, by clearing an ntfy
//! notification, or by updating a Slack message.
//!
//! The table `announcements` says what is due, so any server can continue. Corrections run beside
//! the digest loop, and follow two rules:
//!
//! - No request waits for a correction.
//! - A follow-up never comes after the message about a later request, or a chat's last word could
//!   be "Approved" for an operation that is waiting again. So that message takes the due follow-ups
//!   along, and a follow-up that is on its way is abandoned.
//!
//! A request's own message from the Slack app cannot take follow-ups along. The second rule wins
//! there, so the request waits for one message with the due follow-ups.

use std::time::Duration;

use approval_core::error::Error;
use approval_service::extension::{
    deliveries::{EndpointLease, LoggedEvent, Outdated},
    log_retry,
};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

pub(super) use self::follow_ups::Due;
use super::EndpointWorker;
use crate::{
    channels::{ntfy::Topic, slack_app::SlackApp},
    delivery::Backoff,
    endpoint::Channel,
};

mod clearing;
mod follow_ups;
mod updates;

/// How many poll intervals pass between two looks at the table, if this server has changed nothing.
/// A server that has lost the lease may still record an update.
const POLLS_PER_SWEEP: u32 = 10;

/// What the digest loop is doing.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    Idle,
    /// It has requests for a later message.
    Collecting,
    /// It is sending or retrying a message, or has not looked for stops yet.
    #[default]
    Sending,
}

/// What the digest loop tells the corrections.
#[derive(Default)]
pub(super) struct Signals {
    activity: watch::Sender<Activity>,
    announcing: Notify,
    rows_changed: watch::Sender<()>,
    finished: CancellationToken,
}

impl Signals {
    pub(super) fn set_activity(&self, activity: Activity) {
        self.activity.send_replace(activity);
    }

    /// Abandons the follow-up that is on its way, because a message about later requests is next.
    pub(super) fn begin_announcing(&self) {
        self.set_activity(Activity::Sending);
        self.announcing.notify_waiters();
    }

    pub(super) fn rows_changed(&self) {
        self.rows_changed.send_replace(());
    }

    /// Ends the corrections, after the one in progress.
    pub(super) fn finish(&self) {
        self.finished.cancel();
    }

    fn activity(&self) -> Activity {
        *self.activity.borrow()
    }

    async fn until_at_most(&self, limit: Activity) {
        let _ = self.activity.subscribe().wait_for(|activity| *activity <= limit).await;
    }
}

#[derive(Clone, Copy)]
enum Correction<'a> {
    FollowUps(&'a Channel),
    Clearing(&'a Topic),
    Updates(&'a SlackApp),
}

/// When to look for corrections again.
enum Next {
    After(Duration),
    WhenRowsChange,
}

impl Next {
    const NOW: Self = Self::After(Duration::ZERO);
}

impl EndpointWorker {
    /// Corrects the channel's messages until [`Signals::finish`].
    pub(super) async fn correct_messages(
        &self,
        lease: &EndpointLease,
        channel: &Channel,
        signals: &Signals,
    ) {
        let follow_ups = Correction::FollowUps(channel);
        match channel {
            Channel::Slack(_) | Channel::Teams(_) => self.repeat(follow_ups, lease, signals).await,
            Channel::SlackApp(app) if app.channel().is_some() => {
                let updates = self.repeat(Correction::Updates(app), lease, signals);
                tokio::join!(self.repeat(follow_ups, lease, signals), updates);
            }
            Channel::SlackApp(app) => self.repeat(Correction::Updates(app), lease, signals).await,
            Channel::Ntfy(topic) => self.repeat(Correction::Clearing(topic), lease, signals).await,
            Channel::Email(_) => {}
        }
    }

    async fn repeat(&self, correction: Correction<'_>, lease: &EndpointLease, signals: &Signals) {
        let mut backoff = Backoff::default();
        let mut rows_changed = signals.rows_changed.subscribe();
        let max_activity = match correction {
            Correction::FollowUps(_) => Activity::Idle,
            Correction::Clearing(_) | Correction::Updates(_) => Activity::Collecting,
        };

        let mut next = Next::NOW;
        loop {
            let turn = async {
                match next {
                    Next::After(delay) => sleep(delay).await,
                    Next::WhenRowsChange => {
                        let sweep_interval = POLLS_PER_SWEEP * self.delays.poll_interval;
                        let _ = timeout(sweep_interval, rows_changed.changed()).await;
                        // A group's first verdict wakes the chat. The others must share its
                        // follow-up, or they would wait for the whole message interval.
                        if matches!(correction, Correction::FollowUps(_)) {
                            sleep(self.delays.batch_window / 4).await;
                        }
                    }
                }
                signals.until_at_most(max_activity).await;
            };
            if signals.finished.run_until_cancelled(turn).await.is_none() {
                return;
            }

            rows_changed.mark_unchanged();
            let done = match correction {
                Correction::FollowUps(channel) => {
                    self.send_follow_ups(lease, channel, signals, &mut backoff).await
                }
                Correction::Clearing(topic) => {
                    self.clear_notifications(lease, topic, signals, &mut backoff).await
                }
                Correction::Updates(app) => {
                    self.update_messages(lease, app, signals, &mut backoff).await
                }
            };
            next = done.unwrap_or_else(|error| {
                let name = &self.endpoint.name;
                log_retry(&error, &format!("cannot correct the messages of {name} yet"));
                Next::After(self.delays.poll_interval)
            });
        }
    }

    /// Each row's latest event, or `None` if retention has deleted it. Events are read for each
    /// attempt, so that no message has data that was erased meanwhile.
    async fn latest_events(&self, rows: &[Outdated]) -> Result<Vec<Option<LoggedEvent>>, Error> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let positions: Vec<_> =
            rows.iter().map(|row| (&row.latest.key.0, Some(row.after))).collect();
        let tails = self.store.read_tails(&positions, rows.len() as i64).await?;

        let mut events = Vec::new();
        for (row, tail) in rows.iter().zip(tails) {
            let (namespace, id) = &row.latest.key;
            let page = match tail.events {
                // The event was too large to share the read.
                Ok(page) if page.is_empty() => {
                    self.store.events_after(namespace, row.after, 1).await
                }
                page => page,
            };
            let logged = match page {
                Ok(page) => page.into_iter().next(),
                Err(Error::CursorExpired | Error::HistoryChanged) => None,
                Err(error) => return Err(error),
            };
            events.push(logged.filter(|logged| {
                logged.approval_event().is_some_and(|event| event.approval.id() == *id)
            }));
        }
        Ok(events)
    }
}

//! Edits and clears outdated messages. Both run as tasks beside the loop.

use std::{slice, sync::Arc};

use approval_core::approval::{State, stage::Stage};
use approval_service::extension::deliveries::Outdated;
use tokio_util::sync::CancellationToken;

use super::{
    sender::{Attempt, Sender},
    source::latest_events,
    state::Outcome,
};
use crate::{channels::Place, delivery::Backoff};

impl Sender {
    /// Shows a request's latest event in its own message.
    ///
    /// An edit that is on its way is never abandoned, so it is recorded even if the lease is lost.
    /// Otherwise nobody would notice that it has replaced another server's newer one.
    pub(super) async fn edit(
        self: Arc<Self>,
        row: Outdated,
        abandoned: CancellationToken,
    ) -> Attempt {
        let Self { worker, lease, channel } = &*self;
        let store = &worker.store;
        let Some(logged) = latest_events(store, slice::from_ref(&row)).await?.pop().flatten()
        else {
            store.record_shown(lease, &[row.settled()]).await?;
            return Ok(Outcome::NotSent);
        };
        let message = worker.own_message(&logged, row.recipient.is_some()).await?;
        if abandoned.is_cancelled() {
            return Ok(Outcome::NotSent);
        }

        // A direct message that was deleted is replaced by a new one, if there is news.
        let Some(address) = &row.message else {
            if let Some(user) = row.recipient.as_deref().filter(|_| row.needs_follow_up()) {
                channel.post(Place::User(user), &message, Backoff::default()).await?;
            }
            store.record_shown(lease, &[row.settled()]).await?;
            return Ok(Outcome::Sent);
        };

        if !channel.edit(address, &message).await? {
            store.forget_message(lease, &row.latest.key).await?;
            return Ok(Outcome::Sent);
        }
        // An edit notifies nobody. A withdrawal is no news, because the person's agent did it.
        let is_news = row.needs_follow_up() && row.latest.stage != Stage::State(State::Withdrawn);
        if let Some(user) = row.recipient.as_deref().filter(|_| is_news) {
            let reply = message.subject_alone();
            let posted = channel.post(Place::Thread(address), &reply, Backoff::default()).await?;
            if posted.address.is_none() {
                channel.post(Place::User(user), &reply, Backoff::default()).await?;
            }
        }
        store.record_shown(lease, slice::from_ref(&row.latest)).await?;
        Ok(Outcome::Sent)
    }

    /// Clears each of the rows' notifications, unless one of its requests is still pending.
    pub(super) async fn clear(
        self: Arc<Self>,
        rows: Vec<Outdated>,
        abandoned: CancellationToken,
    ) -> Attempt {
        let Self { worker, lease, channel } = &*self;
        // It also collects the notifications that this call has cleared.
        let mut skipped = worker.store.needed_notifications(lease).await?;

        let mut settled = Vec::new();
        let mut attempt = Ok(Outcome::Sent);
        'rows: for row in &rows {
            let has_ended = row.shown_stage == Stage::PENDING && row.latest.stage != Stage::PENDING;
            for id in &row.sequence_ids {
                if !has_ended || !skipped.insert(*id) {
                    continue;
                }
                if abandoned.is_cancelled() || worker.draining.is_cancelled() {
                    break 'rows;
                }
                if let Err(failure) = channel.clear(*id).await {
                    attempt = Err(failure.into());
                    break 'rows;
                }
            }
            settled.push(row.settled());
        }

        worker.store.record_shown(lease, &settled).await?;
        attempt
    }
}

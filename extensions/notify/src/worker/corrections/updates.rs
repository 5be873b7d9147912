//! Keeps the Slack app's messages up to date.

use approval_core::{
    approval::{State, stage::Stage},
    error::Error,
};
use approval_service::extension::{
    StoreError,
    deliveries::{Deliveries, EndpointLease, Outdated},
};
use approval_slack_api::ReviewTarget;

use super::{Activity, Next, Signals};
use crate::{
    channels::slack_app::{Place, SlackApp},
    delivery::{Backoff, SendError},
    message::Message,
    worker::EndpointWorker,
};

/// How many messages are updated before the rows are read again, because they may have advanced.
const MAX_UPDATES_PER_READ: usize = 10;

/// The update of one message. It runs as its own task, so that it is recorded even if the lease is
/// lost meanwhile. Otherwise nobody would notice that it has replaced another server's newer one.
struct Update {
    app: SlackApp,
    store: Deliveries,
    lease: EndpointLease,
    row: Outdated,
    message: Message,
    review: Option<ReviewTarget>,
}

impl EndpointWorker {
    pub(super) async fn update_messages(
        &self,
        lease: &EndpointLease,
        app: &SlackApp,
        signals: &Signals,
        backoff: &mut Backoff,
    ) -> Result<Next, Error> {
        // In a channel, the requests without a message get follow-ups.
        let has_message = app.channel().map(|_| true);
        let mut rows = self.store.outdated_announcements(lease, has_message).await?;
        if rows.is_empty() {
            return Ok(Next::WhenRowsChange);
        }

        rows.truncate(MAX_UPDATES_PER_READ);
        for row in rows {
            let latest = self.latest_events(std::slice::from_ref(&row)).await?.pop().flatten();
            if signals.activity() == Activity::Sending || signals.finished.is_cancelled() {
                break;
            }
            let Some(logged) = latest else {
                self.store.record_shown(lease, &[row.settled()]).await?;
                continue;
            };

            let (message, review) = self.own_message(&logged, row.recipient.is_some()).await?;
            let store = self.store.clone();
            let update =
                Update { app: app.clone(), store, lease: lease.clone(), row, message, review };
            let task = tokio::spawn(update.run());
            let done = async { task.await.map_err(SendError::retryable)? };
            match self.attempt(backoff, done).await {
                Ok(recorded) => recorded?,
                Err(delay) => return Ok(Next::After(delay)),
            }
            signals.rows_changed();
        }
        Ok(Next::NOW)
    }
}

impl Update {
    /// The outer error is Slack's, and the inner one is the database's.
    async fn run(self) -> Result<Result<(), StoreError>, SendError> {
        let Self { app, store, lease, row, message, review } = self;

        if let Some(address) = &row.message {
            if !app.update(address, &message, review.as_ref()).await? {
                return Ok(store.forget_message(&lease, &row.latest.key).await);
            }
            // An edit notifies nobody. A withdrawal is no news, because the person's agent did it.
            let is_news =
                row.needs_follow_up() && row.latest.stage != Stage::State(State::Withdrawn);
            if row.recipient.is_some() && is_news {
                app.post(Place::Thread(address), &message.subject_alone(), None).await?;
            }
            return Ok(store.record_shown(&lease, &[row.latest]).await);
        }

        if let Some(user) = &row.recipient
            && row.needs_follow_up()
        {
            app.post(Place::Conversation(user), &message, None).await?;
        }
        Ok(store.record_shown(&lease, &[row.settled()]).await)
    }
}

//! Sends every event to a webhook, in order.

use std::time::Duration;

use approval_api::names::Namespace;
use approval_core::{approval::Entry, error::Error};
use approval_policy::Policy;
use approval_store::{
    endpoints::EndpointLease,
    log::{Position, events::LoggedEvent},
};
use tokio::time::Instant;

use super::{
    delivery::Backoff,
    endpoint::Endpoint,
    webhook::Webhook,
    worker::{EndpointWorker, POLL_INTERVAL},
};
use crate::proto::{self, convert};

/// How often the cursor is saved while events are sent. After a crash, the events of one interval
/// are sent again, with the same ids.
const CURSOR_SAVE_INTERVAL: Duration = Duration::from_millis(250);

impl EndpointWorker {
    /// Sends the events of all logs. Returns when the lease is lost, or the server shuts down.
    pub(super) async fn send_events(
        &self,
        lease: &EndpointLease,
        webhook: &Webhook,
    ) -> Result<(), Error> {
        while !self.draining.is_cancelled() {
            let news = self.undelivered_logs(lease).await?;
            if news.is_empty() {
                self.metrics.waiting_since.set(0);
                self.sleep_unless_draining(POLL_INTERVAL).await;
            }
            for (namespace, cursor) in news {
                if !self.send_page(lease, webhook, &namespace, cursor).await? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Sends the next events of one log. False if the lease is lost.
    async fn send_page(
        &self,
        lease: &EndpointLease,
        webhook: &Webhook,
        namespace: &Namespace,
        cursor: Position,
    ) -> Result<bool, Error> {
        let (mut reached, page) = self.read(namespace, cursor).await?;
        let mut saved = Instant::now();
        for logged in page {
            if self.endpoint.subscribes_to_entry(&logged)
                && !self.send_event(webhook, namespace, &logged).await?
            {
                break;
            }
            reached = Position { revision: logged.revision, tag: logged.tag };
            if saved.elapsed() >= CURSOR_SAVE_INTERVAL {
                if !self.store.move_cursors(lease, &[(namespace.clone(), reached)]).await? {
                    return Ok(false);
                }
                saved = Instant::now();
            }
        }
        Ok(self.store.move_cursors(lease, &[(namespace.clone(), reached)]).await?)
    }

    /// Retries an event until the receiver accepts it. Returns false if the server shuts down
    /// first.
    async fn send_event(
        &self,
        webhook: &Webhook,
        namespace: &Namespace,
        logged: &LoggedEvent,
    ) -> Result<bool, Error> {
        self.metrics.waiting_since.set(logged.entry.time().as_second());
        // A restored database reuses revisions for other events, so the tag distinguishes them.
        let id = format!("event-{namespace}-{}-{:016x}", logged.revision, logged.tag);
        let policy = self.access.borrow().policy.clone();
        let json = body(namespace, logged, &policy, &self.endpoint)?;
        let mut backoff = Backoff::default();
        while !self.draining.is_cancelled() {
            match self.attempt(&mut backoff, webhook.send(&id, &json)).await {
                Ok(()) => return Ok(true),
                Err(delay) => self.sleep_unless_draining(delay).await,
            }
        }
        Ok(false)
    }
}

/// The event as protobuf JSON.
fn body(
    namespace: &Namespace,
    logged: &LoggedEvent,
    policy: &Policy,
    endpoint: &Endpoint,
) -> Result<String, Error> {
    let convert = |entry: &Entry| {
        convert::event(namespace, logged.revision, entry, &logged.annotations, policy)
    };
    let event = match &logged.entry {
        Entry::Stop(event) => convert(&Entry::Stop(endpoint.visible_stop(event))),
        Entry::Workspace(event) => {
            convert(&Entry::Workspace(event.redacted(|path| endpoint.covers(path))))
        }
        Entry::Approval(_) | Entry::BudgetUsed(_) => convert(&logged.entry),
    };
    proto::line(&event?).map_err(Error::internal)
}

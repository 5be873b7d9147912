//! Corrects earlier messages once their requests are decided. Each follow-up gets one attempt, and
//! no request waits for it.
//!
//! A follow-up never comes after the message about a later request, or a chat's last word could be
//! "Approved" for an operation that is waiting again.

use std::{mem, time::Duration};

use approval_core::error::Error;
use approval_service::extension::log_retry;
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    EndpointWorker, blocking,
    source::{Source, reread_erased},
};
use crate::{
    delivery::Backoff,
    endpoint::Channel,
    formats::message::{Message, Section},
};

/// The maximum number of unsent follow-ups. Further ones are dropped.
const MAX_FOLLOW_UPS: usize = 1_000;

/// What became of some requests, and the events that say so.
type Decisions = Vec<(Section, Source)>;

pub(super) enum FollowUp {
    /// A message to a chat, which is abandoned when the token is cancelled.
    Decisions(Decisions, CancellationToken),
    /// Clears the ntfy notification with this sequence id.
    Clear(Uuid),
}

/// The unsent follow-ups of one endpoint.
pub(super) struct FollowUps {
    waiting: Decisions,
    last_message: Option<Instant>,
    /// Belongs to the messages that are queued or being sent.
    overtaken: CancellationToken,
    queue: mpsc::Sender<FollowUp>,
}

impl FollowUps {
    /// Returns the sending side, and the queue for [`EndpointWorker::send_follow_ups`].
    pub(super) fn new() -> (Self, mpsc::Receiver<FollowUp>) {
        let (queue, receiver) = mpsc::channel(MAX_FOLLOW_UPS);
        let overtaken = CancellationToken::new();
        (Self { waiting: Vec::new(), last_message: None, overtaken, queue }, receiver)
    }

    /// Keeps only each request's latest decision, so a truncated message cannot show an outdated
    /// one.
    pub(super) fn add(&mut self, decision: Section, source: Source) {
        self.waiting.retain(|(earlier, _)| earlier.approval_id() != decision.approval_id());
        if self.waiting.len() < MAX_FOLLOW_UPS {
            self.waiting.push((decision, source));
        }
    }

    pub(super) fn clear_notification(&self, sequence_id: Uuid) {
        let _ = self.queue.try_send(FollowUp::Clear(sequence_id));
    }

    /// Sends the waiting decisions in a message of their own, at most once in each `interval`. More
    /// would use up the chat's rate limit, and requests need it.
    pub(super) fn send_if_due(&mut self, interval: Duration) {
        let is_due = self.last_message.is_none_or(|last| last.elapsed() >= interval);
        if is_due && !self.waiting.is_empty() {
            self.last_message = Some(Instant::now());
            let decisions = mem::take(&mut self.waiting);
            let _ = self.queue.try_send(FollowUp::Decisions(decisions, self.overtaken.clone()));
        }
    }

    /// Abandons the messages that the chat has not accepted yet, because one about later requests
    /// is next. Returns the waiting decisions, to be sent with it.
    pub(super) fn overtake(&mut self) -> Decisions {
        mem::take(&mut self.overtaken).cancel();
        mem::take(&mut self.waiting)
    }
}

impl EndpointWorker {
    pub(super) async fn send_follow_ups(
        &self,
        channel: &Channel,
        mut queue: mpsc::Receiver<FollowUp>,
    ) {
        while let Some(follow_up) = queue.recv().await {
            match follow_up {
                FollowUp::Decisions(decisions, overtaken) => {
                    overtaken.run_until_cancelled(self.send_decisions(channel, decisions)).await;
                }
                FollowUp::Clear(sequence_id) => {
                    // An older server cannot clear, which is not an outage.
                    if let Channel::Ntfy(topic) = channel
                        && let Err(error) = topic.clear(sequence_id).await
                    {
                        tracing::debug!(%error, "cannot clear a notification");
                    }
                }
            }
        }
    }

    async fn send_decisions(&self, channel: &Channel, decisions: Decisions) {
        let sections = self.without_erased_data(decisions).await;
        if !sections.is_empty() {
            let message = blocking::run(|| Message::about(sections, None));
            let _ = self.send_message(&mut Backoff::default(), channel, &message).await;
        }
    }

    /// Reads the decisions again if anything in their logs was erased meanwhile. Drops them if that
    /// fails.
    pub(super) async fn without_erased_data(&self, decisions: Decisions) -> Vec<Section> {
        let (mut sections, mut sources): (Vec<Section>, Vec<Source>) =
            decisions.into_iter().unzip();
        let refreshed = async {
            let events = reread_erased(&self.store, sources.iter_mut().collect()).await?;
            for (section, logged) in sections.iter_mut().zip(events) {
                let Some(logged) = logged else { continue };
                let event = logged.approval_event().ok_or(Error::HistoryChanged)?;
                *section = self.decision_sections(&[(event, &logged)]).await.remove(0);
            }
            Ok(sections)
        };
        refreshed.await.unwrap_or_else(|error: Error| {
            log_retry(&error, "cannot check follow-ups for erasures, so they are dropped");
            Vec::new()
        })
    }
}

//! The loop: read, plan, send, record.

use std::{future::pending, sync::Arc, time::Duration};

use approval_core::error::Error;
use approval_service::extension::{deliveries::EndpointLease, log_retry};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep_until},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use super::{
    plan,
    read::Reader,
    sender::{Attempt, Failure, Sender},
    state::{Background, Outcome, State, Step},
};
use crate::{
    channels::Channel,
    delivery::{Backoff, SendError},
    worker::{EndpointWorker, wake_ups::WakeUps},
};

/// A receiver that has unsubscribed is never retried, but an `Instant` would overflow.
const FOREVER: Duration = Duration::from_hours(24 * 365 * 30);

impl EndpointWorker {
    /// Notifies people of all logs. Returns when the lease is lost, or the server shuts down.
    pub(crate) async fn notify_people(
        self: &Arc<Self>,
        lease: &EndpointLease,
        channel: &Channel,
    ) -> Result<(), Error> {
        let sender = Arc::new(Sender {
            worker: self.clone(),
            lease: lease.clone(),
            channel: channel.clone(),
        });
        let mut run = Run {
            reader: Reader::start(self, lease, channel.capabilities()).await?,
            state: State::new(self.delays),
            sender,
            background: None,
            backoffs: Backoffs::default(),
            sequence_id: None,
        };

        match run.until_draining().await {
            Err(Failure::Database(error)) => Err(error),
            Ok(()) | Err(Failure::LeaseLost | Failure::Receiver(_)) => Ok(()),
        }
    }
}

struct Run<'a> {
    reader: Reader<'a>,
    state: State,
    sender: Arc<Sender>,
    background: Option<Task>,
    backoffs: Backoffs,
    /// The id of the next notification that can be cleared. A retry keeps it, and so replaces a
    /// notification that has arrived despite an error.
    sequence_id: Option<Uuid>,
}

/// A step that runs beside the loop.
struct Task {
    step: Step,
    handle: JoinHandle<Attempt>,
    /// Dropping it abandons the step, unless that is an edit on its way.
    abandon: Option<DropGuard>,
}

#[derive(Default)]
struct Backoffs {
    posts: Backoff,
    follow_ups: Backoff,
    edits: Backoff,
}

impl Run<'_> {
    async fn until_draining(&mut self) -> Result<(), Failure> {
        let worker = self.sender.worker.clone();
        let channel = self.sender.channel.capabilities();
        let mut wake_ups = WakeUps::for_chat(&worker.changed, worker.chats);

        while !worker.draining.is_cancelled() {
            if self.background.as_ref().is_some_and(|task| task.handle.is_finished()) {
                self.finish_background().await;
            }
            let now = self.reader.read(&mut self.state).await?;

            let step = plan::next(&self.state, channel, now);
            self.take(&step).await?;
            if !self.reader.save_cursors(&self.state).await? {
                return Err(Failure::LeaseLost);
            }

            if let Step::WaitUntil(deadline) = step
                && !self.reader.has_more(&self.state)
            {
                let next_poll = Instant::now() + worker.delays.poll_interval;
                // Only chats are woken, because there can be an ntfy topic for every person. In a
                // flood they poll too, so that reading does not slow the gate.
                let is_woken = channel.is_chat && !self.reader.is_flooded();
                let namespaces = &worker.endpoint.namespaces;
                tokio::select! {
                    () = wake_ups.next(|log| namespaces.selects(log)), if is_woken => {}
                    () = self.finish_background() => {}
                    () = sleep_until(deadline.map_or(next_poll, |time| time.min(next_poll))) => {}
                    () = worker.draining.cancelled() => {}
                }
            }
        }

        if self.background.is_some() {
            self.finish_background().await;
        }
        Ok(())
    }

    /// Sends a post and records its outcome, or starts a step in the background.
    async fn take(&mut self, step: &Step) -> Result<(), Failure> {
        if self.state.unsent.is_empty() {
            self.sequence_id = None;
        }
        let sender = self.sender.clone();
        let abandoned = CancellationToken::new();
        let backoff = *self.backoffs.of(step);

        let attempt = match step {
            Step::Stop { source, namespaces, .. } => {
                sender.post_stop(source, namespaces, backoff).await
            }
            Step::Post { id, route, follow_ups } => {
                let follow_ups = self.reader.outdated(follow_ups);
                let draft = self.reader.drafts.get(*id)?;
                sender
                    .post_separately(draft, route, follow_ups, &mut self.state.recipients, backoff)
                    .await
            }
            Step::Digest { ids, follow_ups } => {
                let follow_ups = self.reader.outdated(follow_ups);
                let (texts, shown) = self.reader.drafts.texts(&sender.worker, ids).await?;
                let attempt = sender
                    .post_digest(texts, &shown, follow_ups, &mut self.sequence_id, backoff)
                    .await;
                if attempt.is_ok() {
                    self.sequence_id = None;
                }
                attempt
            }
            Step::FollowUps(ids) => {
                let rows = self.reader.outdated(ids);
                let task = sender.follow_up(rows, backoff, abandoned.clone());
                return self.spawn(step, Background::FollowUps, abandoned, task);
            }
            Step::Edit(id) => {
                let row = self.reader.outdated(&[*id]).pop().ok_or(Error::HistoryChanged)?;
                let task = sender.edit(row, abandoned.clone());
                return self.spawn(step, Background::EditOrClear, abandoned, task);
            }
            Step::Clear(ids) => {
                let task = sender.clear(self.reader.outdated(ids), abandoned.clone());
                return self.spawn(step, Background::EditOrClear, abandoned, task);
            }
            Step::AbandonFollowUps => {
                if let Some(task) = &mut self.background {
                    task.abandon = None;
                    self.finish_background().await;
                }
                return Ok(());
            }
            Step::WaitUntil(_) => return Ok(()),
        };

        match attempt {
            // The next holder of the lease starts again from the cursors.
            Err(failure @ (Failure::Database(_) | Failure::LeaseLost)) => return Err(failure),
            Ok(_) | Err(Failure::Receiver(_)) => self.record(step, attempt),
        }
        Ok(())
    }

    fn spawn(
        &mut self,
        step: &Step,
        kind: Background,
        abandoned: CancellationToken,
        task: impl Future<Output = Attempt> + Send + 'static,
    ) -> Result<(), Failure> {
        let abandon = Some(abandoned.drop_guard());
        self.background = Some(Task { step: step.clone(), handle: tokio::spawn(task), abandon });
        self.state.background = Some(kind);
        Ok(())
    }

    /// Waits for the step in the background, and records it. Without one, it never returns.
    /// Cancelling this loses nothing.
    async fn finish_background(&mut self) {
        let Some(task) = &mut self.background else { return pending().await };
        let joined = (&mut task.handle).await;
        let attempt = joined.unwrap_or_else(|panic| Err(SendError::retryable(panic).into()));
        if let Some(task) = self.background.take() {
            self.record(&task.step, attempt);
        }
    }

    fn record(&mut self, step: &Step, attempt: Attempt) {
        let worker = &self.sender.worker;
        let backoff = self.backoffs.of(step);
        // Clearing is a courtesy, so it counts neither as a delivery nor as an outage.
        let is_counted = !matches!(step, Step::Clear(_));

        let outcome = match attempt {
            Ok(outcome) => {
                if outcome == Outcome::Sent {
                    *backoff = Backoff::default();
                    if is_counted {
                        worker.record_delivery();
                    }
                }
                outcome
            }
            Err(Failure::Receiver(failure)) if is_counted => {
                retry_after(worker.record_failure(backoff, &failure))
            }
            Err(Failure::Receiver(failure)) => {
                tracing::debug!(%failure, "cannot clear a notification yet");
                retry_after(backoff.next_delay(&failure, worker.delays.first_retry))
            }
            Err(Failure::Database(error)) => {
                let name = &worker.endpoint.name;
                log_retry(&error, &format!("cannot correct the messages of {name} yet"));
                retry_after(worker.delays.poll_interval)
            }
            Err(Failure::LeaseLost) => retry_after(worker.delays.poll_interval),
        };

        self.state.record(step, outcome, Instant::now());
        self.reader.table_has_changed();
    }
}

impl Backoffs {
    fn of(&mut self, step: &Step) -> &mut Backoff {
        match step {
            Step::FollowUps(_) => &mut self.follow_ups,
            Step::Edit(_) | Step::Clear(_) => &mut self.edits,
            _ => &mut self.posts,
        }
    }
}

fn retry_after(delay: Duration) -> Outcome {
    Outcome::Failed { retry_time: Instant::now() + delay.min(FOREVER) }
}

//! One server's worker for one endpoint. It acquires the lease, reads new events, and retries until
//! the receiver accepts them.
//!
//! | module | content |
//! |---|---|
//! | `wake_ups` | wakes webhooks and chats when a log has new events |
//! | `new_passkeys` | reports each new passkey |

use std::{sync::Arc, time::Duration};

use approval_api::{
    names::{Namespace, OnBehalfOf},
    selector::Selector,
};
use approval_core::error::Error;
use approval_runtime::telemetry::{metrics::METRICS, outage::Outage};
use approval_service::{
    extension::{
        auth::CurrentPolicy,
        deliveries::{
            ChangedLogs, Deliveries, EndpointLease, LEASE, LoggedEvent, Position, TailPage,
        },
        log_retry,
    },
    urls::PublicUrl,
};
use prometheus::{IntCounter, IntGauge};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    Delays,
    delivery::{Backoff, SendError},
    endpoint::{Endpoint, Receiver},
};

mod new_passkeys;
pub(crate) mod wake_ups;

/// The maximum number of logs in one read, and of events. Each event can have the largest context.
pub(super) const MAX_READ_SIZE: u8 = 64;

/// Why a direct message is not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Skipped {
    Unreachable,
    AtLimit,
}

impl Skipped {
    const ALL: [Self; 2] = [Self::Unreachable, Self::AtLimit];

    pub(super) fn counter(self, endpoint: &str) -> IntCounter {
        let reason = match self {
            Self::Unreachable => "unreachable",
            Self::AtLimit => "limit",
        };
        METRICS.notify_skipped_direct_messages.with_label_values(&[endpoint, reason])
    }
}

/// Consecutive events of one log.
pub(super) struct Page {
    /// The position before the first event.
    pub(super) start: Position,
    pub(super) events: Vec<LoggedEvent>,
    pub(super) has_more: bool,
}

pub(super) struct EndpointWorker {
    pub(super) endpoint: Endpoint,
    /// Everybody who has a topic in the endpoint's group.
    pub(super) team: watch::Receiver<Vec<OnBehalfOf>>,
    /// A new endpoint gets the events since then.
    pub(super) start: Instant,
    pub(super) delays: Delays,
    pub(super) store: Deliveries,
    pub(super) changed: Arc<ChangedLogs>,
    /// How many endpoints are chats. Each reads every event, so they share one rate of wake-ups.
    pub(super) chats: u32,
    pub(super) policy: CurrentPolicy,
    pub(super) public_url: Option<PublicUrl>,
    /// Whether people sign in with passkeys, so that there can be new ones to announce.
    pub(super) has_passkeys: bool,
    pub(super) has_review_button: bool,
    pub(super) metrics: EndpointMetrics,
    pub(super) outage: Outage,
    pub(super) draining: CancellationToken,
}

pub(super) struct EndpointMetrics {
    pub(super) delivered: IntCounter,
    pub(super) failed: IntCounter,
    /// The Unix time of the oldest undelivered event. 0 if there is none, or if another server
    /// delivers to the endpoint.
    pub(super) waiting_since: IntGauge,
    lost_cursors: IntCounter,
}

impl EndpointMetrics {
    pub(super) fn new(endpoint: &Endpoint) -> Self {
        let name = endpoint.name.as_str();
        if endpoint.capabilities().is_direct {
            // A series must start at 0, or Prometheus misses its first increase.
            for reason in Skipped::ALL {
                reason.counter(name);
            }
        }

        Self {
            delivered: METRICS.notify_attempts.with_label_values(&[name, "delivered"]),
            failed: METRICS.notify_attempts.with_label_values(&[name, "failed"]),
            waiting_since: METRICS.notify_waiting_since.with_label_values(&[name]),
            lost_cursors: METRICS.notify_lost_cursors.with_label_values(&[name]),
        }
    }
}

impl EndpointWorker {
    /// Delivers whenever no other server does, until this one shuts down.
    pub(super) async fn run(self: &Arc<Self>) {
        while !self.draining.is_cancelled() {
            if let Err(error) = self.run_with_lease().await {
                log_retry(&error, &format!("cannot notify {} yet", self.endpoint.name));
            }
            self.metrics.waiting_since.set(0);
            self.sleep_unless_draining(self.delays.poll_interval).await;
        }
    }

    /// Delivers for as long as this server has the lease.
    async fn run_with_lease(self: &Arc<Self>) -> Result<(), Error> {
        let store = &self.store;
        let endpoint = &self.endpoint;
        let Some(lease) = store.take_endpoint(&endpoint.name, false).await? else {
            return Ok(());
        };
        self.changed.insert_all();
        let deliver = async {
            if !store.begin_cursors(&lease, &endpoint.namespaces, self.start).await? {
                return Ok(());
            }
            match &endpoint.receiver {
                Receiver::Webhook(webhook) => self.send_events(&lease, webhook).await,
                Receiver::People(channel) => {
                    // The name may have belonged to a webhook.
                    store.clear_retries(&lease).await?;
                    self.notify_people(&lease, channel).await
                }
            }
        };
        let announces_passkeys = self.has_passkeys && !endpoint.capabilities().is_direct;
        let done = tokio::select! {
            done = deliver => done,
            never = self.announce_passkeys(), if announces_passkeys => match never {},
            cause = self.renew_lease(&lease) => {
                tracing::warn!(endpoint = endpoint.name, cause, "lost the endpoint's lease");
                return Ok(());
            }
        };
        store.extend_lease(&lease, Duration::ZERO).await?;
        done
    }

    /// Extends the lease until it is lost or can no longer be confirmed, and returns the cause.
    async fn renew_lease(&self, lease: &EndpointLease) -> &'static str {
        let mut end = Instant::now() + LEASE;
        loop {
            sleep(LEASE / 4).await;
            let asked = Instant::now();
            match timeout_at(end, self.store.extend_lease(lease, LEASE)).await {
                Ok(Ok(true)) => end = asked + LEASE,
                Ok(Err(_)) if Instant::now() < end => {}
                Ok(Ok(false)) => return "another server or a command has taken it",
                Ok(Err(_)) | Err(_) if asked >= end => {
                    return "this server was paused or overloaded";
                }
                Ok(Err(_)) | Err(_) => return "the database did not renew it in time",
            }
        }
    }

    /// The changed logs with events after the endpoint's saved cursor, and that cursor. Mark a log
    /// as changed again to get it from the next call, too.
    pub(super) async fn undelivered_logs(
        &self,
        lease: &EndpointLease,
    ) -> Result<Vec<(Namespace, Position)>, Error> {
        let subscribed = &self.endpoint.namespaces;
        let logs = match self.store.take_changed(&self.changed).await? {
            Selector::All => subscribed.clone(),
            Selector::Some(mut logs) => {
                logs.retain(|log| subscribed.selects(log));
                if logs.is_empty() {
                    return Ok(Vec::new());
                }
                Selector::Some(logs)
            }
        };
        Ok(self.store.logs_with_undelivered_events(lease, &logs).await?)
    }

    /// The events that were read after a position. If the position is no longer in the log, returns
    /// an empty page at the log's beginning.
    pub(super) fn page(
        &self,
        namespace: &Namespace,
        after: Position,
        TailPage { log, events }: TailPage,
    ) -> Result<Page, Error> {
        let beginning = Position { revision: log.floor, tag: log.floor_tag };
        let error = match events {
            Ok(events) => {
                let has_more =
                    events.last().map_or(after.revision, |last| last.revision) < log.head;
                return Ok(Page { start: after, events, has_more });
            }
            Err(error @ (Error::CursorExpired | Error::HistoryChanged)) if after != beginning => {
                error
            }
            Err(error) => return Err(error),
        };
        tracing::warn!(
            %error, %namespace, endpoint = self.endpoint.name, after = after.revision, beginning = beginning.revision,
            "the events after the endpoint's cursor were deleted; resuming from the start of \
             the log"
        );
        self.metrics.lost_cursors.inc();
        Ok(Page { start: beginning, events: Vec::new(), has_more: true })
    }

    pub(super) fn record_delivery(&self) {
        self.metrics.delivered.inc();
        self.outage.record_success();
    }

    /// Returns the delay before the next attempt.
    pub(super) fn record_failure(&self, backoff: &mut Backoff, failure: &SendError) -> Duration {
        self.metrics.failed.inc();
        self.record_outage(failure, &failure.to_string());
        backoff.next_delay(failure, self.delays.first_retry)
    }

    pub(super) fn record_outage(&self, failure: &SendError, why: &str) {
        match failure {
            SendError::Gone | SendError::Refused(_) | SendError::Unauthorized(_) => {
                self.outage.record_refusal(why)
            }
            SendError::Retryable { .. } => self.outage.record_failure(why),
        }
    }

    /// Sleeps, but returns early when the server shuts down.
    async fn sleep_unless_draining(&self, time: Duration) {
        self.draining.run_until_cancelled(sleep(time)).await;
    }
}

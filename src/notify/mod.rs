//! Notifications: reports events to people and webhooks.
//!
//! Each endpoint has a cursor in the database for each log. One server at a time holds an
//! endpoint's lease and delivers to it. It sends each message only after the receiver has accepted
//! the previous one. So nothing is lost, and the order is kept. After a crash, another server
//! repeats at most what was sent since the cursor was saved.
//!
//! | module | content |
//! |---|---|
//! | `endpoint` | the events that an endpoint subscribes to, and its receiver |
//! | `topics`, `recipient` | each person's ntfy topic, and who is notified of a request |
//! | `worker` | the lease of an endpoint, attempts and delays |
//! | `webhook_worker` | sends every event to a webhook |
//! | `digest` | batches events into digests for people |
//! | `new_passkeys` | announces each new passkey |
//! | `message`, `escape` | message content and escaping |
//! | `webhook`, `slack`, `teams`, `ntfy`, `email` | the kinds of receivers |
//! | `delivery` | HTTP requests and retry backoff |

use std::{mem, sync::Arc};

use approval_engine::auth::Access;
use approval_runtime::{restart::restart_on_panic, telemetry::outage::Outage};
use approval_store::Store;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::config::PublicUrl;

mod announced;
mod delivery;
mod digest;
mod email;
mod endpoint;
mod escape;
mod message;
mod new_passkeys;
mod ntfy;
mod recipient;
mod slack;
mod teams;
mod topics;
mod webhook;
mod webhook_worker;
mod worker;

pub use delivery::SendError;
pub use endpoint::Endpoint;
pub use topics::EndpointGroup;
use worker::{EndpointMetrics, EndpointWorker};

/// Delivers to all endpoints.
pub(crate) struct Notifier {
    groups: Vec<EndpointGroup>,
    store: Store,
    access: watch::Receiver<Arc<Access>>,
    public_url: Option<PublicUrl>,
    has_passkeys: bool,
    draining: CancellationToken,
}

impl Notifier {
    /// `access` has the titles of approvals, and `public_url` the page that messages link to.
    pub(crate) fn new(
        groups: Vec<EndpointGroup>,
        store: &Store,
        access: &watch::Receiver<Arc<Access>>,
        public_url: Option<&PublicUrl>,
        has_passkeys: bool,
        draining: &CancellationToken,
    ) -> Self {
        Self {
            groups,
            // Endpoints that are far behind must not delay other readers.
            store: store.with_own_share(),
            access: access.clone(),
            public_url: public_url.cloned(),
            has_passkeys,
            draining: draining.clone(),
        }
    }

    /// Delivers until the server shuts down. Then it finishes the messages in progress.
    pub(crate) async fn run(mut self) {
        let groups = mem::take(&mut self.groups);
        join_all(groups.into_iter().map(|group| self.run_group(group))).await;
    }

    /// Replaces the group's workers whenever a reload changes its topics.
    async fn run_group(&self, mut group: EndpointGroup) {
        let mut reloads = self.access.clone();
        loop {
            let running = group.names();
            let stop = self.draining.child_token();
            let endpoints = mem::take(&mut group.endpoints).into_iter();
            let workers: Vec<_> = endpoints.map(|one| self.worker(one, stop.clone())).collect();
            let delivering =
                join_all(workers.iter().map(|one| restart_on_panic("notifying", || one.run())));
            let changed = async {
                let next = stop.run_until_cancelled(group.changed(&running, &mut reloads)).await;
                stop.cancel();
                next
            };
            let (_, Some(next)) = tokio::join!(delivering, changed) else { return };
            group = next;
        }
    }

    fn worker(&self, endpoint: Endpoint, draining: CancellationToken) -> EndpointWorker {
        EndpointWorker {
            metrics: EndpointMetrics::new(&endpoint.name),
            outage: Outage::of("notify_endpoint", format!("the endpoint {}", endpoint.name).into()),
            endpoint,
            store: self.store.clone(),
            changed: self.store.announcer().changed_logs(),
            access: self.access.clone(),
            public_url: self.public_url.clone(),
            has_passkeys: self.has_passkeys,
            draining,
        }
    }
}

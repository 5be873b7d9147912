//! Notifications: reports events to people and webhooks.
//!
//! Each endpoint has a cursor in the database for each log. One server at a time holds an
//! endpoint's lease and delivers to it. It sends each message only after the receiver has accepted
//! the previous one. So nothing is lost, and the order is kept. After a crash, another server
//! repeats at most what was sent since the cursor was saved.
//!
//! | module | content |
//! |---|---|
//! | [`endpoint`] | the events that an endpoint subscribes to, and its receiver |
//! | [`worker`] | the lease of an endpoint, attempts and delays |
//! | [`webhook_worker`] | sends every event to a webhook |
//! | [`digest`] | batches events into digests for people |
//! | [`new_passkeys`] | announces each new passkey |
//! | [`message`], [`escape`] | message content and escaping |
//! | [`webhook`], [`slack`], [`teams`], [`ntfy`], [`email`] | the kinds of receivers |
//! | [`delivery`] | HTTP requests and retry backoff |

use std::sync::Arc;

use approval_engine::auth::Access;
use approval_runtime::{restart::restart_on_panic, telemetry::outage::Outage};
use approval_store::Store;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::config::PublicUrl;

mod delivery;
mod digest;
mod email;
mod endpoint;
mod escape;
mod message;
mod new_passkeys;
mod ntfy;
mod slack;
mod teams;
mod webhook;
mod webhook_worker;
mod worker;

pub use delivery::SendError;
pub use endpoint::Endpoint;
use worker::{EndpointMetrics, EndpointWorker};

/// Delivers to all endpoints.
pub(crate) struct Notifier(Vec<EndpointWorker>);

impl Notifier {
    /// `access` has the titles of approvals, and `public_url` the page that messages link to.
    pub(crate) fn new(
        endpoints: Vec<Endpoint>,
        store: &Store,
        access: &watch::Receiver<Arc<Access>>,
        public_url: Option<&PublicUrl>,
        has_passkeys: bool,
        draining: &CancellationToken,
    ) -> Self {
        // Endpoints that are far behind must not delay other readers.
        let store = store.with_own_share();
        let workers = endpoints.into_iter().map(|endpoint| EndpointWorker {
            metrics: EndpointMetrics::new(&endpoint.name),
            outage: Outage::of("notify_endpoint", format!("the endpoint {}", endpoint.name).into()),
            endpoint,
            store: store.clone(),
            changed: store.announcer().changed_logs(),
            access: access.clone(),
            public_url: public_url.cloned(),
            has_passkeys,
            draining: draining.clone(),
        });
        Self(workers.collect())
    }

    /// Delivers until the server shuts down. Then it finishes the messages in progress.
    pub(crate) async fn run(self) {
        let Self(workers) = self;
        join_all(workers.iter().map(|one| restart_on_panic("notifying", || one.run()))).await;
    }
}

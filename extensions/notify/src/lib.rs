//! Notifications: reports events to people and webhooks.
//!
//! Each endpoint has a cursor in the database for each log. One server at a time holds an
//! endpoint's lease and delivers to it. It sends a log's next event only after the receiver has
//! accepted the previous one. So nothing is lost, and each log's order is kept. After a crash,
//! another server repeats at most what was sent since the cursor was saved.
//!
//! | module | content |
//! |---|---|
//! | [`config`] | `[[notify]]` in the configuration file |
//! | `endpoint` | the events that an endpoint subscribes to, and its receiver |
//! | `routing` | the filters for actions and required groups, and their warnings |
//! | `coverage` | reports the requests that no endpoint for people covers |
//! | `topics`, `recipient` | each person's ntfy topic, and who is notified of a request |
//! | `worker` | an endpoint's lease |
//! | `people` | plans and sends the messages for people |
//! | `message`, `channels` | what a message says, and the kinds of channels that people read |
//! | `webhook` | sends every event to a program |
//! | `delivery`, `delays` | HTTP requests, retry backoff and intervals |

use std::{collections::HashMap, mem, sync::Arc};

use approval_api::names::OnBehalfOf;
use approval_runtime::{restart::restart_on_panic, telemetry::outage::Outage};
use approval_service::{
    extension::{auth::CurrentPolicy, deliveries::Deliveries},
    urls::PublicUrl,
};
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::{CancellationToken, DropGuard};

mod channels;
pub mod config;
mod coverage;
mod delays;
mod delivery;
mod endpoint;
mod message;
mod people;
mod recipient;
mod routing;
mod topics;
mod webhook;
mod worker;

pub use coverage::COVERAGE_ENDPOINT;
use coverage::CoverageCheck;
pub use delays::Delays;
pub use delivery::SendError;
pub use endpoint::Endpoint;
use endpoint::Receiver;
pub use routing::routing_warnings;
pub use topics::EndpointGroup;
use worker::{EndpointMetrics, EndpointWorker};

/// Delivers to all endpoints.
pub struct Notifier {
    groups: Vec<EndpointGroup>,
    delays: Delays,
    store: Deliveries,
    policy: CurrentPolicy,
    public_url: Option<PublicUrl>,
    has_passkeys: bool,
    has_review_button: bool,
    chats: u32,
    draining: CancellationToken,
    /// Taken before the server accepts calls.
    start: Instant,
}

impl Notifier {
    /// `policy` has the titles of approvals, and `public_url` the page that messages link to.
    pub fn new(
        groups: Vec<EndpointGroup>,
        delays: Delays,
        store: Deliveries,
        policy: CurrentPolicy,
        public_url: Option<PublicUrl>,
        has_passkeys: bool,
        draining: CancellationToken,
    ) -> Self {
        let endpoints = groups.iter().flat_map(|group| &group.endpoints);
        let chats = endpoints.map(|endpoint| u32::from(endpoint.capabilities().is_chat)).sum();

        Self {
            groups,
            delays,
            store,
            policy,
            public_url,
            has_passkeys,
            has_review_button: false,
            chats,
            draining,
            start: Instant::now(),
        }
    }

    /// Whether the Slack app's channel messages about pending requests get a *Review* button. Set
    /// it only if this server handles the presses.
    #[must_use]
    pub fn with_review_button(self, has_review_button: bool) -> Self {
        Self { has_review_button, ..self }
    }

    /// Delivers until the server shuts down. Then it finishes the messages in progress.
    pub async fn run(mut self) {
        let groups = mem::take(&mut self.groups);
        let coverage = CoverageCheck::new(
            groups.iter().map(|group| &group.config),
            self.store.clone(),
            self.delays.poll_interval,
            self.start,
            self.draining.clone(),
        );
        let checking = async {
            if let Some(coverage) = &coverage {
                restart_on_panic("checking coverage", || coverage.run()).await;
            }
        };

        tokio::join!(join_all(groups.into_iter().map(|group| self.run_group(group))), checking);
    }

    /// Starts and stops workers whenever a reload changes the group's topics. The others keep
    /// running.
    async fn run_group(&self, mut group: EndpointGroup) {
        let mut reloads = self.policy.clone();
        let team = watch::Sender::default();
        let mut running: HashMap<String, DropGuard> = HashMap::new();
        let mut workers = FuturesUnordered::new();
        let mut start = self.start;
        loop {
            let names = group.names();
            team.send_replace(group.team());
            running.retain(|name, _| names.contains(name));
            for endpoint in mem::take(&mut group.endpoints) {
                running.entry(endpoint.name.clone()).or_insert_with(|| {
                    let stop = self.draining.child_token();
                    let worker =
                        Arc::new(self.worker(endpoint, team.subscribe(), start, stop.clone()));
                    workers
                        .push(async move { restart_on_panic("notifying", || worker.run()).await });
                    stop.drop_guard()
                });
            }
            let delivering = async {
                while workers.next().await.is_some() {}
                self.draining.cancelled().await;
            };
            group = tokio::select! {
                next = group.changed(&names, &mut reloads) => next,
                () = delivering => return,
            };
            start = Instant::now();
        }
    }

    fn worker(
        &self,
        mut endpoint: Endpoint,
        team: watch::Receiver<Vec<OnBehalfOf>>,
        start: Instant,
        draining: CancellationToken,
    ) -> EndpointWorker {
        if let Receiver::People(channel) = &mut endpoint.receiver {
            channel.set_post_interval(self.delays.post_interval);
        }
        EndpointWorker {
            metrics: EndpointMetrics::new(&endpoint),
            outage: Outage::of("notify_endpoint", format!("the endpoint {}", endpoint.name).into()),
            endpoint,
            team,
            start,
            delays: self.delays,
            store: self.store.clone(),
            changed: self.store.changed_logs(),
            chats: self.chats,
            policy: self.policy.clone(),
            public_url: self.public_url.clone(),
            has_passkeys: self.has_passkeys,
            has_review_button: self.has_review_button,
            draining,
        }
    }
}

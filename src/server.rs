//! The server: runs the services until shutdown, and then finishes its calls.
//!
//! [`Server::start`] creates the gate. The program then adds its extensions, and calls
//! [`Server::run`]. A shutdown has this order:
//!
//! 1. Health reports that the server is draining, and new calls are refused.
//! 2. Streams end after their last event, and the calls in progress finish.
//! 3. The [shutdown tasks](Server::add_shutdown_task) run.
//! 4. The [background tasks](Server::add_background_task) are aborted.
//!
//! After `drain_grace`, the server skips to the last step.

use std::{convert::Infallible, sync::Arc, time::Duration};

use approval_engine::{
    auth::Access,
    background::{
        BackgroundJobs, forget_unused_analyses, remove_roleless_passkeys, revoke_distrusted,
        stops::Stops,
    },
    executor::Executor,
    feed::Feed,
};
use approval_runtime::{
    admin::Readiness,
    listener::{Listener, Tls},
    restart::restart_on_panic,
};
use approval_store::Store;
use futures_util::{FutureExt, future::BoxFuture};
use jiff::SignedDuration;
use tokio::{net::TcpListener, sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;
use tonic::{
    body::Body,
    server::NamedService,
    service::{Routes, RoutesBuilder},
};
use tonic_health::pb::health_server::{self, HealthServer};
use tonic_reflection::pb;
use tower::Service;

use crate::{
    proto::{
        DESCRIPTORS, approval_service_server::ApprovalServiceServer,
        workspace_service_server::WorkspaceServiceServer,
    },
    rpc::{ApprovalService, shared_store::SharedStore, workspaces::WorkspaceService},
    transport::{
        auth_layer::AuthLayer,
        bodies::MAX_REQUEST_BYTES,
        connect::ConnectLayer,
        grpc_server,
        health::Health,
        http_checks::{self, CheckHandler},
        limits::{CallLimits, Limits},
        metrics::MetricsService,
        reflection,
        unauthenticated::{self, UnauthenticatedService},
    },
    urls::PublicUrl,
};

/// The server's database, credentials and limits.
pub struct Settings {
    /// The database, after a check of its schema. Create it with the [`Limits::capacity`] of
    /// `limits`, because its limiter also admits the calls.
    pub store: Store,
    /// The current policy and credentials.
    pub access: watch::Receiver<Arc<Access>>,
    /// The TLS configuration. `None` means plaintext.
    pub tls: Option<Tls>,
    pub limits: Limits,
    /// How long closed approvals and events are kept. `None`: for ever.
    pub retention: Option<SignedDuration>,
    /// How long ungated operations are allowed while the stops cannot be read from the database.
    pub stop_max_staleness: Duration,
    pub reflection: bool,
    /// Whether the server is ready for callers.
    pub readiness: Readiness,
    /// How long calls and streams get to finish after a shutdown has begun.
    pub drain_grace: Duration,
}

/// A server that accepts no calls yet.
pub struct Server {
    settings: Settings,
    approvals: Arc<ApprovalService>,
    auth_layer: AuthLayer,
    services: RoutesBuilder,
    service_names: Vec<&'static str>,
    check_handler: Option<CheckHandler>,
    shutdown_tasks: Vec<BoxFuture<'static, ()>>,
    /// Boxed, so that tokio's task code is compiled once for all of them.
    background: Vec<BoxFuture<'static, ()>>,
}

/// The outcome of a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drained {
    /// All calls and streams finished.
    Completely,
    /// Some calls were aborted.
    OutOfTime,
}

impl Server {
    /// Creates the gate, and tries once to load the stops. `inbox` is the address of the page that
    /// responses link to, if there is one.
    pub async fn start(settings: Settings, inbox: Option<PublicUrl>) -> Self {
        let Settings { store, access, limits, .. } = &settings;
        let feed = Feed::new(store.clone());
        let stops = Stops::new(store, settings.stop_max_staleness);
        if let Err(failure) = stops.read().await {
            failure.log("ungated calls must wait until the stops are loaded");
        }

        let executor = Executor::new(store.clone());
        let call_limits = CallLimits::new(store.limiter().clone(), limits.write_timeout);
        let store = store.clone();
        let access = access.clone();
        let jobs = BackgroundJobs::new(store.clone(), executor.clone(), settings.retention);
        let background = vec![
            restarting("the feed", feed.clone(), Feed::run),
            restarting("periodic jobs", jobs, BackgroundJobs::run),
            restarting(
                "polling the stops",
                (stops.clone(), executor.clone(), access.clone()),
                |(stops, executor, access)| stops.follow(executor, access),
            ),
            restarting(
                "revoking distrusted approvals",
                (store.clone(), executor.clone(), access.clone()),
                |(store, executor, access)| revoke_distrusted(store, executor, access),
            ),
            restarting("reviewing passkeys", (store.clone(), access.clone()), |(store, access)| {
                remove_roleless_passkeys(store, access)
            }),
            restarting("forgetting analyses", access.clone(), forget_unused_analyses),
            restarting("closing unread calls", call_limits.unread().clone(), |unread| {
                unread.close_overdue()
            }),
        ];

        let approvals = Arc::new(ApprovalService {
            limiter: store.limiter().clone(),
            store: SharedStore::new(store),
            executor,
            feed,
            access: access.clone(),
            write_timeout: limits.write_timeout,
            draining: CancellationToken::new(),
            inbox,
            stops: stops.clone(),
            stop_matches: Default::default(),
        });
        let mut server = Self {
            auth_layer: AuthLayer { access, call_limits, stops },
            settings,
            approvals: approvals.clone(),
            services: RoutesBuilder::default(),
            service_names: Vec::new(),
            check_handler: None,
            shutdown_tasks: Vec::new(),
            background,
        };

        let workspaces = WorkspaceService { approvals: approvals.clone() };
        server.add_service(
            ApprovalServiceServer::new(approvals).max_decoding_message_size(MAX_REQUEST_BYTES),
        );
        server.add_service(
            WorkspaceServiceServer::new(workspaces).max_decoding_message_size(MAX_REQUEST_BYTES),
        );
        server
    }

    pub fn approvals(&self) -> Arc<ApprovalService> {
        self.approvals.clone()
    }

    /// Serves a gRPC service behind authentication. Nobody may call a method that the permission
    /// table does not list.
    pub fn add_service<S>(&mut self, service: S)
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
        S: NamedService + Clone + Send + Sync + 'static,
        S::Future: Send,
    {
        self.services.add_service(self.auth_layer.protect(service));
        self.service_names.push(S::NAME);
    }

    /// Serves `/check`, behind authentication.
    pub fn set_check_handler(&mut self, handler: CheckHandler) {
        self.check_handler = Some(handler);
    }

    /// Adds a task that runs after the last call of a shutdown, and after those added before it.
    pub fn add_shutdown_task(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.shutdown_tasks.push(task.boxed());
    }

    /// Adds a task that runs with the server, and begins again with a new clone of `state` after a
    /// panic. It stops last, because calls in progress may need it, and gets no time to finish.
    pub fn add_background_task<State, Task>(
        &mut self,
        name: &'static str,
        state: State,
        begin: fn(State) -> Task,
    ) where
        State: Clone + Send + Sync + 'static,
        Task: Future<Output = ()> + Send + 'static,
    {
        self.background.push(restarting(name, state, begin));
    }

    /// Adds another listener, which stops with the background tasks. It owns its socket, so it
    /// cannot be restarted, and must give each connection a task of its own.
    pub fn add_listener(&mut self, serving: impl Future<Output = ()> + Send + 'static) {
        self.background.push(serving.boxed());
    }

    /// The gRPC services that need a credential, each behind authentication.
    pub fn services(&self) -> Routes {
        self.services.clone().routes()
    }

    /// Serves calls until `shutdown`. Then it refuses new calls, closes streams after their last
    /// event, and finishes the calls in progress.
    pub async fn run(self, listener: TcpListener, shutdown: impl Future<Output = ()>) -> Drained {
        let services = self.services();
        let Settings { tls, limits, reflection, readiness, drain_grace, .. } = self.settings;
        let draining = &self.approvals.draining;
        let call_limits = &self.auth_layer.call_limits;
        let mut service_names = self.service_names;
        if reflection {
            service_names.extend([
                pb::v1::server_reflection_server::SERVICE_NAME,
                pb::v1alpha::server_reflection_server::SERVICE_NAME,
            ]);
        }
        let (health, health_service) = Health::serving(readiness, service_names).await;
        let service = with_open_services(services, call_limits, health_service, reflection);
        let service = ConnectLayer { service, call_limits: call_limits.clone() };
        let service =
            http_checks::serve_beside(service, self.auth_layer.clone(), self.check_handler);

        // These stop first. Once `draining` is cancelled, they finish the work in progress.
        let listener = Listener::new(listener, tls, limits.connections, limits.write_timeout);
        let calls =
            grpc_server::serve(listener, call_limits, service, limits.ping_interval, draining);
        let serving = async {
            calls.await;
            for task in self.shutdown_tasks {
                task.await;
            }
        };

        let mut background: JoinSet<()> = self.background.into_iter().collect();

        let stopping = async {
            shutdown.await;
            tracing::info!("draining");
            health.draining().await;
            draining.cancel();
            tokio::time::sleep(drain_grace).await;
        };
        let drained = tokio::select! {
            () = serving => Drained::Completely,
            () = stopping => Drained::OutOfTime,
        };
        match drained {
            Drained::Completely => tracing::info!("drained: all calls have finished"),
            Drained::OutOfTime => {
                tracing::warn!(
                    "drained: the grace period is over, so the remaining calls were cancelled"
                );
            }
        }
        background.abort_all();
        drained
    }
}

fn restarting<State, Task>(
    name: &'static str,
    state: State,
    begin: fn(State) -> Task,
) -> BoxFuture<'static, ()>
where
    State: Clone + Send + Sync + 'static,
    Task: Future<Output = ()> + Send + 'static,
{
    restart_on_panic(name, move || begin(state.clone())).boxed()
}

/// Adds health and reflection, which are open to all, and counts the calls of all services.
fn with_open_services(
    services: Routes,
    call_limits: &CallLimits,
    health: HealthServer<impl health_server::Health>,
    reflection: bool,
) -> MetricsService<Routes> {
    let health = health.max_decoding_message_size(unauthenticated::MAX_REQUEST_BYTES);
    let mut routes = services.add_service(UnauthenticatedService::new(call_limits, health));
    let mut descriptors = vec![DESCRIPTORS, tonic_health::pb::FILE_DESCRIPTOR_SET];
    if reflection {
        routes = routes
            .add_service(UnauthenticatedService::new(call_limits, reflection::v1()))
            .add_service(UnauthenticatedService::new(call_limits, reflection::v1alpha()));
        descriptors.extend([pb::v1::FILE_DESCRIPTOR_SET, pb::v1alpha::FILE_DESCRIPTOR_SET]);
    }
    MetricsService::new(routes.prepare(), &descriptors)
}

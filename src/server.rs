//! The server: runs the services until shutdown, and then finishes its calls.

use std::{sync::Arc, time::Duration};

use approval_engine::{
    auth::{Access, CurrentPolicy, SignIn},
    background::{BackgroundJobs, revoke_distrusted, stops::Stops, traffic::Traffic},
    executor::Executor,
    feed::Feed,
};
use approval_runtime::{
    admin::Readiness,
    connections::MAX_UNAUTHENTICATED_CALLS,
    listener::{Listener, Tls},
};
use approval_store::Store;
use futures_util::FutureExt;
use jiff::SignedDuration;
use tokio::{net::TcpListener, sync::watch, task::JoinSet};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::service::Routes;
use tonic_health::pb::health_server::{self, HealthServer};
use tonic_reflection::pb;

use crate::{
    ext_authz::{AuthorizationService, Proxy, forward_auth, reports::ReportService},
    inbox,
    notify::{Delays, EndpointGroup, Notifier},
    proto::{
        DESCRIPTORS,
        approval_service_server::ApprovalServiceServer,
        envoy::authorization_server::AuthorizationServer,
        v1alpha::{
            report_service_server::ReportServiceServer,
            tool_call_service_server::ToolCallServiceServer,
        },
        workspace_service_server::WorkspaceServiceServer,
    },
    rpc::{ApprovalService, workspaces::WorkspaceService},
    transport::{
        auth_layer::AuthLayer,
        bodies::MAX_REQUEST_BYTES,
        connect::ConnectLayer,
        grpc_server,
        health::Health,
        limits::{CallLimits, Limits},
        metrics::MetricsService,
        unauthenticated::{self, UnauthenticatedService},
    },
};

/// Memory of a call to the health service.
const HEALTH_CALL_BYTES: usize = 16 * 1024;

/// Memory of a call to reflection. It has two responses ready, each with the proto descriptors.
const REFLECTION_CALL_BYTES: usize = 96 * 1024;

/// How long a draining server tries to store its final request counts.
const LAST_COUNTS_TIMEOUT: Duration = Duration::from_secs(2);

/// The parts of a server.
pub struct Server {
    /// The database, after a check of its schema.
    pub store: Store,
    /// The current policy and credentials.
    pub access: watch::Receiver<Arc<Access>>,
    /// The TLS configuration. `None` means plaintext.
    pub tls: Option<Tls>,
    pub limits: Limits,
    /// How long closed approvals and events are kept.
    pub retention: SignedDuration,
    /// How long ungated operations are allowed while the stops cannot be read from the database.
    pub stop_max_staleness: Duration,
    pub proxy: Proxy,
    /// The inbox page. `None` if there is none.
    pub inbox: Option<inbox::Settings>,
    pub notify: Vec<EndpointGroup>,
    pub notify_delays: Delays,
    pub reflection: bool,
    /// Whether the server is ready for callers.
    pub readiness: Readiness,
    /// How long calls and streams get to finish after a shutdown has begun.
    pub drain_grace: Duration,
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
    /// Serves calls until `shutdown`. Then it refuses new calls, closes streams after their last
    /// event, and finishes the calls in progress.
    pub async fn run(self, listener: TcpListener, shutdown: impl Future<Output = ()>) -> Drained {
        let draining = CancellationToken::new();
        let feed = Feed::new(self.store.clone());
        let stops = Stops::new(&self.store, self.stop_max_staleness);
        if let Err(failure) = stops.read().await {
            failure.log("ungated calls must wait until the stops are loaded");
        }
        let executor = Executor::new(self.store.clone());
        let jobs = BackgroundJobs::new(self.store.clone(), executor.clone(), self.retention);
        let public_url = self.inbox.as_ref().map(|settings| &settings.public_url);
        let has_passkeys = self.inbox.as_ref().is_some_and(inbox::Settings::has_passkeys);
        let notifier = Notifier::new(
            self.notify,
            self.notify_delays,
            self.store.deliveries(),
            CurrentPolicy::new(self.access.clone()),
            public_url,
            has_passkeys,
            &draining,
        );
        let sign_in = SignIn::new(self.access.clone());
        let logins = self.store.logins();
        let traffic = Traffic::new(self.store.traffic_counts());
        let approvals = Arc::new(ApprovalService {
            store: self.store.clone(),
            executor: executor.clone(),
            feed: feed.clone(),
            access: self.access.clone(),
            write_timeout: self.limits.write_timeout,
            draining: draining.clone(),
            inbox: public_url.cloned(),
            stops: stops.clone(),
            traffic: traffic.clone(),
        });
        let call_limits = CallLimits::new(self.limits);
        let auth_layer =
            AuthLayer { access: self.access.clone(), call_limits: call_limits.clone() };
        let (health, health_service) = Health::serving(self.readiness).await;
        let checks = Arc::new(AuthorizationService::new(approvals.clone(), self.proxy));
        let service = services(
            &auth_layer,
            approvals.clone(),
            checks.clone(),
            health_service,
            self.reflection,
        );
        let service = ConnectLayer { service, call_limits: call_limits.clone() };
        let service = forward_auth::before(service, auth_layer, checks);

        // These stop first. Once `draining` is cancelled, they finish the work in progress.
        let listener =
            Listener::new(listener, self.tls, self.limits.connections, self.limits.write_timeout);
        let calls = grpc_server::serve(
            listener,
            &call_limits,
            service,
            self.limits.ping_interval,
            &draining,
        );
        let notifications = AbortOnDropHandle::new(tokio::spawn(notifier.run()));
        let serving = async {
            calls.await;
            // The counts are not worth a slow shutdown if the database is unavailable.
            let _ = tokio::time::timeout(LAST_COUNTS_TIMEOUT, traffic.store()).await;
            if let Err(failure) = notifications.await {
                tracing::error!(%failure, "the notification task exited early");
            }
        };

        // These stop last, because calls in progress may need them. They have nothing to finish.
        let mut background = JoinSet::new();
        // Boxed, so that tokio's task code is compiled once for all of them.
        background.spawn(feed.run().boxed());
        background.spawn(jobs.run().boxed());
        background.spawn(traffic.clone().run().boxed());
        background.spawn(stops.follow(executor.clone(), self.access.clone()).boxed());
        background.spawn(revoke_distrusted(self.store, executor, self.access).boxed());
        background.spawn(call_limits.unread().clone().close_overdue().boxed());
        if let Some(settings) = self.inbox {
            background.spawn(inbox::serve(settings, approvals, sign_in, logins).boxed());
        }

        let stopping = async {
            shutdown.await;
            tracing::info!("draining");
            health.draining().await;
            draining.cancel();
            tokio::time::sleep(self.drain_grace).await;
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

/// The gRPC services, each behind authentication or open to all. Their calls are counted.
fn services(
    auth_layer: &AuthLayer,
    approvals: Arc<ApprovalService>,
    authorization: Arc<AuthorizationService>,
    health: HealthServer<impl health_server::Health>,
    reflection: bool,
) -> MetricsService<Routes> {
    let call_limits = &auth_layer.call_limits;
    let workspaces = WorkspaceService { approvals: approvals.clone() };
    let reports = ReportService { approvals: approvals.clone() };
    let reports = ReportServiceServer::new(reports).max_decoding_message_size(MAX_REQUEST_BYTES);
    let approvals =
        ApprovalServiceServer::new(approvals).max_decoding_message_size(MAX_REQUEST_BYTES);
    let workspaces =
        WorkspaceServiceServer::new(workspaces).max_decoding_message_size(MAX_REQUEST_BYTES);
    let tool_calls = ToolCallServiceServer::from_arc(authorization.clone())
        .max_decoding_message_size(MAX_REQUEST_BYTES);
    let authorization =
        AuthorizationServer::from_arc(authorization).max_decoding_message_size(MAX_REQUEST_BYTES);
    let health = health.max_decoding_message_size(unauthenticated::MAX_REQUEST_BYTES);
    let mut routes = Routes::new(auth_layer.protect(approvals))
        .add_service(auth_layer.protect(workspaces))
        .add_service(auth_layer.protect(reports))
        .add_service(auth_layer.protect(tool_calls))
        .add_service(auth_layer.protect(authorization))
        .add_service(UnauthenticatedService::new(
            MAX_UNAUTHENTICATED_CALLS,
            HEALTH_CALL_BYTES,
            call_limits,
            health,
        ));
    let mut descriptors = vec![DESCRIPTORS, tonic_health::pb::FILE_DESCRIPTOR_SET];
    if reflection {
        routes = routes
            .add_service(reflecting(call_limits, reflection::v1()))
            .add_service(reflecting(call_limits, reflection::v1alpha()));
        descriptors.extend([pb::v1::FILE_DESCRIPTOR_SET, pb::v1alpha::FILE_DESCRIPTOR_SET]);
    }
    MetricsService::new(routes.prepare(), &descriptors)
}

/// Clients may try both versions, so a connection must allow two calls.
fn reflecting<S>(call_limits: &CallLimits, service: S) -> UnauthenticatedService<S> {
    UnauthenticatedService::new(2, REFLECTION_CALL_BYTES, call_limits, service)
}

mod reflection {
    //! Reflection, for clients such as grpcurl. Older ones only know v1alpha.

    use tonic_reflection::server::{Builder, v1, v1alpha};

    use super::{DESCRIPTORS, unauthenticated};

    #[allow(clippy::expect_used)]
    pub(crate) fn v1() -> v1::ServerReflectionServer<impl v1::ServerReflection> {
        let server = builder().build_v1();
        let server = server.expect("the descriptors are those that the build compiled");
        server.max_decoding_message_size(unauthenticated::MAX_REQUEST_BYTES)
    }

    #[allow(clippy::expect_used)]
    pub(crate) fn v1alpha() -> v1alpha::ServerReflectionServer<impl v1alpha::ServerReflection> {
        let server = builder().build_v1alpha();
        let server = server.expect("the descriptors are those that the build compiled");
        server.max_decoding_message_size(unauthenticated::MAX_REQUEST_BYTES)
    }

    fn builder() -> Builder<'static> {
        Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            // Errors have these messages as details.
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
    }
}

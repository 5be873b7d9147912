//! Reports the server's state as gRPC health and on `/readyz`.

use approval_runtime::admin::{Phase, Readiness};
use futures_util::{StreamExt, stream};
use tonic::{Code, Request, Response, Status};
use tonic_health::{
    ServingStatus,
    pb::{
        HealthCheckRequest, HealthCheckResponse, health_check_response,
        health_server::{self, HealthServer, SERVICE_NAME},
    },
    server::{HealthReporter, HealthService},
};

/// Reports the state in both places.
pub(crate) struct Health {
    reporter: HealthReporter,
    readiness: Readiness,
    service_names: Vec<&'static str>,
}

impl Health {
    /// Reports that the server is ready. Also returns the gRPC health service.
    pub(crate) async fn serving(
        readiness: Readiness,
        service_names: Vec<&'static str>,
    ) -> (Self, HealthServer<impl health_server::Health>) {
        let reporter = HealthReporter::new();
        let service = WatchAnyService(HealthService::from_health_reporter(reporter.clone()));
        let health = Self { reporter, readiness, service_names };
        health.set_status(ServingStatus::Serving).await;
        health.readiness.set_phase(Phase::Serving);
        (health, HealthServer::new(service))
    }

    /// Reports that new calls should go to another server.
    pub(crate) async fn draining(&self) {
        self.readiness.set_phase(Phase::Draining);
        self.set_status(ServingStatus::NotServing).await;
    }

    async fn set_status(&self, status: ServingStatus) {
        // The empty name stands for the whole server.
        for &name in ["", SERVICE_NAME].iter().chain(&self.service_names) {
            self.reporter.set_service_status(name, status).await;
        }
    }
}

/// gRPC's health protocol answers the `Watch` of an unknown service with `SERVICE_UNKNOWN`, and
/// keeps the call open. `tonic-health` alone ends it with `NOT_FOUND`.
struct WatchAnyService(HealthService);

#[tonic::async_trait]
impl health_server::Health for WatchAnyService {
    type WatchStream = tonic::codegen::BoxStream<HealthCheckResponse>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        self.0.check(request).await
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let statuses: Self::WatchStream = match self.0.watch(request).await {
            Ok(statuses) => Box::pin(statuses.into_inner()),
            // No service is added while the server runs, so the status never changes.
            Err(error) if error.code() == Code::NotFound => {
                let status = health_check_response::ServingStatus::ServiceUnknown.into();
                Box::pin(
                    stream::iter([Ok(HealthCheckResponse { status })]).chain(stream::pending()),
                )
            }
            Err(error) => return Err(error),
        };
        Ok(Response::new(statuses))
    }
}

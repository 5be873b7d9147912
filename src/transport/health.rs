//! Reports the server's state as gRPC health and on `/readyz`.

use approval_runtime::admin::{Phase, Readiness};
use tonic_health::{
    ServingStatus,
    pb::health_server::{Health as HealthService, HealthServer},
    server::{HealthReporter, health_reporter},
};

/// The whole server, and each service.
const SERVICE_NAMES: [&str; 3] =
    ["", "approvals.v1.ApprovalService", "approvals.v1.WorkspaceService"];

/// Reports the state in both places.
pub(crate) struct Health {
    reporter: HealthReporter,
    readiness: Readiness,
}

impl Health {
    /// Reports that the server is ready. Also returns the gRPC health service.
    pub(crate) async fn serving(readiness: Readiness) -> (Self, HealthServer<impl HealthService>) {
        let (reporter, service) = health_reporter();
        let health = Self { reporter, readiness };
        health.set_status(ServingStatus::Serving).await;
        health.readiness.set_phase(Phase::Serving);
        (health, service)
    }

    /// Reports that new calls should go to another server.
    pub(crate) async fn draining(&self) {
        self.readiness.set_phase(Phase::Draining);
        self.set_status(ServingStatus::NotServing).await;
    }

    async fn set_status(&self, status: ServingStatus) {
        for name in SERVICE_NAMES {
            self.reporter.set_service_status(name, status).await;
        }
    }
}

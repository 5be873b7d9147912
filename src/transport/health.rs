//! Reports the server's state as gRPC health and on `/readyz`.

use tonic_health::{
    ServingStatus,
    pb::health_server::{Health as HealthService, HealthServer},
    server::{HealthReporter, health_reporter},
};

use crate::transport::admin::{Phase, Readiness};

/// The whole server, and each service.
const NAMES: [&str; 3] = ["", "approvals.v1.ApprovalService", "approvals.v1.WorkspaceService"];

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
        health.say(ServingStatus::Serving).await;
        health.readiness.reach(Phase::Serving);
        (health, service)
    }

    /// Reports that new calls should go to another server.
    pub(crate) async fn draining(&self) {
        self.readiness.reach(Phase::Draining);
        self.say(ServingStatus::NotServing).await;
    }

    async fn say(&self, status: ServingStatus) {
        for name in NAMES {
            self.reporter.set_service_status(name, status).await;
        }
    }
}

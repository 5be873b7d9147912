//! Reports the server's state as gRPC health and on `/readyz`.

use approval_runtime::admin::{Phase, Readiness};
use tonic_health::{
    ServingStatus,
    pb::health_server::{Health as HealthService, HealthServer, SERVICE_NAME},
    server::{HealthReporter, health_reporter},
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
    ) -> (Self, HealthServer<impl HealthService>) {
        let (reporter, service) = health_reporter();
        let health = Self { reporter, readiness, service_names };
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
        // The empty name stands for the whole server.
        for &name in ["", SERVICE_NAME].iter().chain(&self.service_names) {
            self.reporter.set_service_status(name, status).await;
        }
    }
}

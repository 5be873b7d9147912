//! The gRPC `ReportService`: reports on the proxies' requests, with advice for the policy. The
//! approval service answers `GetStats`.

use std::sync::Arc;

use approval_api::proto::v1alpha;
use approval_service::{
    proto::v1alpha::report_service_server,
    rpc::ApprovalService,
    transport::deadline::{self, run_unary},
};
use tonic::{Request, Response, Status};

use self::traffic::{list_observed_backends, traffic_report};
use super::Traffic;

mod advice;
mod harmless;
mod held;
mod report;
#[cfg(test)]
mod tests;
mod traffic;

/// Serves `GetTraffic`, `ListObservedBackends` and `GetStats`.
#[derive(Clone)]
pub struct ReportService {
    approvals: Arc<ApprovalService>,
    traffic: Traffic,
}

impl ReportService {
    pub fn new(approvals: Arc<ApprovalService>, traffic: Traffic) -> Self {
        Self { approvals, traffic }
    }
}

type Handler<Req, Resp> = deadline::Handler<ReportService, Req, Resp>;

const STATS: Handler<v1alpha::GetStatsRequest, v1alpha::GetStatsResponse> =
    |service, caller, request| Box::pin(service.approvals.stats(caller, request));
const TRAFFIC_REPORT: Handler<v1alpha::GetTrafficRequest, v1alpha::GetTrafficResponse> =
    |service, caller, request| Box::pin(traffic_report(service, caller, request));
const OBSERVED_BACKENDS: Handler<
    v1alpha::ListObservedBackendsRequest,
    v1alpha::ListObservedBackendsResponse,
> = |_, caller, request| Box::pin(async move { list_observed_backends(&caller, &request) });

#[tonic::async_trait]
impl report_service_server::ReportService for ReportService {
    async fn get_stats(
        &self,
        request: Request<v1alpha::GetStatsRequest>,
    ) -> Result<Response<v1alpha::GetStatsResponse>, Status> {
        run_unary(self, request, STATS).await
    }

    async fn get_traffic(
        &self,
        request: Request<v1alpha::GetTrafficRequest>,
    ) -> Result<Response<v1alpha::GetTrafficResponse>, Status> {
        run_unary(self, request, TRAFFIC_REPORT).await
    }

    async fn list_observed_backends(
        &self,
        request: Request<v1alpha::ListObservedBackendsRequest>,
    ) -> Result<Response<v1alpha::ListObservedBackendsResponse>, Status> {
        run_unary(self, request, OBSERVED_BACKENDS).await
    }
}

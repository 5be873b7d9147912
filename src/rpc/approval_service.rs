//! The gRPC `ApprovalService`. It delegates each call to its handler.

use std::{pin::Pin, sync::Arc};

use approval_api::proto;
use approval_core::error::Error;
use approval_engine::call_state::CallState;
use futures_util::Stream;
use tonic::{Request, Response, Status};

use super::{ApprovalService, read, require, watch};
use crate::{
    proto::{approval_service_server, grpc_status::to_status},
    transport::deadline::{self, OnTimeout, run_unary, run_unary_with},
};

/// A stop should take effect even if its caller cannot wait for it.
fn keep_trying(_: CallState) -> OnTimeout {
    OnTimeout::Continue(Error::LogLocked)
}

type Handler<Req, Resp> = deadline::Handler<Arc<ApprovalService>, Req, Resp>;

const DECIDE: Handler<proto::DecideRequest, proto::DecideResponse> =
    |service, caller, request| Box::pin(service.decide(caller, request));
const GET: Handler<proto::GetApprovalRequest, proto::GetApprovalResponse> =
    |service, caller, request| Box::pin(service.get(caller, request));
const LIST: Handler<proto::ListApprovalsRequest, proto::ListApprovalsResponse> =
    |service, caller, request| Box::pin(service.list(caller, request));
const WITHDRAW: Handler<proto::WithdrawApprovalRequest, proto::WithdrawApprovalResponse> =
    |service, caller, request| Box::pin(service.withdraw(caller, request));
const REVOKE: Handler<proto::RevokeApprovalRequest, proto::RevokeApprovalResponse> =
    |service, caller, request| Box::pin(service.revoke(caller, request));
const LIFT_DENIAL: Handler<proto::LiftDenialRequest, proto::LiftDenialResponse> =
    |service, caller, request| Box::pin(service.lift_denial(caller, request));
const REPORT: Handler<proto::ReportResultRequest, proto::ReportResultResponse> =
    |service, caller, request| Box::pin(service.report(caller, request));
const STOP: Handler<proto::StopRequest, proto::StopResponse> =
    |service, caller, request| Box::pin(service.stop(caller, request));
const RESUME: Handler<proto::ResumeRequest, proto::ResumeResponse> =
    |service, caller, request| Box::pin(service.resume(caller, request));
const LIST_STOPS: Handler<proto::ListStopsRequest, proto::ListStopsResponse> =
    |service, caller, request| Box::pin(service.list_stops(caller, request));
const STATUS: Handler<proto::GetStatusRequest, proto::GetStatusResponse> =
    |service, caller, request| Box::pin(service.status(caller, request));

#[tonic::async_trait]
impl approval_service_server::ApprovalService for Arc<ApprovalService> {
    type WatchApprovalsStream =
        Pin<Box<dyn Stream<Item = Result<proto::WatchApprovalsResponse, Status>> + Send>>;

    async fn require_approval(
        &self,
        request: Request<proto::RequireApprovalRequest>,
    ) -> Result<Response<proto::RequireApprovalResponse>, Status> {
        Ok(Response::new(require::require_approval(self, request).await.map_err(to_status)?))
    }

    async fn prepare_approval(
        &self,
        request: Request<proto::PrepareApprovalRequest>,
    ) -> Result<Response<proto::PrepareApprovalResponse>, Status> {
        Ok(Response::new(require::prepare_approval(self, request).await.map_err(to_status)?))
    }

    async fn decide(
        &self,
        request: Request<proto::DecideRequest>,
    ) -> Result<Response<proto::DecideResponse>, Status> {
        run_unary(self, request, DECIDE).await
    }

    async fn watch_approvals(
        &self,
        request: Request<proto::WatchApprovalsRequest>,
    ) -> Result<Response<Self::WatchApprovalsStream>, Status> {
        Ok(Response::new(Box::pin(
            watch::watch_approvals(self.clone(), request).await.map_err(to_status)?,
        )))
    }

    async fn get_approval(
        &self,
        request: Request<proto::GetApprovalRequest>,
    ) -> Result<Response<proto::GetApprovalResponse>, Status> {
        run_unary(self, request, GET).await
    }

    async fn list_approvals(
        &self,
        request: Request<proto::ListApprovalsRequest>,
    ) -> Result<Response<proto::ListApprovalsResponse>, Status> {
        run_unary(self, request, LIST).await
    }

    async fn withdraw_approval(
        &self,
        request: Request<proto::WithdrawApprovalRequest>,
    ) -> Result<Response<proto::WithdrawApprovalResponse>, Status> {
        run_unary(self, request, WITHDRAW).await
    }

    async fn revoke_approval(
        &self,
        request: Request<proto::RevokeApprovalRequest>,
    ) -> Result<Response<proto::RevokeApprovalResponse>, Status> {
        run_unary(self, request, REVOKE).await
    }

    async fn lift_denial(
        &self,
        request: Request<proto::LiftDenialRequest>,
    ) -> Result<Response<proto::LiftDenialResponse>, Status> {
        run_unary(self, request, LIFT_DENIAL).await
    }

    async fn report_result(
        &self,
        request: Request<proto::ReportResultRequest>,
    ) -> Result<Response<proto::ReportResultResponse>, Status> {
        run_unary(self, request, REPORT).await
    }

    async fn stop(
        &self,
        request: Request<proto::StopRequest>,
    ) -> Result<Response<proto::StopResponse>, Status> {
        run_unary_with(self, request, keep_trying, STOP).await
    }

    async fn resume(
        &self,
        request: Request<proto::ResumeRequest>,
    ) -> Result<Response<proto::ResumeResponse>, Status> {
        run_unary(self, request, RESUME).await
    }

    async fn list_stops(
        &self,
        request: Request<proto::ListStopsRequest>,
    ) -> Result<Response<proto::ListStopsResponse>, Status> {
        run_unary(self, request, LIST_STOPS).await
    }

    async fn get_status(
        &self,
        request: Request<proto::GetStatusRequest>,
    ) -> Result<Response<proto::GetStatusResponse>, Status> {
        run_unary(self, request, STATUS).await
    }

    async fn get_policy(
        &self,
        request: Request<proto::GetPolicyRequest>,
    ) -> Result<Response<proto::GetPolicyResponse>, Status> {
        Ok(Response::new(read::get_policy(request).map_err(to_status)?))
    }
}

//! The calls of the tests' principals.

use std::net::SocketAddr;

use approval_client::proto::{
    self, ApprovalState, Decision, Outcome, RequireApprovalRequest, RequireApprovalResponse,
    Workspace, approval_service_client::ApprovalServiceClient, check_http_request_response::Answer,
    workspace_service_client::WorkspaceServiceClient,
};
use approval_service::proto::{
    envoy::authorization_client::AuthorizationClient,
    v1alpha::{
        report_service_client::ReportServiceClient, tool_call_service_client::ToolCallServiceClient,
    },
};
use tonic::{
    Code, Request, Status,
    client::Grpc,
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use crate::{
    poll::{eventually, until_some},
    requests::in_namespace,
};

pub use self::{
    answers::{assert_error, assert_stopped, id, outcome_and_state, refusal},
    principals::{BINDINGS, SUBJECTS, binding},
};
pub use crate::server::TestServer;

mod answers;
mod principals;

/// Adds a caller's credential to each call.
#[derive(Clone)]
pub struct Credential(Option<MetadataValue<Ascii>>);

impl Interceptor for Credential {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(credential) = &self.0 {
            request.metadata_mut().insert("authorization", credential.clone());
        }
        Ok(request)
    }
}

/// A client of a test server.
#[derive(Clone)]
pub struct Caller {
    /// The namespace for the methods that build their own requests. Empty for the default
    /// namespace.
    namespace: String,
    pub approvals: ApprovalServiceClient<InterceptedService<Channel, Credential>>,
    pub workspaces: WorkspaceServiceClient<InterceptedService<Channel, Credential>>,
    pub reports: ReportServiceClient<InterceptedService<Channel, Credential>>,
    pub tool_calls: ToolCallServiceClient<InterceptedService<Channel, Credential>>,
    /// A client for the service that the client library omits.
    grpc: Grpc<InterceptedService<Channel, Credential>>,
    pub authorization: AuthorizationClient<InterceptedService<Channel, Credential>>,
}

impl Caller {
    /// One of `SUBJECTS`, on its own connection. "" has no credential.
    pub async fn new(address: SocketAddr, subject: &str) -> Self {
        match subject {
            "" => Self::with(address, None).await,
            subject => Self::with_token(address, &format!("{subject}-token-for-tests")).await,
        }
    }

    pub async fn with_token(address: SocketAddr, token: &str) -> Self {
        Self::with(address, Some(format!("Bearer {token}").parse().unwrap())).await
    }

    /// One of `SUBJECTS`, on a lazy connection, so the server need not be running.
    pub fn lazy(address: SocketAddr, subject: &str) -> Self {
        let token = format!("Bearer {subject}-token-for-tests").parse().unwrap();
        Self::over(endpoint(address).connect_lazy(), Some(token))
    }

    /// One of `SUBJECTS`, on a connection with a small flow-control window (RFC 9113 section
    /// 6.9.2).
    pub async fn with_min_windows(address: SocketAddr, subject: &str) -> Self {
        const MIN_WINDOW_BYTES: u32 = 65_535;
        let token = format!("Bearer {subject}-token-for-tests").parse().unwrap();
        let endpoint = endpoint(address)
            .initial_stream_window_size(MIN_WINDOW_BYTES)
            .initial_connection_window_size(MIN_WINDOW_BYTES);
        let channel = endpoint.connect().await.unwrap();
        Self::over(channel, Some(token))
    }

    async fn with(address: SocketAddr, credential: Option<MetadataValue<Ascii>>) -> Self {
        let channel = endpoint(address).connect().await.unwrap();
        Self::over(channel, credential)
    }

    /// Uses the given channel.
    pub fn over(channel: Channel, credential: Option<MetadataValue<Ascii>>) -> Self {
        let with = Credential(credential);
        Self {
            namespace: String::new(),
            approvals: ApprovalServiceClient::with_interceptor(channel.clone(), with.clone()),
            workspaces: WorkspaceServiceClient::with_interceptor(channel.clone(), with.clone()),
            reports: ReportServiceClient::with_interceptor(channel.clone(), with.clone()),
            tool_calls: ToolCallServiceClient::with_interceptor(channel.clone(), with.clone()),
            grpc: Grpc::new(InterceptedService::new(channel.clone(), with.clone())),
            authorization: AuthorizationClient::with_interceptor(channel, with),
        }
    }

    /// The same caller, whose methods address another namespace.
    pub fn in_namespace(&self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), ..self.clone() }
    }

    /// Calls the gate for an action with no context. Accepts any outcome, but no error.
    pub async fn require(&self, workspace: &str, action: &str) -> RequireApprovalResponse {
        let request = in_namespace(&self.namespace, request(workspace, action));
        self.ask(request).await.unwrap()
    }

    /// Calls the gate, asserts that it holds the operation, and returns the pending request.
    pub async fn require_pending(&self, call: RequireApprovalRequest) -> proto::Approval {
        self.require_outcome(call, Outcome::Pending).await.approval.unwrap()
    }

    /// Like [`Self::require_pending`], for a call behind so much work that it can time out on a
    /// busy machine. It retries as a client does.
    pub async fn require_pending_eventually(
        &self,
        call: RequireApprovalRequest,
    ) -> proto::Approval {
        let response =
            until_some("the gate answers", async || match self.ask(call.clone()).await {
                Err(status)
                    if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) =>
                {
                    None
                }
                response => Some(response.unwrap()),
            })
            .await;
        assert_eq!(response.outcome(), Outcome::Pending);
        response.approval.unwrap()
    }

    /// Like [`Self::require_pending`], for an action with no context. Returns the request's id.
    pub async fn require_pending_id(&self, workspace: &str, action: &str) -> String {
        self.require_pending(request(workspace, action)).await.id
    }

    /// Calls the gate, asserts that it allows the operation, and returns the consumed approval.
    pub async fn require_approved(&self, call: RequireApprovalRequest) -> proto::Approval {
        self.require_outcome(call, Outcome::Approved).await.approval.unwrap()
    }

    /// Calls the gate, asserts that a denial refuses the operation, and returns the denied request.
    pub async fn require_denied(&self, call: RequireApprovalRequest) -> proto::Approval {
        self.require_outcome(call, Outcome::Denied).await.approval.unwrap()
    }

    /// Calls the gate, and asserts that the operation needs no approval.
    pub async fn require_not_gated(&self, call: RequireApprovalRequest) {
        self.require_outcome(call, Outcome::NotRequired).await;
    }

    /// Requests an operation, and has one approver approve it. Returns the unused approval's id.
    pub async fn obtain_approval(&self, approver: &Self, call: RequireApprovalRequest) -> String {
        let request = self.require_pending(call).await;

        let approval = approver.in_namespace(&request.namespace).approve(&request.id).await;
        assert_eq!(approval.state(), ApprovalState::Approved);
        approval.id
    }

    /// Starts a call to the gate in another task, so that the test can act while the call waits.
    pub fn ask_in_background(
        &self,
        call: RequireApprovalRequest,
    ) -> tokio::task::JoinHandle<Result<RequireApprovalResponse, Status>> {
        let caller = self.clone();
        tokio::spawn(async move { caller.ask(call).await })
    }

    /// Calls the gate, asserts its outcome, and returns the whole response.
    pub async fn require_outcome(
        &self,
        mut call: RequireApprovalRequest,
        expected: Outcome,
    ) -> RequireApprovalResponse {
        if call.namespace.is_empty() {
            call.namespace.clone_from(&self.namespace);
        }
        let operation = format!("{} in {}", call.action, call.workspace_id);

        let response = self.ask(call).await;
        let response = response.unwrap_or_else(|status| panic!("{operation}: {status:?}"));
        assert_eq!(response.outcome(), expected, "{operation}");
        response
    }

    /// Calls the gate, and checks nothing.
    pub async fn ask(
        &self,
        request: RequireApprovalRequest,
    ) -> Result<RequireApprovalResponse, Status> {
        Ok(self.approvals.clone().require_approval(request).await?.into_inner())
    }

    pub async fn check_http(
        &self,
        check: proto::CheckHttpRequestRequest,
    ) -> Result<Answer, Status> {
        let mut grpc = self.grpc.clone();
        grpc.ready().await.unwrap();
        let path = "/approvals.v1.HttpCheckService/CheckHttpRequest".parse().unwrap();
        let codec = ProstCodec::<_, proto::CheckHttpRequestResponse>::default();
        Ok(grpc.unary(Request::new(check), path, codec).await?.into_inner().answer.unwrap())
    }

    pub async fn http_status(
        &self,
        query: proto::GetHttpRequestStatusRequest,
    ) -> Result<proto::GetHttpRequestStatusResponse, Status> {
        let mut grpc = self.grpc.clone();
        grpc.ready().await.unwrap();
        let path = "/approvals.v1.HttpCheckService/GetHttpRequestStatus".parse().unwrap();
        Ok(grpc.unary(Request::new(query), path, ProstCodec::default()).await?.into_inner())
    }

    pub async fn decide(&self, id: &str, decision: Decision) -> Result<proto::Approval, Status> {
        let request = proto::DecideRequest {
            namespace: self.namespace.clone(),
            approval_id: id.to_owned(),
            decision: decision.into(),
            reason: "as discussed".to_owned(),
            ..Default::default()
        };
        let decided = self.approvals.clone().decide(request).await?.into_inner();
        Ok(decided.approval.unwrap())
    }

    pub async fn approve(&self, id: &str) -> proto::Approval {
        self.decide(id, Decision::Approve).await.unwrap()
    }

    pub async fn deny(&self, id: &str) -> proto::Approval {
        self.decide(id, Decision::Deny).await.unwrap()
    }

    /// Denies without a cooldown.
    pub async fn ask_for_change(&self, id: &str, question: &str) -> proto::Approval {
        let request = proto::DecideRequest {
            namespace: self.namespace.clone(),
            approval_id: id.to_owned(),
            decision: Decision::Deny.into(),
            reason: question.to_owned(),
            allow_retry: true,
            ..Default::default()
        };
        self.approvals.clone().decide(request).await.unwrap().into_inner().approval.unwrap()
    }

    pub async fn lift(&self, id: &str) -> Result<(), Status> {
        let request = proto::LiftDenialRequest {
            namespace: self.namespace.clone(),
            approval_id: id.to_owned(),
            reason: "a mistake".to_owned(),
        };
        self.approvals.clone().lift_denial(request).await.map(drop)
    }

    pub async fn withdraw(&self, id: &str) -> Result<proto::Approval, Status> {
        let request = proto::WithdrawApprovalRequest {
            namespace: self.namespace.clone(),
            approval_id: id.to_owned(),
            reason: String::new(),
        };
        let answer = self.approvals.clone().withdraw_approval(request).await?.into_inner();
        Ok(answer.approval.unwrap())
    }

    pub async fn revoke(&self, id: &str, reason: &str) -> Result<proto::Approval, Status> {
        let request = proto::RevokeApprovalRequest {
            namespace: self.namespace.clone(),
            approval_id: id.to_owned(),
            reason: reason.to_owned(),
        };
        let answer = self.approvals.clone().revoke_approval(request).await?.into_inner();
        Ok(answer.approval.unwrap())
    }

    pub async fn report(
        &self,
        id: &str,
        result: proto::OperationResult,
        detail: &str,
    ) -> Result<proto::Approval, Status> {
        let request = proto::ReportResultRequest {
            namespace: self.namespace.clone(),
            approval_id: id.to_owned(),
            result: result.into(),
            detail: detail.to_owned(),
        };
        let answer = self.approvals.clone().report_result(request).await?.into_inner();
        Ok(answer.approval.unwrap())
    }

    /// Stops a workspace and a requester. Empty names stand for all. Returns the id.
    pub async fn stop(&self, workspace: &str, requester: &str) -> Result<String, Status> {
        let request = proto::StopRequest {
            namespace: self.namespace.clone(),
            workspace_id: workspace.to_owned(),
            requester: requester.to_owned(),
            reason: "an agent runs wild".to_owned(),
        };
        let stopped = self.approvals.clone().stop(request).await?.into_inner();
        Ok(stopped.stop.unwrap().id)
    }

    pub async fn resume(&self, stop_id: &str) -> Result<(), Status> {
        let request = proto::ResumeRequest {
            namespace: self.namespace.clone(),
            stop_id: stop_id.to_owned(),
            reason: "it is off".to_owned(),
        };
        self.approvals.clone().resume(request).await.map(drop)
    }

    pub async fn stops(&self) -> Vec<proto::Stop> {
        let namespace = self.namespace.clone();
        let request = proto::ListStopsRequest { namespace, ..Default::default() };
        self.approvals.clone().list_stops(request).await.unwrap().into_inner().stops
    }

    pub async fn get(&self, id: &str) -> Result<proto::Approval, Status> {
        let namespace = self.namespace.clone();
        let request = proto::GetApprovalRequest { namespace, approval_id: id.to_owned() };
        let got = self.approvals.clone().get_approval(request).await?.into_inner();
        Ok(got.approval.unwrap())
    }

    pub async fn state(&self, id: &str) -> ApprovalState {
        self.get(id).await.unwrap().state()
    }

    pub async fn until_state(&self, id: &str, state: ApprovalState) -> proto::Approval {
        eventually(&format!("{id} is {state:?}"), async || self.state(id).await == state).await;
        self.get(id).await.unwrap()
    }

    /// Waits until an approval has a result.
    pub async fn until_reported(&self, id: &str) -> proto::OperationResult {
        until_some("the result is reported", async || {
            let result = self.get(id).await.unwrap().result();
            (result != proto::OperationResult::Unspecified).then_some(result)
        })
        .await
    }

    /// Waits until the server refuses even an ungated call, as it does once it has seen a stop.
    pub async fn until_refused(&self) {
        let ungated = in_namespace(&self.namespace, request("w1", "unlisted"));
        eventually("calls are refused", async || self.ask(ungated.clone()).await.is_err()).await;
    }

    pub async fn list(
        &self,
        request: proto::ListApprovalsRequest,
    ) -> Result<proto::ListApprovalsResponse, Status> {
        Ok(self.approvals.clone().list_approvals(request).await?.into_inner())
    }

    /// The first page of approvals, newest first.
    pub async fn listed(&self) -> Vec<proto::Approval> {
        let namespace = self.namespace.clone();
        let request = proto::ListApprovalsRequest { namespace, ..Default::default() };
        self.list(request).await.unwrap().approvals
    }

    pub async fn newest(&self) -> proto::Approval {
        self.listed().await.remove(0)
    }

    pub async fn watch(
        &self,
        request: proto::WatchApprovalsRequest,
    ) -> Result<tonic::Streaming<proto::WatchApprovalsResponse>, Status> {
        Ok(self.approvals.clone().watch_approvals(request).await?.into_inner())
    }

    pub async fn delete_workspace(&self, id: &str, force: bool) -> Result<(), Status> {
        let namespace = self.namespace.clone();
        let request =
            proto::DeleteWorkspaceRequest { namespace, workspace_id: id.to_owned(), force };
        self.workspaces.clone().delete_workspace(request).await.map(drop)
    }

    pub async fn put_workspace(&self, id: &str, parent: &str) -> Result<(), Status> {
        self.put(id, parent, Workspace::default()).await.map(drop)
    }

    /// Registers workspaces in order, each as `(id, parent)`. A root's parent is empty.
    pub async fn put_tree(&self, workspaces: &[(&str, &str)]) {
        for (id, parent) in workspaces {
            self.put_workspace(id, parent).await.unwrap();
        }
    }

    pub async fn put_tagged(&self, id: &str, parent: &str, tags: &[&str]) -> Result<(), Status> {
        let names = tags.iter().map(ToString::to_string).collect();
        let tags = Some(proto::WorkspaceTags { names });
        self.put(id, parent, Workspace { tags, ..Default::default() }).await.map(drop)
    }

    /// Returns the display name as it was stored.
    pub async fn put_named(&self, id: &str, parent: &str, name: &str) -> String {
        let named = Workspace { display_name: name.to_owned(), ..Default::default() };
        self.put(id, parent, named).await.unwrap().display_name
    }

    async fn put(&self, id: &str, parent: &str, rest: Workspace) -> Result<Workspace, Status> {
        let namespace = self.namespace.clone();
        let workspace =
            Some(Workspace { namespace, id: id.to_owned(), parent_id: parent.to_owned(), ..rest });
        let put =
            self.workspaces.clone().put_workspace(proto::PutWorkspaceRequest { workspace }).await;
        Ok(put?.into_inner().workspace.unwrap())
    }
}

fn endpoint(address: SocketAddr) -> Endpoint {
    Endpoint::from_shared(format!("http://{address}")).unwrap()
}

/// A call to the gate with no context.
pub fn request(workspace: &str, action: &str) -> RequireApprovalRequest {
    RequireApprovalRequest {
        workspace_id: workspace.to_owned(),
        action: action.to_owned(),
        reason: "because".to_owned(),
        ..Default::default()
    }
}

/// A call to the gate with a context.
pub fn request_with(
    workspace: &str,
    action: &str,
    context: serde_json::Value,
) -> RequireApprovalRequest {
    let members = context.as_object().unwrap().clone();
    let context = approval_api::digest::Context::new(members).unwrap();
    let context = proto::context::object(&context).unwrap();
    RequireApprovalRequest { context: Some(context), ..request(workspace, action) }
}

/// A context of names and numbers, in the order given.
pub fn context(members: &[(&str, f64)]) -> proto::Struct {
    let fields = members.iter().map(|(name, number)| {
        let kind = Some(prost_types::value::Kind::NumberValue(*number));
        ((*name).to_owned(), prost_types::Value { kind })
    });
    prost_types::Struct { fields: fields.collect() }.into()
}

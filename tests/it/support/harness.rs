//! The tests' principals, and their calls.

use std::net::SocketAddr;

use approval_client::proto::{
    self, ApprovalState, Decision, Outcome, RequireApprovalRequest, RequireApprovalResponse,
    approval_service_client::ApprovalServiceClient,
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
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Channel, Endpoint},
};
use tonic_types::StatusExt;

use crate::poll::Wait;

pub use crate::server::TestServer;

/// The tests' subjects. Each token is the subject followed by `-token-for-tests`.
pub const SUBJECTS: &[(&str, &[&str])] = &[
    ("backend", &[]),
    ("backend-2", &[]),
    ("alice", &["approvers"]),
    ("bob", &["approvers"]),
    ("carol", &["approvers"]),
    ("viewer", &[]),
    ("admin", &[]),
    ("stranger", &[]),
    ("acme-only", &[]),
    ("tree-approver", &[]),
    ("secrets-approver", &[]),
];

/// The tests' policy: the sample actions, and a role for each of those above but the stranger.
pub const BINDINGS: &str = r#"
[[bindings]]
role = "requester"
principals = ["tokens:backend", "tokens:backend-2"]
namespaces = ["*"]
workspaces = ["*"]

[[bindings]]
role = "approver"
groups = ["tokens:approvers"]
namespaces = ["*"]
workspaces = ["*"]
actions = ["*"]

[[bindings]]
role = "viewer"
principals = ["tokens:viewer"]
namespaces = ["*"]
workspaces = ["*"]

[[bindings]]
role = "admin"
principals = ["tokens:admin"]
namespaces = ["*"]
workspaces = ["*"]

[[bindings]]
role = "approver"
principals = ["tokens:acme-only"]
namespaces = ["acme"]
workspaces = ["*"]
actions = ["*"]

[[bindings]]
role = "approver"
principals = ["tokens:tree-approver"]
workspaces = ["tree"]
actions = ["*"]

[[bindings]]
role = "approver"
principals = ["tokens:secrets-approver"]
workspaces = ["*"]
actions = ["secret_write"]
"#;

/// A binding for one subject, to append to a policy. `rest` has its scope.
pub fn binding(role: &str, subject: &str, rest: &str) -> String {
    format!("\n[[bindings]]\nrole = \"{role}\"\nprincipals = [\"tokens:{subject}\"]\n{rest}\n")
}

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
    pub approvals: ApprovalServiceClient<InterceptedService<Channel, Credential>>,
    pub workspaces: WorkspaceServiceClient<InterceptedService<Channel, Credential>>,
    pub reports: ReportServiceClient<InterceptedService<Channel, Credential>>,
    pub tool_calls: ToolCallServiceClient<InterceptedService<Channel, Credential>>,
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
        Self::with(address, Some(format!("Bearer {token}").parse().expect("ASCII"))).await
    }

    /// One of `SUBJECTS`, on a lazy connection, so the server need not be running.
    pub fn lazy(address: SocketAddr, subject: &str) -> Self {
        let token = format!("Bearer {subject}-token-for-tests").parse().expect("ASCII");
        Self::over(endpoint(address).connect_lazy(), Some(token))
    }

    /// One of `SUBJECTS`, on a connection with a small flow-control window (RFC 9113 section
    /// 6.9.2).
    pub async fn with_min_windows(address: SocketAddr, subject: &str) -> Self {
        const MIN_WINDOW_BYTES: u32 = 65_535;
        let token = format!("Bearer {subject}-token-for-tests").parse().expect("ASCII");
        let endpoint = endpoint(address)
            .initial_stream_window_size(MIN_WINDOW_BYTES)
            .initial_connection_window_size(MIN_WINDOW_BYTES);
        let channel = endpoint.connect().await.expect("a server there");
        Self::over(channel, Some(token))
    }

    async fn with(address: SocketAddr, credential: Option<MetadataValue<Ascii>>) -> Self {
        let channel = endpoint(address).connect().await.expect("a server there");
        Self::over(channel, credential)
    }

    /// Uses the given channel.
    pub fn over(channel: Channel, credential: Option<MetadataValue<Ascii>>) -> Self {
        let with = Credential(credential);
        Self {
            approvals: ApprovalServiceClient::with_interceptor(channel.clone(), with.clone()),
            workspaces: WorkspaceServiceClient::with_interceptor(channel.clone(), with.clone()),
            reports: ReportServiceClient::with_interceptor(channel.clone(), with.clone()),
            tool_calls: ToolCallServiceClient::with_interceptor(channel.clone(), with.clone()),
            authorization: AuthorizationClient::with_interceptor(channel, with),
        }
    }

    /// Asks for an action in a workspace, with no context.
    pub async fn require(&self, workspace: &str, action: &str) -> RequireApprovalResponse {
        self.ask(request(workspace, action)).await.expect("an answer of the gate's")
    }

    pub async fn ask(
        &self,
        request: RequireApprovalRequest,
    ) -> Result<RequireApprovalResponse, Status> {
        Ok(self.approvals.clone().require_approval(request).await?.into_inner())
    }

    pub async fn decide(&self, id: &str, decision: Decision) -> Result<proto::Approval, Status> {
        let request = proto::DecideRequest {
            approval_id: id.to_owned(),
            decision: decision.into(),
            reason: "as discussed".to_owned(),
            ..Default::default()
        };
        let decided = self.approvals.clone().decide(request).await?.into_inner();
        Ok(decided.approval.expect("the approval"))
    }

    pub async fn approve(&self, id: &str) -> proto::Approval {
        self.decide(id, Decision::Approve).await.expect("approved")
    }

    pub async fn deny(&self, id: &str) -> proto::Approval {
        self.decide(id, Decision::Deny).await.expect("denied")
    }

    pub async fn lift(&self, id: &str) -> Result<(), Status> {
        let request = proto::LiftDenialRequest {
            approval_id: id.to_owned(),
            reason: "a mistake".to_owned(),
            ..Default::default()
        };
        self.approvals.clone().lift_denial(request).await.map(drop)
    }

    pub async fn withdraw(&self, id: &str) -> Result<proto::Approval, Status> {
        let request =
            proto::WithdrawApprovalRequest { approval_id: id.to_owned(), ..Default::default() };
        let answer = self.approvals.clone().withdraw_approval(request).await?.into_inner();
        Ok(answer.approval.expect("the approval"))
    }

    pub async fn revoke(&self, id: &str, reason: &str) -> Result<proto::Approval, Status> {
        let request = proto::RevokeApprovalRequest {
            approval_id: id.to_owned(),
            reason: reason.to_owned(),
            ..Default::default()
        };
        let answer = self.approvals.clone().revoke_approval(request).await?.into_inner();
        Ok(answer.approval.expect("the approval"))
    }

    pub async fn report(
        &self,
        id: &str,
        result: proto::OperationResult,
    ) -> Result<proto::Approval, Status> {
        let request = proto::ReportResultRequest {
            approval_id: id.to_owned(),
            result: result.into(),
            detail: "it went as it went".to_owned(),
            ..Default::default()
        };
        let answer = self.approvals.clone().report_result(request).await?.into_inner();
        Ok(answer.approval.expect("the approval"))
    }

    /// Stops a workspace and a requester. Empty names stand for all. Returns the id.
    pub async fn stop(&self, workspace: &str, requester: &str) -> Result<String, Status> {
        let request = proto::StopRequest {
            workspace_id: workspace.to_owned(),
            requester: requester.to_owned(),
            reason: "an agent runs wild".to_owned(),
            ..Default::default()
        };
        let stopped = self.approvals.clone().stop(request).await?.into_inner();
        Ok(stopped.stop.expect("the stop").id)
    }

    pub async fn resume(&self, stop_id: &str) -> Result<(), Status> {
        let stop_id = stop_id.to_owned();
        let reason = "it is off".to_owned();
        let request = proto::ResumeRequest { stop_id, reason, ..Default::default() };
        self.approvals.clone().resume(request).await.map(drop)
    }

    pub async fn stops(&self) -> Vec<proto::Stop> {
        let listed = self.approvals.clone().list_stops(proto::ListStopsRequest::default()).await;
        listed.expect("a list").into_inner().stops
    }

    pub async fn get(&self, id: &str) -> Result<proto::Approval, Status> {
        let request =
            proto::GetApprovalRequest { approval_id: id.to_owned(), ..Default::default() };
        let got = self.approvals.clone().get_approval(request).await?.into_inner();
        Ok(got.approval.expect("the approval"))
    }

    pub async fn list(
        &self,
        request: proto::ListApprovalsRequest,
    ) -> Result<proto::ListApprovalsResponse, Status> {
        Ok(self.approvals.clone().list_approvals(request).await?.into_inner())
    }

    pub async fn watch(
        &self,
        request: proto::WatchApprovalsRequest,
    ) -> Result<tonic::Streaming<proto::WatchApprovalsResponse>, Status> {
        Ok(self.approvals.clone().watch_approvals(request).await?.into_inner())
    }

    pub async fn delete_workspace(&self, id: &str, force: bool) -> Result<(), Status> {
        let request = proto::DeleteWorkspaceRequest {
            workspace_id: id.to_owned(),
            force,
            ..Default::default()
        };
        self.workspaces.clone().delete_workspace(request).await.map(drop)
    }

    pub async fn put_tagged(&self, id: &str, parent: &str, tags: &[&str]) -> Result<(), Status> {
        let names = tags.iter().map(ToString::to_string).collect();
        let workspace = proto::Workspace {
            id: id.to_owned(),
            parent_id: parent.to_owned(),
            tags: Some(proto::WorkspaceTags { names }),
            ..Default::default()
        };
        let request = proto::PutWorkspaceRequest { workspace: Some(workspace) };
        self.workspaces.clone().put_workspace(request).await.map(drop)
    }

    pub async fn put_workspace(&self, id: &str, parent: &str) -> Result<(), Status> {
        let workspace = proto::Workspace {
            id: id.to_owned(),
            parent_id: parent.to_owned(),
            ..Default::default()
        };
        let request = proto::PutWorkspaceRequest { workspace: Some(workspace) };
        self.workspaces.clone().put_workspace(request).await.map(|_| ())
    }
}

fn endpoint(address: SocketAddr) -> Endpoint {
    Endpoint::from_shared(format!("http://{address}")).expect("an address")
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
    let members = context.as_object().expect("an object").clone();
    let context = approval_api::digest::Context::new(members).expect("a context");
    let context = proto::context::object(&context).expect("JSON");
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

/// The id in a gate's answer.
pub fn id(answer: &RequireApprovalResponse) -> String {
    answer.approval.as_ref().expect("an approval").id.clone()
}

/// The answer's outcome and the state of its approval.
pub fn outcome_and_state(answer: &RequireApprovalResponse) -> (Outcome, ApprovalState) {
    let approval = answer.approval.as_ref().expect("an approval");
    (answer.outcome(), approval.state())
}

/// The code of a status and the reason in its details.
pub fn refusal(status: &Status) -> (Code, String) {
    let details = status.get_error_details();
    let reason = details.error_info().map(|info| info.reason.clone()).unwrap_or_default();
    (status.code(), reason)
}

pub fn is_stopped<T: std::fmt::Debug>(answer: Result<T, Status>) {
    let refused = answer.expect_err("stopped");
    assert_eq!(refusal(&refused), (Code::FailedPrecondition, "STOPPED".to_owned()));
    assert!(refused.message().contains("tokens:alice: an agent runs wild"), "{refused:?}");
}

pub async fn until_state(caller: &Caller, id: &str, state: ApprovalState) -> proto::Approval {
    let wait = Wait::until("the approval has the state");
    loop {
        let approval = caller.get(id).await.unwrap();
        if approval.state() == state {
            return approval;
        }
        wait.pause().await;
    }
}

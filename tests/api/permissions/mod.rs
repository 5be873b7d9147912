//! Which roles may make which calls.

use approval_client::proto::{self, Decision, GetPolicyRequest, ListApprovalsRequest};
use approval_engine::auth::{
    permissions::{GrantedFor, Rpc},
    tokens,
};
use approval_policy::Role;
use approval_service::proto::DESCRIPTORS;
use prost::Message;
use test_support::{
    documents::section,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, TestServer, assert_error, id, refusal, request},
    server::{ServerBuilder, policy_text},
};
use tonic::{Code, transport::Endpoint};
use tonic_prost::ProstCodec;

mod hidden_approvals;
mod hidden_locks;
mod matrix;
mod policy_text;
mod stuck_tenant;
mod withdraw_revoke_report;
mod workspaces;

fn denied(reason: &str) -> (Code, String) {
    (Code::PermissionDenied, reason.to_owned())
}

/// The path of every RPC of the API, and of Envoy's.
fn calls() -> Vec<String> {
    let descriptors = prost_types::FileDescriptorSet::decode(DESCRIPTORS).unwrap();
    let services = descriptors.file.into_iter().flat_map(|file| {
        let package = file.package().to_owned();
        file.service.into_iter().map(move |service| (package.clone(), service))
    });
    let calls = services.flat_map(|(package, service)| {
        let path = format!("/{package}.{}", service.name());
        service.method.into_iter().map(move |method| format!("{path}/{}", method.name()))
    });
    calls.collect()
}

#[test]
fn permission_table_has_every_rpc_once() {
    let mut calls = calls();
    let mut table: Vec<&str> = Rpc::ALL.iter().map(|rpc| rpc.path()).collect();
    calls.sort();
    table.sort_unstable();
    assert_eq!(calls, table);
}

/// The table as the docs show it.
fn rendered() -> String {
    const ROLES: [Role; 6] =
        [Role::Requester, Role::Viewer, Role::Stopper, Role::Approver, Role::Admin, Role::Reviewer];
    let heads = ROLES.map(|role| format!(" {} |", role.as_str())).concat();
    let mut lines = vec![format!("| call |{heads}"), "|---|---|---|---|---|---|---|".to_owned()];
    for rpc in Rpc::ALL {
        let path = rpc.path();
        let grants = rpc.grants();
        let cells = ROLES.map(|role| {
            let reaches = grants.iter().filter(|(other, _)| *other == role);
            let words = reaches.map(|(_, reach)| match reach {
                GrantedFor::Workspaces => " workspaces",
                GrantedFor::Actions => " workspaces and actions",
                GrantedFor::AllActions => " workspaces, with all actions",
                GrantedFor::Own => " own",
                GrantedFor::RoleOnly => " yes",
            });
            format!("{} |", words.collect::<Vec<_>>().join(","))
        });
        let call = path.rsplit('/').next().unwrap();
        lines.push(format!("| `{call}` |{}", cells.concat()));
    }
    lines.join("\n")
}

#[test]
fn the_table_is_documented() {
    let table = rendered();
    let section = section("Who may call what");
    assert!(
        section.contains(&table),
        "say in docs/explanation/threat-model.md what a stolen credential can do now. In docs/reference/permissions.md, paste:\n{table}"
    );
}

/// Makes an empty call by its path. Returns the error.
async fn call(server: &TestServer, subject: Option<&str>, path: &str) -> (Code, String) {
    let endpoint = Endpoint::from_shared(format!("http://{}", server.address));
    let channel = endpoint.unwrap().connect().await.unwrap();
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.unwrap();
    let mut request = tonic::Request::new(());
    if let Some(subject) = subject {
        let token = format!("Bearer {subject}-token-for-tests").parse().unwrap();
        request.metadata_mut().insert("authorization", token);
    }
    let path = path.parse().unwrap();
    let answer = client.unary(request, path, ProstCodec::<(), ()>::default()).await;
    refusal(&answer.unwrap_err())
}

#[tokio::test]
async fn no_call_works_without_a_credential_or_a_role() {
    let Fixture { server, .. } = Fixture::new().await;
    for path in calls() {
        for nobody in [None, Some("unknown")] {
            let refused = call(&server, nobody, &path).await;
            let expected = (Code::Unauthenticated, "UNAUTHENTICATED".to_owned());
            assert_eq!(refused, expected, "{path} by {nobody:?}");
        }
        let refused = call(&server, Some("stranger"), &path).await;
        assert_eq!(refused.0, Code::PermissionDenied, "{path}");
    }
}

/// The error does not even say that the call does not exist.
#[tokio::test]
async fn an_unknown_call_is_refused_for_everybody() {
    let Fixture { server, .. } = Fixture::new().await;
    for service in ["ApprovalService", "WorkspaceService"] {
        let path = format!("/approvals.v1.{service}/Purge");
        assert_eq!(call(&server, None, &path).await.0, Code::Unauthenticated);
        for subject in ["admin", "alice", "backend", "viewer"] {
            assert_eq!(call(&server, Some(subject), &path).await, denied("ROLE_MISSING"));
        }
    }
}

#[tokio::test]
async fn two_tokens_are_refused() {
    let Fixture { server, .. } = Fixture::new().await;
    let mut ask = tonic::Request::new(request("w1", "delete_workspace"));
    ask.metadata_mut().append("authorization", "Bearer backend-token-for-tests".parse().unwrap());
    ask.metadata_mut().append("authorization", "Bearer alice-token-for-tests".parse().unwrap());
    let mut nobody = server.caller("").await;
    let refused = nobody.approvals.require_approval(ask).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);
}

#[tokio::test]
async fn a_principal_without_a_role_is_refused() {
    let Fixture { server, backend, .. } = Fixture::new().await;
    let held = backend.require("w1", "secret_write").await;
    let mut stranger = server.caller("stranger").await;
    let missing = denied("ROLE_MISSING");
    let refused = stranger.ask(request("w1", "secret_write")).await.unwrap_err();
    assert_eq!(refusal(&refused), missing);
    let refused = stranger.list(ListApprovalsRequest::default()).await.unwrap_err();
    assert_eq!(refusal(&refused), missing);
    let refused = stranger.get(&id(&held)).await.unwrap_err();
    assert_eq!(refusal(&refused), missing);
    let refused = stranger.approvals.get_policy(GetPolicyRequest {}).await.unwrap_err();
    assert_eq!(refusal(&refused), missing);
}

#[tokio::test]
async fn missing_role_names_the_caller_and_the_roles_but_not_the_cause() {
    let Fixture { server, .. } = Fixture::new().await;
    // The first has no role at all, and the second is an approver in another namespace. The request
    // is read only if one of the caller's roles has the method. Only then is its namespace known.
    for (subject, place) in [("stranger", ""), ("acme-only", " in the namespace \"default\"")] {
        let caller = server.caller(subject).await;
        let start = format!("none of your roles allows this call here: you are tokens:{subject}");
        let refused = caller.ask(request("w1", "secret_write")).await.unwrap_err();
        assert_eq!(refused.message(), format!("{start}, and it needs the role requester"));
        let refused = caller.list(ListApprovalsRequest::default()).await.unwrap_err();
        let roles = "viewer, stopper, approver or admin";
        assert_eq!(refused.message(), format!("{start}, and it needs the role {roles}{place}"));
    }
}

#[tokio::test]
async fn a_role_allows_only_its_own_calls() {
    let Fixture { server, backend, alice, viewer, admin, .. } = Fixture::new().await;
    let held = backend.require("w1", "secret_write").await;
    backend.get(&id(&held)).await.expect("a requester reads what it requested");
    let refused = backend.decide(&id(&held), Decision::Approve).await;
    assert_error(refused, Code::PermissionDenied, "NOT_AN_APPROVER");
    let refused = backend.list(ListApprovalsRequest::default()).await;
    assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");
    let other = server.caller("backend-2").await.get(&id(&held)).await;
    assert_error(other, Code::NotFound, "APPROVAL_NOT_FOUND");

    viewer.get(&id(&held)).await.expect("a viewer reads");
    let refused = viewer.decide(&id(&held), Decision::Approve).await;
    assert_error(refused, Code::PermissionDenied, "NOT_AN_APPROVER");
    let refused = viewer.ask(request("w1", "secret_write")).await;
    assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");

    let refused = alice.put_workspace("w1", "").await;
    assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");
    admin.put_workspace("w1", "").await.unwrap();
    let refused = admin.decide(&id(&held), Decision::Approve).await;
    assert_error(refused, Code::PermissionDenied, "NOT_AN_APPROVER");
}

#[tokio::test]
async fn a_role_is_limited_to_its_namespace_workspaces_and_actions() {
    let Fixture { server, backend, admin, .. } = Fixture::new().await;
    admin.put_workspace("tree", "").await.unwrap();
    admin.put_workspace("branch", "tree").await.unwrap();
    let inside = backend.require_pending_id("branch", "delete_workspace").await;
    let outside = backend.require_pending_id("outside", "delete_workspace").await;

    let elsewhere = server.caller("acme-only").await;
    let refused = elsewhere.decide(&inside, Decision::Approve).await;
    assert_error(refused, Code::NotFound, "APPROVAL_NOT_FOUND");
    let refused = elsewhere.list(ListApprovalsRequest::default()).await;
    assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");

    let tree = server.caller("tree-approver").await;
    let refused = tree.decide(&outside, Decision::Approve).await;
    assert_error(refused, Code::NotFound, "APPROVAL_NOT_FOUND");
    tree.decide(&inside, Decision::Approve).await.expect("in its subtree");

    let secrets = server.caller("secrets-approver").await;
    let refused = secrets.decide(&outside, Decision::Approve).await;
    assert_error(refused, Code::PermissionDenied, "NOT_AN_APPROVER");
    let secret = backend.require_pending_id("outside", "secret_write").await;
    secrets.decide(&secret, Decision::Approve).await.unwrap();
}

#[tokio::test]
async fn nobody_approves_their_own_request() {
    let database = test_support::database::Database::new().await;
    let both = r#"
        [[bindings]]
        role = "requester"
        principals = ["tokens:alice"]
        workspaces = ["*"]
"#;
    let server =
        ServerBuilder::new(&database.url).policy(&format!("{}{both}", policy_text())).start().await;
    let own = denied("SELF_APPROVAL");

    let alice = server.caller("alice").await;
    let asked = alice.require_pending_id("w1", "secret_write").await;
    let refused = alice.decide(&asked, Decision::Approve).await.unwrap_err();
    assert_eq!(refusal(&refused), own);

    for name in ["alice", "tokens:alice", "Alice", "corp:alice", "alice@corp.example"] {
        let mut for_alice = request("w1", "secret_write");
        for_alice.on_behalf_of = name.to_owned();
        let asked = server.caller("backend").await.require_pending(for_alice).await.id;
        let refused = alice.decide(&asked, Decision::Approve).await.unwrap_err();
        assert_eq!(refusal(&refused), own, "{name}");
        server.caller("bob").await.approve(&asked).await;
    }

    let state = alice.state(&asked).await;
    assert_eq!(state, proto::ApprovalState::Pending);
}

/// Regression: a stream outlived its credential.
#[tokio::test]
#[ignore = "slow"]
async fn stream_ends_when_its_credential_expires() {
    let database = test_support::database::Database::new().await;
    let soon = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(10);
    let token = "brief-token-for-tests";
    let entry = tokens::entry("viewer", token, &[]).unwrap();
    let tokens = entry.add_key("tokens.0.expires", inline(&soon.to_string()));
    let server = ServerBuilder::new(&database.url).tokens(&tokens).start().await;
    let viewer = Caller::with_token(server.address, token).await;
    let watch = proto::WatchApprovalsRequest::default();
    let mut stream = viewer.watch(watch).await.unwrap();
    stream.message().await.unwrap().unwrap();
    let ended = stream.message().await;
    assert_error(ended, Code::Unauthenticated, "UNAUTHENTICATED");
    assert!(jiff::Timestamp::now() >= soon);
}
mod locked_logs;

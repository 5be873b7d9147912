//! Roles from groups with placeholders stay within their tenant.

use approval_client::proto::{self, ApprovalState, EventType, WatchApprovalsRequest, WatchStart};
use approval_engine::auth::permissions::Rpc;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use test_support::{harness::assert_error, watch};
use tonic::Code;

use super::{ACME, GLOBEX, Platform, approve};

#[tokio::test]
async fn each_group_grants_one_pair_of_tenant_and_subtree() {
    let platform = Platform::start("").await;
    let places = [&format!("{ACME}/team"), &format!("{GLOBEX}/w2"), &format!("{ACME}/*"), "*"];
    let mut lead = platform.user("lena", &places).await;

    for (namespace, workspace, is_allowed) in [
        (ACME, "w2", false),
        (ACME, "org", false),
        (GLOBEX, "w1", false),
        (ACME, "w1", true),
        (GLOBEX, "w2", true),
    ] {
        let held = platform.ask(namespace, workspace, "delete_workspace").await;
        assert_eq!(approve(&lead, &held).await.is_ok(), is_allowed, "{namespace} {workspace}");
        assert_eq!(
            lead.in_namespace(namespace).stop(workspace, "").await.is_ok(),
            is_allowed,
            "{namespace} {workspace}"
        );
    }

    let requested = WatchApprovalsRequest {
        namespace: ACME.into(),
        event_types: vec![EventType::Requested.into()],
        ..watch::from(WatchStart::Oldest)
    };
    assert_eq!(watch::events(&lead, requested, 1).await[0].workspace_id, "w1");

    let status =
        lead.approvals.get_status(proto::GetStatusRequest { namespace: ACME.into() }).await;
    let roles = status.unwrap().into_inner().roles;
    assert_eq!(roles.into_iter().flat_map(|role| role.workspace_ids).collect::<Vec<_>>(), ["team"]);
}

#[tokio::test]
async fn stream_of_a_token_with_300_groups_gets_only_the_events_of_their_subtrees() {
    let platform = Platform::start("").await;
    let mut places: Vec<String> = (1..300).map(|number| format!("{ACME}/t{number}")).collect();
    places.push(format!("{ACME}/team"));
    let lead = platform.user("lena", &Vec::from_iter(places.iter().map(String::as_str))).await;
    for workspace in ["w2", "w1"] {
        platform.ask(ACME, workspace, "delete_workspace").await;
    }
    let requested = WatchApprovalsRequest {
        namespace: ACME.into(),
        event_types: vec![EventType::Requested.into()],
        ..watch::from(WatchStart::Oldest)
    };
    assert_eq!(watch::events(&lead, requested, 1).await[0].workspace_id, "w1");
}

#[tokio::test]
async fn required_group_is_that_of_the_requests_own_tenant() {
    let platform = Platform::start("").await;
    let held = platform.ask(ACME, "org", "org_token_mint").await;
    assert_eq!(held.approvers_from, [format!("app:approver/{ACME}")]);
    let groups = [&format!("{ACME}/org"), GLOBEX, "{namespace}"];
    let lena = platform.user("lena", &groups).await;
    assert_eq!(approve(&lena, &held).await.unwrap().state(), ApprovalState::Pending);
    let luis = platform.user("luis", &groups).await;
    assert_error(approve(&luis, &held).await, Code::FailedPrecondition, "GROUP_REQUIRED");
    let owner = platform.user("olivia", &[ACME]).await;
    assert_eq!(approve(&owner, &held).await.unwrap().state(), ApprovalState::Approved);
}

/// A valid request about [`ACME`], and what another tenant is told.
fn attempt(rpc: Rpc, id: &str) -> (Value, &'static str) {
    let about_it = json!({"namespace": ACME, "approvalId": id, "reason": "because"});
    match rpc {
        Rpc::RequireApproval | Rpc::PrepareApproval => (
            json!({"namespace": ACME, "workspaceId": "w1", "action": "delete_workspace"}),
            "permission_denied",
        ),
        Rpc::Decide => (json!({"namespace": ACME, "approvalId": id, "decision": 1}), "not_found"),
        Rpc::GetApproval => (json!({"namespace": ACME, "approvalId": id}), "not_found"),
        Rpc::WithdrawApproval | Rpc::RevokeApproval | Rpc::LiftDenial => (about_it, "not_found"),
        Rpc::ReportResult => {
            (json!({"namespace": ACME, "approvalId": id, "result": 1}), "not_found")
        }
        Rpc::Stop => (
            json!({"namespace": ACME, "workspaceId": "w1", "reason": "because"}),
            "permission_denied",
        ),
        Rpc::Resume => {
            (json!({"namespace": ACME, "stopId": id, "reason": "because"}), "permission_denied")
        }
        Rpc::PutWorkspace => {
            (json!({"workspace": {"namespace": ACME, "id": "w1"}}), "permission_denied")
        }
        Rpc::DeleteWorkspace => {
            (json!({"namespace": ACME, "workspaceId": "w1"}), "permission_denied")
        }
        Rpc::WatchApprovals
        | Rpc::ListApprovals
        | Rpc::ListStops
        | Rpc::ListWorkspaces
        | Rpc::ListObservedBackends
        | Rpc::GetStats
        | Rpc::GetTraffic => (json!({"namespace": ACME}), "permission_denied"),
        Rpc::GetStatus => (json!({"namespace": ACME}), "you have no role in the namespace"),
        Rpc::GetPolicy => (json!({}), "delete_workspace"),
        Rpc::CheckToolCall => {
            let call = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"drop"}}"#;
            (json!({"backend": "files", "message": call, "onBehalfOf": "sam"}), "REFUSED")
        }
        Rpc::CheckHttpRequest => {
            let check = json!({
                "backend": "api",
                "onBehalfOf": "sam",
                "httpMethod": "DELETE",
                "target": "/w1",
                "bodyExtent": "BODY_EXTENT_COMPLETE",
            });
            (check, "is not a requester in the namespace")
        }
        Rpc::GetHttpRequestStatus => (
            json!({"namespace": ACME, "approvalId": id, "backend": "api", "onBehalfOf": "sam"}),
            "not_found",
        ),
        Rpc::Check => unreachable!("it has no JSON form"),
    }
}

#[tokio::test]
async fn every_role_in_one_tenant_gives_no_call_in_another() {
    let gated = format!(
        r#"
        action = 'delete_workspace'
        namespace = '{ACME}'
        workspace_id = 'w1'
"#
    );
    let mut policy = format!(
        "
        [[backends.api.routes]]
        request = 'DELETE /w1'
        {gated}
        [[backends.files.tools]]
        tool = 'drop'
        {gated}
"
    );
    for role in ["requester", "viewer", "admin"] {
        policy += &format!(
            r#"
            [[bindings]]
            role = '{role}'
            groups = ['app:approver/{{namespace}}']
            workspaces = ['*']
"#
        );
    }
    let platform = Platform::start(&policy).await;
    let held = platform.ask(ACME, "w1", "delete_workspace").await;
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    for rpc in Rpc::ALL.iter().filter(|rpc| ![Rpc::WatchApprovals, Rpc::Check].contains(rpc)) {
        let (body, expected) = attempt(*rpc, &held.id);
        let request = client
            .post(format!("http://{}{}", platform.server.address, rpc.path()))
            .bearer_auth(platform.token("mallory", &[GLOBEX]))
            .header("content-type", "application/json")
            .body(body.to_string());
        let mut response = request.send().await.unwrap().text().await.unwrap();
        if let Some(body) = response.parse::<Value>().unwrap()["reject"]["body"].as_str() {
            response += &String::from_utf8(BASE64_STANDARD.decode(body).unwrap()).unwrap();
        }
        assert!(response.contains(expected), "{rpc:?}: {response}");
        for private in [&held.id, "Payments", "pendingCount", "bindings"] {
            assert!(!response.contains(private), "{rpc:?}: {response}");
        }
    }
    let mut check = proto::envoy::CheckRequest::default();
    let attributes = check.attributes.get_or_insert_default();
    attributes.context_extensions.insert("backend".into(), "api".into());
    let http = attributes.request.get_or_insert_default().http.get_or_insert_default();
    http.method = "DELETE".into();
    http.path = "/w1".into();
    let checked = platform.user("mallory", &[GLOBEX]).await.authorization.check(check).await;
    assert!(format!("{:?}", checked.unwrap()).contains("DeniedResponse"));

    let events = WatchApprovalsRequest { namespace: ACME.into(), ..Default::default() };
    let refused = platform.user("mallory", &[GLOBEX]).await.watch(events).await;
    assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");

    let all = proto::ListApprovalsRequest { namespace: ACME.into(), ..Default::default() };
    let approvals = platform.backend.list(all).await.unwrap().approvals;
    assert_eq!(
        approvals.iter().map(|one| one.state()).collect::<Vec<_>>(),
        [ApprovalState::Pending]
    );
}

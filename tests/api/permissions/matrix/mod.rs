//! Tests the table of permissions over the network: every call, by every role, bound at every
//! level. The expected results are written here and not read from the server.

use std::{
    collections::{BTreeSet, HashMap},
    net::SocketAddr,
};

use approval_api::proto::v1alpha;
use approval_client::proto::{
    self, CheckHttpRequestRequest, DeleteWorkspaceRequest, GetPolicyRequest, LiftDenialRequest,
    ListApprovalsRequest, ListStopsRequest, ListWorkspacesRequest, PrepareApprovalRequest,
    ReportResultRequest, RequireApprovalRequest, ResumeRequest, RevokeApprovalRequest, StopRequest,
    WatchApprovalsRequest, WatchStart, WithdrawApprovalRequest,
    check_http_request_request::BodyExtent, check_http_request_response::Answer,
    watch_approvals_response::Message,
};
use approval_engine::auth::tokens;
use approval_service::proto::envoy::{
    self, AttributeContext, CheckRequest, HttpRequest, check_response::HttpResponse,
};
use futures_util::future::join_all;
use tonic::Status;

pub(super) use self::attempts::attempt;
use super::calls;

mod attempts;

/// Every call, and those about an approval once more, for one that the caller requested itself.
pub(super) const CALLS: [&str; 28] = [
    "RequireApproval",
    "PrepareApproval",
    "Decide",
    "WatchApprovals",
    "GetApproval",
    "GetApproval of its own",
    "ListApprovals",
    "WithdrawApproval",
    "WithdrawApproval of its own",
    "RevokeApproval",
    "LiftDenial",
    "ReportResult",
    "ReportResult of its own",
    "Stop",
    "Resume",
    "ListStops",
    "GetPolicy",
    "GetStatus",
    "PutWorkspace",
    "ListWorkspaces",
    "DeleteWorkspace",
    "GetStats",
    "GetTraffic",
    "ListObservedBackends",
    "CheckHttpRequest",
    "GetHttpRequestStatus",
    "CheckToolCall",
    "Check",
];

/// The route and the tool that the checks ask about.
pub(super) const ROUTE: &str = r#"
[[backends.api.routes]]
request = "DELETE /{workspace_id}"
action = "delete_workspace"
[[backends.files.tools]]
tool = "*"
action = "delete_workspace"
workspace_id = "here"
"#;

/// Where a role is bound, as seen from the workspace that a call is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BindingScope {
    Here,
    Above,
    Below,
    Elsewhere,
    InAnotherNamespace,
    Nowhere,
}
use BindingScope::{Above, Below, Elsewhere, Here, InAnotherNamespace, Nowhere};
use test_support::{
    database::Database,
    edit::Edit,
    harness::{BINDINGS, Caller, TestServer, binding, context, refusal, request},
    server::{ACTIONS, ServerBuilder, tokens_text},
};

const ROLES: [&str; 6] =
    ["requester", "viewer", "stopper", "approver", "approver of another action", "admin"];

/// The expected result of a call: "ok", the workspaces in a list, or the reason of the error.
fn expected(call: &str, role: &str, bound: BindingScope) -> &'static str {
    let holds = matches!(bound, Here | Above);
    let holds_in_the_namespace = matches!(bound, Here | Above | Below | Elsewhere);
    let reads = role != "requester" && bound != Nowhere;
    let ok_if = |open, otherwise| if open { "ok" } else { otherwise };
    match call {
        "RequireApproval" | "PrepareApproval" | "CheckHttpRequest" | "CheckToolCall" | "Check" => {
            ok_if(role == "requester" && holds, "ROLE_MISSING")
        }
        "Decide" | "RevokeApproval" | "LiftDenial" => match role {
            "approver" if holds => "ok",
            "approver of another action" if holds => "NOT_AN_APPROVER",
            "approver" | "approver of another action" if bound != Nowhere => "APPROVAL_NOT_FOUND",
            _ => "NOT_AN_APPROVER",
        },
        // These approvers are not for all actions.
        "Stop" => ok_if(role == "stopper" && holds, "NOT_AN_APPROVER"),
        // Its own requests here.
        "WatchApprovals" if role == "requester" && holds_in_the_namespace => "here",
        "WatchApprovals" | "ListApprovals" | "ListWorkspaces" => match bound {
            Above if reads => "above below here",
            Here if reads => "below here",
            Below if reads => "below",
            Elsewhere if reads => "elsewhere",
            _ => "ROLE_MISSING",
        },
        _ if bound == Nowhere => "ROLE_MISSING",
        "GetPolicy" | "GetStatus" => "ok",
        // None of these bindings is for all workspaces.
        "GetTraffic" => "ROLE_MISSING",
        "ListObservedBackends" => ok_if(holds_in_the_namespace, "ROLE_MISSING"),
        "Resume" if role == "admin" && holds_in_the_namespace => "STOP_NOT_FOUND",
        "Resume" => "ROLE_MISSING",
        "ListStops" | "GetStats" => ok_if(reads && holds_in_the_namespace, "ROLE_MISSING"),
        "GetApproval" => ok_if(reads && holds, "APPROVAL_NOT_FOUND"),
        "GetApproval of its own" if role == "requester" => {
            ok_if(holds_in_the_namespace, "APPROVAL_NOT_FOUND")
        }
        "GetApproval of its own" => ok_if(holds, "APPROVAL_NOT_FOUND"),
        "GetHttpRequestStatus" if role == "requester" => {
            ok_if(holds_in_the_namespace, "APPROVAL_NOT_FOUND")
        }
        "GetHttpRequestStatus" => "ROLE_MISSING",
        "WithdrawApproval" | "ReportResult" if role == "requester" => "APPROVAL_NOT_FOUND",
        "WithdrawApproval of its own" | "ReportResult of its own" if role == "requester" => {
            ok_if(holds_in_the_namespace, "APPROVAL_NOT_FOUND")
        }
        "ReportResult" | "ReportResult of its own" if role.starts_with("approver") && !holds => {
            "APPROVAL_NOT_FOUND"
        }
        "ReportResult of its own" if role == "approver" => "ok",
        "ReportResult" if role == "approver" => "NOT_THE_REQUESTER",
        "WithdrawApproval" | "ReportResult" => "ROLE_MISSING",
        "WithdrawApproval of its own" | "ReportResult of its own" => "ROLE_MISSING",
        "PutWorkspace" | "DeleteWorkspace" => ok_if(role == "admin" && holds, "ROLE_MISSING"),
        other => panic!("nothing is said of {other}"),
    }
}

/// A caller with one role in one place, and the approvals it tries to reach.
pub(super) struct RoleHolder {
    role: &'static str,
    bound: BindingScope,
    subject: String,
    caller: Caller,
    own_pending: String,
    own_consumed: String,
    /// Its request through a proxy, for the user `lee`.
    own_held: String,
    pending: String,
    approved: String,
    denied: String,
}

fn everybody() -> Vec<(&'static str, BindingScope)> {
    let places = [Here, Above, Below, Elsewhere, InAnotherNamespace];
    let bound = ROLES.iter().flat_map(|role| places.map(|place| (*role, place)));
    bound.chain([("no role", Nowhere)]).collect()
}

fn subject(role: &str, bound: BindingScope) -> String {
    format!("{role} {bound:?}")
}

fn bindings() -> String {
    let each =
        everybody().into_iter().filter(|(_, bound)| *bound != Nowhere).map(|(role, bound)| {
            let place = match bound {
                Here => "workspaces = [\"here\"]",
                Above => "workspaces = [\"above\"]",
                Below => "workspaces = [\"below\"]",
                Elsewhere => "workspaces = [\"elsewhere\"]",
                InAnotherNamespace => {
                    r#"
                    namespaces = ["acme"]
                    workspaces = ["*"]
"#
                }
                Nowhere => unreachable!("it is bound"),
            };
            let (kind, actions) = match role {
                "approver" => ("approver", r#"actions = ["delete_workspace"]"#),
                "approver of another action" => ("approver", r#"actions = ["secret_write"]"#),
                other => (other, ""),
            };
            binding(kind, &subject(role, bound), &[place, actions].join("\n"))
        });
    each.collect()
}

/// An operation of its own for each name.
fn operation(workspace: &str, name: &str) -> RequireApprovalRequest {
    RequireApprovalRequest {
        context: Some(context(&[(name, 1.0)])),
        ..request(workspace, "delete_workspace")
    }
}

fn deletion_by(user: &str) -> CheckHttpRequestRequest {
    CheckHttpRequestRequest {
        backend: "api".to_owned(),
        on_behalf_of: user.to_owned(),
        http_method: "DELETE".to_owned(),
        target: "/here".to_owned(),
        body_extent: BodyExtent::Complete.into(),
        ..Default::default()
    }
}

async fn asked(caller: &Caller, workspace: &str, name: &str) -> String {
    caller.require_pending(operation(workspace, name)).await.id
}

impl RoleHolder {
    /// Creates the approvals and the child workspace for a subject's calls. The subject must be a
    /// requester in the workspace `here`.
    pub(super) async fn new(server: SocketAddr, subject: String) -> Self {
        let [admin, backend, alice] =
            ["admin", "backend", "alice"].map(|name| Caller::lazy(server, name));
        admin.put_workspace(&format!("leaf of {subject}"), "here").await.unwrap();
        let caller = Caller::new(server, &subject).await;
        let own_consumed = asked(&caller, "here", "consumed").await;
        alice.approve(&own_consumed).await;
        caller.require_approved(operation("here", "consumed")).await;
        let own_pending = asked(&caller, "here", "pending").await;
        let Ok(Answer::Reject(held)) = caller.check_http(deletion_by("lee")).await else {
            panic!()
        };
        let held: serde_json::Value = serde_json::from_slice(&held.body).unwrap();
        let own_held = held["approval_id"].as_str().unwrap().to_owned();
        let pending = asked(&backend, "here", &format!("for {subject} to decide")).await;
        let approved = asked(&backend, "here", &format!("for {subject} to revoke")).await;
        alice.approve(&approved).await;
        let denied = asked(&backend, "here", &format!("for {subject} to allow again")).await;
        alice.decide(&denied, proto::Decision::Deny).await.unwrap();
        Self {
            role: "requester",
            bound: Here,
            subject,
            caller,
            own_pending,
            own_consumed,
            own_held,
            pending,
            approved,
            denied,
        }
    }
}

/// A server with all callers, and their requests.
async fn scene(url: &str) -> (TestServer, Vec<RoleHolder>) {
    let tokens: Vec<String> = everybody()
        .into_iter()
        .map(|(role, bound)| {
            let subject = subject(role, bound);
            let token = format!("{subject}-token-for-tests");
            tokens::entry(&subject, &token, &["everybody"]).unwrap()
        })
        .collect();
    let tokens = format!("{}\n{}", tokens_text(), tokens.join("\n"));
    let policy = format!("{ACTIONS}{BINDINGS}{ROUTE}").set("defaults.max_pending", 1000);
    let all_may_ask = r#"
        [[bindings]]
        role = "requester"
        groups = ["tokens:everybody"]
        workspaces = ["*"]
"#;
    let server = ServerBuilder::new(url).policy(&policy).start().await;
    server.reload(&format!("{policy}{all_may_ask}"), &tokens).await;

    let admin = server.caller("admin").await;
    for (workspace, parent) in
        [("above", ""), ("here", "above"), ("below", "here"), ("elsewhere", "")]
    {
        admin.put_workspace(workspace, parent).await.unwrap();
    }
    let backend = server.caller("backend").await;
    for workspace in ["above", "here", "below", "elsewhere"] {
        asked(&backend, workspace, "for all to see").await;
    }
    let actors = everybody().into_iter().map(async |(role, bound)| RoleHolder {
        role,
        bound,
        ..RoleHolder::new(server.address, subject(role, bound)).await
    });
    let actors = join_all(actors).await;
    server.reload(&format!("{policy}{}", bindings()), &tokens).await;
    (server, actors)
}

async fn versions(database: &Database) -> HashMap<String, i32> {
    let all = "SELECT id::text, version FROM approval_authority.approvals";
    let rows = database.connect().await.query(all, &[]).await.unwrap();
    rows.iter().map(|row| (row.get(0), row.get(1))).collect()
}

#[test]
fn every_rpc_is_tested() {
    let of = |call: &str| call.rsplit('/').next().unwrap_or(call).to_owned();
    let tried: BTreeSet<String> = CALLS.map(|call| call.replace(" of its own", "")).into();
    assert_eq!(tried, calls().iter().map(|path| of(path)).collect());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_rpc_is_checked_for_every_role_and_scope() {
    let database = Database::new().await;
    let (_server, actors) = scene(&database.url).await;
    let before = versions(&database).await;
    // Another requester's approval, which only awaits a result. That requester has no role, so it
    // cannot report first, after which an approver's identical report would succeed.
    let anothers = &actors.iter().find(|actor| actor.bound == Nowhere).unwrap().own_consumed;
    let cells = join_all(actors.iter().map(async |actor| {
        let mut cells = Vec::new();
        for call in CALLS {
            cells.push((call, actor, attempt(call, actor, anothers).await));
        }
        cells
    }));
    let cells = cells.await.concat();
    assert_eq!(cells.len(), CALLS.len() * (ROLES.len() * 5 + 1));
    let wrong: Vec<String> = cells
        .iter()
        .filter_map(|(call, RoleHolder { role, bound, .. }, came_to)| {
            let expected = expected(call, role, *bound);
            let describe =
                || format!("{call} by {role}, bound {bound:?}: {came_to}, not {expected}");
            (came_to != expected).then(describe)
        })
        .collect();
    assert!(wrong.is_empty(), "{wrong:#?}");

    // Refused calls have changed nothing.
    let after = versions(&database).await;
    let changed: BTreeSet<&String> =
        before.iter().filter(|(id, version)| after[*id] != **version).map(|(id, _)| id).collect();
    let done = |call: &str| -> Vec<&RoleHolder> {
        cells.iter().filter(|cell| cell.0 == call && cell.2 == "ok").map(|cell| cell.1).collect()
    };
    let to_change = done("Decide").into_iter().map(|actor| &actor.pending);
    let to_change = to_change
        .chain(done("RevokeApproval").into_iter().map(|actor| &actor.approved))
        .chain(done("LiftDenial").into_iter().map(|actor| &actor.denied))
        .chain(done("WithdrawApproval of its own").into_iter().map(|actor| &actor.own_pending))
        .chain(done("ReportResult of its own").into_iter().map(|actor| &actor.own_consumed));
    assert_eq!(changed, to_change.collect());
    let requests =
        ["RequireApproval", "PrepareApproval", "CheckHttpRequest", "CheckToolCall", "Check"];
    let requested = requests.map(|call| done(call).len()).iter().sum::<usize>();
    assert_eq!(after.len() - before.len(), requested);
}

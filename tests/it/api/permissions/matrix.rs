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

use super::calls;
use crate::{
    database::Database,
    edit::Edit,
    harness::{BINDINGS, Caller, TestServer, binding, context, id, refusal, request},
    server::{ACTIONS, ServerBuilder, tokens_text},
};

/// Every call, and those about an approval once more, for one that the caller requested itself.
pub(super) const CALLS: [&str; 27] = [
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

const ROLES: [&str; 5] = ["requester", "viewer", "approver", "approver of another action", "admin"];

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
        "Stop" => "NOT_AN_APPROVER",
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
pub(super) struct Actor {
    role: &'static str,
    bound: BindingScope,
    subject: String,
    caller: Caller,
    own_pending: String,
    own_consumed: String,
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

async fn asked(caller: &Caller, workspace: &str, name: &str) -> String {
    id(&caller.ask(operation(workspace, name)).await.expect("held"))
}

impl Actor {
    /// Creates the approvals and the child workspace for a subject's calls. The subject must be a
    /// requester in the workspace `here`.
    pub(super) async fn new(server: SocketAddr, subject: String) -> Self {
        let [admin, backend, alice] =
            ["admin", "backend", "alice"].map(|name| Caller::lazy(server, name));
        admin.put_workspace(&format!("leaf of {subject}"), "here").await.expect("put");
        let caller = Caller::new(server, &subject).await;
        let own_consumed = asked(&caller, "here", "consumed").await;
        alice.approve(&own_consumed).await;
        caller.ask(operation("here", "consumed")).await.expect("let through");
        let own_pending = asked(&caller, "here", "pending").await;
        let pending = asked(&backend, "here", &format!("for {subject} to decide")).await;
        let approved = asked(&backend, "here", &format!("for {subject} to revoke")).await;
        alice.approve(&approved).await;
        let denied = asked(&backend, "here", &format!("for {subject} to allow again")).await;
        alice.decide(&denied, proto::Decision::Deny).await.expect("denied");
        Self {
            role: "requester",
            bound: Here,
            subject,
            caller,
            own_pending,
            own_consumed,
            pending,
            approved,
            denied,
        }
    }
}

/// A server with all callers, and their requests.
async fn scene(url: &str) -> (TestServer, Vec<Actor>) {
    let tokens: Vec<String> = everybody()
        .into_iter()
        .map(|(role, bound)| {
            let subject = subject(role, bound);
            let token = format!("{subject}-token-for-tests");
            tokens::entry(&subject, &token, &["everybody"]).expect("a subject")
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
        admin.put_workspace(workspace, parent).await.expect("put");
    }
    let backend = server.caller("backend").await;
    for workspace in ["above", "here", "below", "elsewhere"] {
        asked(&backend, workspace, "for all to see").await;
    }
    let actors = everybody().into_iter().map(async |(role, bound)| Actor {
        role,
        bound,
        ..Actor::new(server.address, subject(role, bound)).await
    });
    let actors = join_all(actors).await;
    server.reload(&format!("{policy}{}", bindings()), &tokens).await;
    (server, actors)
}

/// Makes a call and returns its result.
pub(super) async fn attempt(call: &str, actor: &Actor, anothers_consumed: &str) -> String {
    let Caller { approvals, workspaces, reports, tool_calls, authorization, .. } =
        &mut actor.caller.clone();
    let ok = "ok".to_owned();
    let answer: Result<String, Status> = match call {
        "RequireApproval" => actor.caller.ask(operation("here", "now")).await.map(|_| ok),
        "PrepareApproval" => {
            let RequireApprovalRequest { workspace_id, action, context, .. } =
                operation("here", "later");
            let request =
                PrepareApprovalRequest { workspace_id, action, context, ..Default::default() };
            approvals.prepare_approval(request).await.map(|_| ok)
        }
        "Decide" => actor.caller.decide(&actor.pending, proto::Decision::Approve).await.map(|_| ok),
        "GetApproval" => actor.caller.get(&actor.pending).await.map(|_| ok),
        "GetApproval of its own" => actor.caller.get(&actor.own_consumed).await.map(|_| ok),
        "WithdrawApproval" | "WithdrawApproval of its own" => {
            let own = call.ends_with("own");
            let approval_id = if own { &actor.own_pending } else { &actor.pending }.clone();
            let request = WithdrawApprovalRequest { approval_id, ..Default::default() };
            approvals.withdraw_approval(request).await.map(|_| ok)
        }
        "RevokeApproval" => {
            let approval_id = actor.approved.clone();
            let reason = "no longer".to_owned();
            let request = RevokeApprovalRequest { approval_id, reason, ..Default::default() };
            approvals.revoke_approval(request).await.map(|_| ok)
        }
        "LiftDenial" => {
            let approval_id = actor.denied.clone();
            let reason = "a mistake".to_owned();
            let request = LiftDenialRequest { approval_id, reason, ..Default::default() };
            approvals.lift_denial(request).await.map(|_| ok)
        }
        "ReportResult" | "ReportResult of its own" => {
            let own = call.ends_with("own");
            let approval_id = if own { &actor.own_consumed } else { anothers_consumed }.to_owned();
            let result = proto::OperationResult::Succeeded.into();
            let request = ReportResultRequest { approval_id, result, ..Default::default() };
            approvals.report_result(request).await.map(|_| ok)
        }
        "Stop" => {
            let requester = "nobody".to_owned();
            let reason = "a test".to_owned();
            let request = StopRequest { requester, reason, ..Default::default() };
            approvals.stop(request).await.map(|_| ok)
        }
        "Resume" => {
            let stop_id = uuid::Uuid::nil().to_string();
            let reason = "a test".to_owned();
            let request = ResumeRequest { stop_id, reason, ..Default::default() };
            approvals.resume(request).await.map(|_| ok)
        }
        "ListStops" => approvals.list_stops(ListStopsRequest::default()).await.map(|_| ok),
        "GetStats" => reports.get_stats(v1alpha::GetStatsRequest::default()).await.map(|_| ok),
        "GetPolicy" => approvals.get_policy(GetPolicyRequest {}).await.map(|_| ok),
        "GetStatus" => approvals.get_status(proto::GetStatusRequest::default()).await.map(|_| ok),
        "ListObservedBackends" => {
            let request = v1alpha::ListObservedBackendsRequest::default();
            reports.list_observed_backends(request).await.map(|_| ok)
        }
        "GetTraffic" => {
            reports.get_traffic(v1alpha::GetTrafficRequest::default()).await.map(|_| ok)
        }
        "WatchApprovals" => watched(&actor.caller).await,
        "ListApprovals" => {
            let all = ListApprovalsRequest { page_size: 500, ..Default::default() };
            let listed = actor.caller.list(all).await;
            listed.map(|list| names(list.approvals.into_iter().map(|it| it.workspace_id)))
        }
        "PutWorkspace" => {
            let leaf = format!("leaf of {}", actor.subject);
            actor.caller.put_workspace(&leaf, "here").await.map(|()| ok)
        }
        "ListWorkspaces" => {
            let all = ListWorkspacesRequest { page_size: 500, ..Default::default() };
            let listed = workspaces.list_workspaces(all).await;
            listed.map(|list| names(list.into_inner().workspaces.into_iter().map(|it| it.id)))
        }
        "DeleteWorkspace" => {
            let workspace_id = format!("leaf of {}", actor.subject);
            let request = DeleteWorkspaceRequest { workspace_id, ..Default::default() };
            workspaces.delete_workspace(request).await.map(|_| ok)
        }
        "CheckHttpRequest" => {
            let request = CheckHttpRequestRequest {
                backend: "api".to_owned(),
                on_behalf_of: "kim".to_owned(),
                method: "DELETE".to_owned(),
                target: "/here".to_owned(),
                body_extent: BodyExtent::Complete.into(),
                ..Default::default()
            };
            actor.caller.check_http(request).await.map(|answer| match answer {
                Answer::Reject(held)
                    if String::from_utf8_lossy(&held.body).contains("pending_approval") =>
                {
                    ok
                }
                Answer::Reject(refused) if refused.status == 403 => "ROLE_MISSING".to_owned(),
                other => panic!("{other:?}"),
            })
        }
        "CheckToolCall" => {
            let message = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"a"}}"#;
            let request = v1alpha::CheckToolCallRequest {
                message: message.to_owned(),
                backend: "files".to_owned(),
                on_behalf_of: "sam".to_owned(),
                ..Default::default()
            };
            let answer = tool_calls.check_tool_call(request).await;
            answer.map(|answer| match answer.into_inner().outcome() {
                v1alpha::ToolCallOutcome::Pending => ok,
                v1alpha::ToolCallOutcome::Refused => "ROLE_MISSING".to_owned(),
                other => panic!("{other:?}"),
            })
        }
        "Check" => {
            let method = "DELETE".to_owned();
            let path = "/here".to_owned();
            let http = Some(HttpRequest { method, path, ..Default::default() });
            let request = Some(envoy::Request { http });
            let attributes = Some(AttributeContext {
                request,
                context_extensions: [("backend".into(), "api".into())].into(),
                ..Default::default()
            });
            let answer = authorization.check(CheckRequest { attributes }).await;
            answer.map(|answer| match answer.into_inner().http_response {
                Some(HttpResponse::DeniedResponse(held)) => match held.status.map(|it| it.code) {
                    Some(403) if held.body.contains("pending_approval") => ok,
                    Some(403) => "ROLE_MISSING".to_owned(),
                    other => panic!("{other:?}"),
                },
                other => panic!("{other:?}"),
            })
        }
        other => panic!("nobody tries {other}"),
    };
    answer.unwrap_or_else(|status| refusal(&status).1)
}

/// The workspaces of the pending approvals in a stream.
async fn watched(caller: &Caller) -> Result<String, Status> {
    let pending = WatchApprovalsRequest { start: WatchStart::Pending.into(), ..Default::default() };
    let mut stream = caller.watch(pending).await?;
    let mut seen = Vec::new();
    loop {
        match stream.message().await?.expect("no end").message {
            Some(Message::PendingApproval(approval)) => seen.push(approval.workspace_id),
            Some(Message::Bookmark(mark)) if mark.pending_complete => return Ok(names(seen)),
            other => panic!("{other:?}"),
        }
    }
}

/// Each once, in order, without the leaves.
fn names(workspaces: impl IntoIterator<Item = String>) -> String {
    let all: BTreeSet<String> = workspaces.into_iter().collect();
    let named: Vec<String> = all.into_iter().filter(|name| !name.starts_with("leaf")).collect();
    named.join(" ")
}

async fn versions(database: &Database) -> HashMap<String, i32> {
    let all = "SELECT id::text, version FROM approval_authority.approvals";
    let rows = database.connect().await.query(all, &[]).await.expect("rows");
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
        .filter_map(|(call, Actor { role, bound, .. }, came_to)| {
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
    let done = |call: &str| -> Vec<&Actor> {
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

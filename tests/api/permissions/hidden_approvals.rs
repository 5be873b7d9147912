//! Callers find no trace of approvals that they may not see: not in lists, streams, page tokens,
//! cursors or errors.

use approval_client::proto::{
    Decision, DeleteWorkspaceRequest, EventType, GetApprovalRequest, ListApprovalsRequest,
    ListApprovalsResponse, ListWorkspacesRequest, OperationResult, Outcome, ReportResultRequest,
    RevokeApprovalRequest, WatchApprovalsRequest, WatchStart, WithdrawApprovalRequest,
    watch_approvals_response::Message,
};
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, assert_error, binding, id, refusal, request},
    server::{policy_text, tokens_text},
    watch::event,
};
use tonic::{Code, Status};
use uuid::Uuid;

use super::denied;

const MINE: &str = "workspaces = [\"mine\"]";

/// A server whose policy has extra bindings for the stranger.
async fn with(bindings: &[String]) -> Fixture {
    Fixture::with_policy(&(policy_text() + &bindings.concat())).await
}

fn listed(list: &ListApprovalsResponse) -> Vec<&str> {
    list.approvals.iter().map(|approval| approval.workspace_id.as_str()).collect()
}

/// The workspace and the type of each event from a cursor on, or from the oldest, up to the first
/// of a workspace.
async fn events(caller: &Caller, after_cursor: &str, last: &str) -> Vec<(String, EventType)> {
    let start = if after_cursor.is_empty() { WatchStart::Oldest } else { WatchStart::Unspecified };
    let after_cursor = after_cursor.to_owned();
    let start = start.into();
    let watch = WatchApprovalsRequest { after_cursor, start, ..Default::default() };
    let mut stream = caller.watch(watch).await.unwrap();
    let mut events = Vec::new();
    loop {
        let response = stream.message().await.unwrap().unwrap();
        let Some(event) = event(&response) else { continue };
        let approval = event.approval().unwrap();
        events.push((approval.workspace_id.clone(), event.r#type()));
        if approval.workspace_id == last {
            return events;
        }
    }
}

#[tokio::test]
async fn a_requester_follows_its_own_requests_and_no_others() {
    let Fixture { server, admin, .. } = with(&[]).await;
    for (workspace, parent) in [("above", ""), ("mine", "above")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }
    let [backend, other, alice] = [
        server.caller("backend").await,
        server.caller("backend-2").await,
        server.caller("alice").await,
    ];
    other.require("mine", "secret_write").await;
    let own = backend.require_pending_id("mine", "secret_write").await;
    alice.deny(&own).await;
    let still_pending = backend.require_pending_id("end", "delete_workspace").await;
    other.require("end", "delete_workspace").await;

    let on = |workspace: &str, kind| (workspace.to_owned(), kind);
    let followed = events(&backend, "", "end").await;
    let [requested, denied] = [EventType::Requested, EventType::Denied];
    // A requester must not learn the ancestors to which it was escalated.
    assert_eq!(followed, [on("mine", requested), on("mine", denied), on("end", requested)]);

    let watch = WatchApprovalsRequest { start: WatchStart::Pending.into(), ..Default::default() };
    let mut stream = backend.watch(watch).await.unwrap();
    let mut pending = Vec::new();
    while let Some(Message::PendingApproval(approval)) =
        stream.message().await.unwrap().unwrap().message
    {
        pending.push(approval.id);
    }
    assert_eq!(pending, [still_pending]);
}

#[tokio::test]
async fn a_page_token_shows_no_hidden_approval() {
    let Fixture { server, backend, viewer, .. } =
        with(&[binding("viewer", "stranger", MINE)]).await;
    let stranger = server.caller("stranger").await;
    for (workspace, action) in [
        ("mine", "delete_workspace"),
        ("hidden", "secret_write"),
        ("mine", "secret_write"),
        ("hidden", "delete_workspace"),
    ] {
        backend.require(workspace, action).await;
    }
    let one = ListApprovalsRequest { page_size: 1, ..Default::default() };
    let first = viewer.list(one.clone()).await.unwrap();
    assert_eq!(listed(&first), ["hidden"]);
    let anothers = ListApprovalsRequest { page_token: first.next_page_token, ..one.clone() };
    let next = stranger.list(anothers.clone()).await.unwrap();
    assert_eq!(listed(&next), ["mine"]);
    let again = ListApprovalsRequest { page_token: next.next_page_token, ..one };
    let last = stranger.list(again).await.unwrap();
    assert_eq!(listed(&last), vec!["mine"]);
    assert_eq!(last.next_page_token.as_str(), "");

    let refused = server.caller("acme-only").await.list(anothers).await;
    assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");
}

#[tokio::test]
async fn a_page_token_shows_no_hidden_workspace() {
    let Fixture { server, admin, .. } = with(&[binding("viewer", "stranger", MINE)]).await;
    let mut stranger = server.caller("stranger").await;
    for (workspace, parent) in [("above", ""), ("hidden", ""), ("mine", "above"), ("nook", "mine")]
    {
        admin.put_workspace(workspace, parent).await.unwrap();
    }

    let one = ListWorkspacesRequest { page_size: 1, ..Default::default() };
    let mut all = admin.workspaces.clone();
    let first = all.list_workspaces(one.clone()).await.unwrap().into_inner();
    assert_eq!(first.workspaces[0].id, "above");

    let mut request = ListWorkspacesRequest { page_token: first.next_page_token, ..one };
    let mut seen = Vec::new();
    loop {
        let page = stranger.workspaces.list_workspaces(request.clone()).await.unwrap();
        let page = page.into_inner();
        seen.extend(page.workspaces.into_iter().map(|workspace| workspace.id));
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }

    assert_eq!(seen, ["mine", "nook"]);
}

#[tokio::test]
async fn a_cursor_shows_no_hidden_event() {
    let Fixture { server, backend, viewer, .. } =
        with(&[binding("viewer", "stranger", MINE)]).await;
    let cursor = viewer.list(ListApprovalsRequest::default()).await.unwrap().watch_cursor;
    for workspace in ["hidden", "mine"] {
        backend.require(workspace, "secret_write").await;
    }
    let requested = |workspace: &str| (workspace.to_owned(), EventType::Requested);
    let all = events(&viewer, &cursor, "mine").await;
    assert_eq!(all, [requested("hidden"), requested("mine")]);
    let stranger = server.caller("stranger").await;
    assert_eq!(events(&stranger, &cursor, "mine").await, [requested("mine")]);

    let watch = |namespace: &str, after_cursor: &str| WatchApprovalsRequest {
        namespace: namespace.to_owned(),
        after_cursor: after_cursor.to_owned(),
        ..Default::default()
    };
    let refused = viewer.watch(watch("acme", &cursor)).await.expect_err("of another namespace");
    assert_eq!(refusal(&refused).1, "CURSOR_INVALID");
    let elsewhere = server.caller("acme-only").await;
    for cursor in [&cursor, "x"] {
        let refused = elsewhere.watch(watch("default", cursor)).await.expect_err("no role here");
        assert_eq!(refusal(&refused), denied("ROLE_MISSING"));
    }
}

/// The complete error.
fn error_parts<T: std::fmt::Debug>(answer: Result<T, Status>) -> (Code, String, Vec<u8>) {
    let status = answer.unwrap_err();
    (status.code(), status.message().to_owned(), status.details().to_vec())
}

#[tokio::test]
async fn hidden_and_missing_approvals_have_the_same_error() {
    let roles = ["requester", "viewer", "approver", "admin"];
    let bindings = roles.map(|role| {
        let bound = binding(role, "stranger", MINE);
        if role == "approver" {
            bound.add_key("bindings.0.actions", inline("['*']"))
        } else {
            bound
        }
    });
    let Fixture { server, admin, .. } = with(&bindings).await;
    let stranger = server.caller("stranger").await;
    for workspace in ["hidden", "mine"] {
        admin.put_workspace(workspace, "").await.unwrap();
    }
    let hidden = server.caller("backend").await.require_pending_id("hidden", "secret_write").await;

    let Caller { approvals, workspaces, .. } = stranger.clone();
    for call in ["get", "decide", "withdraw", "revoke", "report"] {
        let says = async |approval_id: String| {
            let mut approvals = approvals.clone();
            let namespace = String::new();
            let reason = "because".to_owned();
            match call {
                "get" => error_parts(
                    approvals.get_approval(GetApprovalRequest { namespace, approval_id }).await,
                ),
                "decide" => error_parts(stranger.decide(&approval_id, Decision::Approve).await),
                "withdraw" => {
                    let request = WithdrawApprovalRequest { namespace, approval_id, reason };
                    error_parts(approvals.withdraw_approval(request).await)
                }
                "revoke" => {
                    let request = RevokeApprovalRequest { namespace, approval_id, reason };
                    error_parts(approvals.revoke_approval(request).await)
                }
                _ => {
                    let result = OperationResult::Failed.into();
                    let detail = reason;
                    let request = ReportResultRequest { namespace, approval_id, result, detail };
                    error_parts(approvals.report_result(request).await)
                }
            }
        };
        let refused = says(hidden.clone()).await;
        assert_eq!(refused.0, Code::NotFound, "{call}");
        assert_eq!(refused, says(Uuid::now_v7().to_string()).await, "{call}");
    }

    // Filters and workspace calls reveal nothing either.
    for include_descendants in [false, true] {
        let list = async |workspace: &str| {
            let workspace_ids = vec![workspace.to_owned()];
            let page_size = 1;
            let request = ListApprovalsRequest {
                workspace_ids,
                include_descendants,
                page_size,
                ..Default::default()
            };
            stranger.list(request).await.unwrap()
        };
        assert_eq!(listed(&list("hidden").await), Vec::<&str>::new());
        assert_eq!(list("hidden").await, list("nowhere").await);
    }
    let require = async |workspace: &str| error_parts(stranger.ask(request(workspace, "x")).await);
    assert_eq!(require("hidden").await, require("nowhere").await);
    let below = async |parent: &str| error_parts(stranger.put_workspace("mine", parent).await);
    assert_eq!(below("hidden").await, below("nowhere").await);
    let delete = async |workspace: &str| {
        let workspace_id = workspace.to_owned();
        let request = DeleteWorkspaceRequest { workspace_id, ..Default::default() };
        error_parts(workspaces.clone().delete_workspace(request).await)
    };
    assert_eq!(delete("hidden").await, delete("nowhere").await);
}

/// Regression: a requester role in one namespace allowed calls in another, if the caller could see
/// the approval there.
#[tokio::test]
async fn a_role_in_another_namespace_withdraws_and_reports_nothing_here() {
    let everywhere = "workspaces = [\"*\"]";
    let Fixture { server, .. } = with(&[binding("requester", "stranger", everywhere)]).await;
    let stranger = server.caller("stranger").await;
    let consumed = stranger.require_pending_id("w1", "secret_write").await;
    server.caller("alice").await.approve(&consumed).await;
    assert_eq!(stranger.require("w1", "secret_write").await.outcome(), Outcome::Approved);
    let pending = stranger.require_pending_id("w1", "secret_write").await;

    let moved = [
        binding("requester", "stranger", &everywhere.add_key("namespaces", inline("['acme']"))),
        binding("viewer", "stranger", everywhere),
    ];
    server.reload(&format!("{}{}", policy_text(), moved.concat()), &tokens_text()).await;
    let seen = stranger.get(&pending).await.unwrap();
    let refused = stranger.withdraw(&pending).await;
    assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");
    let refused = stranger.report(&consumed, OperationResult::Succeeded, "").await;
    assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");
    assert_eq!(stranger.get(&seen.id).await.unwrap(), seen);
}

/// A caller who sees an approval but did not request it can neither withdraw it nor report its
/// result.
#[tokio::test]
async fn only_its_requester_withdraws_a_request() {
    let everywhere = "workspaces = [\"*\"]";
    let bindings = ["requester", "viewer"].map(|role| binding(role, "stranger", everywhere));
    let Fixture { server, backend, .. } = with(&bindings).await;
    let stranger = server.caller("stranger").await;

    let consumed = backend.require_pending_id("w1", "secret_write").await;
    server.caller("alice").await.approve(&consumed).await;
    backend.require("w1", "secret_write").await;
    let pending = backend.require("w1", "secret_write").await.approval.unwrap();

    let refused = stranger.withdraw(&pending.id).await;
    assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");
    let refused = stranger.report(&consumed, OperationResult::Failed, "").await;
    assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");

    let mut seen = stranger.get(&pending.id).await.unwrap();
    seen.reader_view = None;
    assert_eq!(seen, pending);
}

#[tokio::test]
async fn an_idempotency_key_is_for_its_principal_and_namespace() {
    let Fixture { server, backend, alice, .. } = with(&[]).await;

    let mut attempt = request("w1", "secret_write");
    attempt.idempotency_key = "attempt 1".to_owned();

    let held = backend.require_pending(attempt.clone()).await.id;
    alice.approve(&held).await;
    let through = backend.require_outcome(attempt.clone(), Outcome::Approved).await;
    assert_eq!(through.outcome(), Outcome::Approved);
    assert_eq!(id(&through), held.clone());

    let mut elsewhere = attempt.clone();
    elsewhere.namespace = "acme".to_owned();
    let other = server.caller("backend-2").await;
    for (caller, attempt) in [(&other, &attempt), (&backend, &elsewhere)] {
        let answer = caller.require_outcome(attempt.clone(), Outcome::Pending).await;
        assert_eq!(answer.outcome(), Outcome::Pending);
        assert!(!answer.replayed);
        assert_ne!(id(&answer), held);
    }
}

#[tokio::test]
async fn nobody_takes_over_a_workspace_without_a_role_for_it() {
    let roles = ["admin", "viewer"].map(|role| binding(role, "stranger", MINE));
    let Fixture { server, backend, admin, .. } = with(&roles).await;
    let stranger = server.caller("stranger").await;
    for (workspace, parent) in [("hidden", ""), ("mine", ""), ("nook", "mine"), ("corner", "mine")]
    {
        admin.put_workspace(workspace, parent).await.unwrap();
    }

    stranger.put_workspace("nook", "corner").await.expect("moved within its subtree");

    for workspace in ["hidden", "not in the tree"] {
        let approval = backend.require_pending_id(workspace, "secret_write").await;
        for (child, parent) in [(workspace, "mine"), (workspace, ""), ("mine", workspace)] {
            let refused = stranger.put_workspace(child, parent).await.unwrap_err();
            assert_eq!(refusal(&refused), denied("ROLE_MISSING"), "{child:?} below {parent:?}");
        }

        let unseen = stranger.get(&approval).await;
        assert_error(unseen, Code::NotFound, "APPROVAL_NOT_FOUND");
    }
}

/// Regression: the permission was checked before the tree was locked, so a concurrent move could be
/// undone.
#[tokio::test]
async fn permissions_are_checked_again_after_a_workspace_has_moved() {
    let Fixture { database, server, admin, .. } = with(&[binding("admin", "stranger", MINE)]).await;
    let stranger = server.caller("stranger").await;
    for (workspace, parent) in [("hidden", ""), ("mine", ""), ("nook", "mine")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }

    let mut moving = database.connect().await;
    for delete in [false, true] {
        let away = moving.transaction().await.unwrap();
        let statements = "
            SELECT namespace FROM approval_authority.log_locks WHERE namespace = 'default' FOR UPDATE;
            UPDATE approval_authority.workspaces SET parent_id = 'hidden' WHERE id = 'nook'";
        away.batch_execute(statements).await.expect("locked, and moved");

        let caller = stranger.clone();
        let waits = tokio::spawn(async move {
            if !delete {
                return caller.put_workspace("nook", "mine").await;
            }
            caller.delete_workspace("nook", false).await.map(|_| ())
        });
        database.until_a_lock_is_waited_for().await;
        away.commit().await.unwrap();

        let refused = waits.await.unwrap();
        assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");
        admin.put_workspace("nook", "mine").await.unwrap();
    }
}

/// Regression: an escalation stayed visible in the old parent after the workspace was moved.
#[tokio::test]
async fn a_former_parent_cannot_see_escalated_requests() {
    let Fixture { server, backend, admin, .. } = with(&[binding("viewer", "stranger", MINE)]).await;
    let stranger = server.caller("stranger").await;
    for (workspace, parent) in [("mine", ""), ("nook", "mine")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }
    let approval = backend.require_pending_id("nook", "secret_write").await;
    backend.require("mine", "secret_write").await;
    let both = ["nook", "nook", "mine"].map(str::to_owned);
    let shown = async || events(&stranger, "", "mine").await.into_iter().map(|(id, _)| id);
    assert_eq!(shown().await.collect::<Vec<_>>(), both, "requested, and brought before its parent");

    admin.put_workspace("nook", "").await.unwrap();
    stranger.get(&approval).await.expect_err("not to be seen any more");
    assert_eq!(shown().await.collect::<Vec<_>>(), ["mine"]);
    admin.put_workspace("nook", "mine").await.unwrap();
    assert_eq!(shown().await.collect::<Vec<_>>(), both);
}

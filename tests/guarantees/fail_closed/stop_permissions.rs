//! Who may create a stop, resume it, and read its reason.

use approval_client::proto::{ApprovalState, Decision, GetPolicyRequest, StopRequest, WatchStart};
use jiff::Timestamp;
use serde_json::json;
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, TestServer, assert_error, binding, request},
    requests::{delete_workspace, for_person, ungated},
    server::{policy_text, tokens_text},
    watch::{self, next_stop_event},
};
use tonic::Code;
use uuid::Uuid;

use super::corp::Corp;

/// The reason that [`Caller::stop`] gives.
const REASON: &str = "an agent runs wild";

#[tokio::test]
async fn stopping_needs_an_approver_of_the_workspace_and_all_its_actions() {
    let Fixture { server, admin, .. } = Fixture::new().await;
    admin.put_workspace("tree", "").await.unwrap();
    let tree_approver = server.caller("tree-approver").await;
    let secrets_approver = server.caller("secrets-approver").await;

    for (caller, workspace) in [
        (&tree_approver, ""),
        (&tree_approver, "outside"),
        (&secrets_approver, "tree"),
        (&admin, "tree"),
    ] {
        assert_error(caller.stop(workspace, "").await, Code::PermissionDenied, "NOT_AN_APPROVER");
    }
}

#[tokio::test]
async fn stopper_stops_and_reads_but_cannot_resume() {
    let everywhere = "namespaces = ['*']\nworkspaces = ['*']";
    let policy = policy_text() + &binding("stopper", "stranger", everywhere);
    let Fixture { server, backend, .. } = Fixture::with_policy(&policy).await;
    let mut stopper = server.caller("stranger").await;
    let id = backend.require_pending(delete_workspace("w1")).await.id;

    let read = stopper.approvals.get_policy(GetPolicyRequest {}).await.unwrap().into_inner();
    assert!(!format!("{read:?}").contains("[[bindings]]"), "{read:?}");
    let decided = stopper.decide(&id, Decision::Approve).await;
    assert_error(decided, Code::PermissionDenied, "NOT_AN_APPROVER");

    let stop_id = stopper.stop("", "").await.unwrap();
    stopper.until_state(&id, ApprovalState::Cancelled).await;
    assert_error(backend.ask(ungated("w1")).await, Code::FailedPrecondition, "STOPPED");
    assert_error(stopper.resume(&stop_id).await, Code::PermissionDenied, "ROLE_MISSING");

    let distrusting = policy.add_key("distrusted", inline("['tokens:stranger']"));
    server.reload(&distrusting, &tokens_text()).await;
    assert_error(stopper.stop("w2", "").await, Code::PermissionDenied, "NOT_AN_APPROVER");
}

#[tokio::test]
async fn stop_needs_a_reason() {
    let Fixture { mut alice, .. } = Fixture::new().await;

    let result = alice.approvals.stop(StopRequest::default()).await;

    assert_error(result, Code::InvalidArgument, "FIELD_INVALID");
}

#[tokio::test]
async fn whoever_could_have_made_a_stop_can_resume_it() {
    let Fixture { server, backend, alice, admin, .. } = Fixture::new().await;
    admin.put_tree(&[("tree", ""), ("branch", "tree"), ("leaf", "branch")]).await;
    let stop_id = alice.stop("branch", "sam").await.unwrap();
    // The stopped workspace can move, because its stop and its descendants move with it.
    admin.put_workspace("branch", "").await.unwrap();
    admin.put_workspace("branch", "tree").await.unwrap();

    let by_secrets_approver = server.caller("secrets-approver").await.resume(&stop_id).await;
    let by_tree_approver = server.caller("tree-approver").await.resume(&stop_id).await;

    assert_error(by_secrets_approver, Code::PermissionDenied, "ROLE_MISSING");
    by_tree_approver.unwrap();
    backend.require_not_gated(for_person("sam", ungated("leaf"))).await;
}

#[tokio::test]
async fn nobody_resumes_a_stop_of_themselves() {
    let Fixture { alice, bob, .. } = Fixture::new().await;

    let stop_id = bob.stop("", "tokens:alice").await.unwrap();

    assert_error(alice.resume(&stop_id).await, Code::PermissionDenied, "OWN_STOP");
    bob.resume(&stop_id).await.unwrap();
}

#[tokio::test]
async fn requester_cannot_resume_even_a_stop_that_has_ended() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let stop_id = alice.stop("", "").await.unwrap();
    alice.resume(&stop_id).await.unwrap();

    let result = backend.resume(&stop_id).await;

    assert_error(result, Code::PermissionDenied, "ROLE_MISSING");
}

#[tokio::test]
async fn unknown_stop_cannot_be_resumed() {
    let Fixture { admin, .. } = Fixture::new().await;

    let result = admin.resume(&Uuid::new_v4().to_string()).await;

    assert_error(result, Code::NotFound, "STOP_NOT_FOUND");
}

#[tokio::test]
async fn distrusted_principal_resumes_no_stop() {
    let Fixture { server, alice, admin, .. } = Fixture::new().await;
    let stop_id = alice.stop("", "").await.unwrap();

    let distrusting = policy_text().add_key("distrusted", inline("['tokens:admin']"));
    server.reload(&distrusting, &tokens_text()).await;
    assert_error(admin.resume(&stop_id).await, Code::PermissionDenied, "ROLE_MISSING");

    server.reload(&policy_text(), &tokens_text()).await;
    admin.resume(&stop_id).await.unwrap();
}

/// Starts a server on which deciding a `wipe` needs a recent login. Returns it with Bob, who has
/// just logged in. Alice's static token never counts as a login.
async fn server_that_needs_a_login(corp: &Corp) -> (TestServer, Caller) {
    let wipe = r#"
        [actions.wipe]
        confirm = "login"
"#;
    let server = corp.start_server_with(wipe).await;

    let now = Timestamp::now().as_second();
    let claims = json!({ "groups": ["approvers"], "email": "bob@corp.example", "auth_time": now });
    let bob = corp.caller(&server, "bob", claims).await;
    (server, bob)
}

#[tokio::test]
async fn resuming_needs_a_recent_login_if_any_action_does() {
    let corp = Corp::new().await;
    let (server, bob) = server_that_needs_a_login(&corp).await;
    let alice = server.caller("alice").await;

    // Stopping only takes permissions away, so it needs no login.
    let stop_id = alice.stop("", "").await.unwrap();

    assert_error(alice.resume(&stop_id).await, Code::PermissionDenied, "LOGIN_REQUIRED");
    bob.resume(&stop_id).await.unwrap();
}

#[tokio::test]
async fn lifting_a_denial_needs_a_recent_login_if_its_action_does() {
    let corp = Corp::new().await;
    let (server, bob) = server_that_needs_a_login(&corp).await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let wipe_id = backend.require_pending(request("w1", "wipe")).await.id;
    let deletion_id = backend.require_pending(delete_workspace("w1")).await.id;

    bob.deny(&wipe_id).await;
    alice.deny(&deletion_id).await;

    assert_error(alice.lift(&wipe_id).await, Code::PermissionDenied, "LOGIN_REQUIRED");
    bob.lift(&wipe_id).await.unwrap();
    alice.lift(&deletion_id).await.unwrap();
}

#[tokio::test]
async fn viewer_of_one_workspace_does_not_see_why_others_are_stopped() {
    let policy = policy_text() + &binding("viewer", "stranger", "workspaces = ['w1']");
    let Fixture { server, alice, viewer, .. } = Fixture::with_policy(&policy).await;
    let viewer_of_w1 = server.caller("stranger").await;

    for (workspace, requester) in [("", "kim"), ("w2", ""), ("w1", "sam"), ("", "")] {
        alice.stop(workspace, requester).await.unwrap();
    }

    assert_reads_reasons(&viewer, &[REASON; 4]).await;
    // Kim's stop appears without its reason, and the stop of w2 doesn't appear.
    assert_reads_reasons(&viewer_of_w1, &["", REASON, REASON]).await;
}

/// Asserts which reasons a viewer gets, both in the list of stops and in their events.
async fn assert_reads_reasons(viewer: &Caller, expected: &[&str]) {
    let listed: Vec<String> = viewer.stops().await.into_iter().map(|stop| stop.reason).collect();
    assert_eq!(listed, expected);

    let mut stream = viewer.watch(watch::from(WatchStart::Oldest)).await.unwrap();
    for reason in expected {
        assert_eq!(next_stop_event(&mut stream).await.note, *reason);
    }
}

#[tokio::test]
async fn cancelled_approval_and_its_events_lack_the_reason_of_the_stop() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let pending_id = backend.require_pending(delete_workspace("w1")).await.id;
    let approved_id = backend.obtain_approval(&alice, delete_workspace("w2")).await;

    alice.stop("", "tokens:backend").await.unwrap();
    alice.until_state(&pending_id, ApprovalState::Cancelled).await;
    alice.until_state(&approved_id, ApprovalState::Cancelled).await;

    // The CSV, streams, webhooks and receipts all come from these rows.
    let count_copies = "SELECT count(*) FROM (
            SELECT a::text AS row FROM approval_authority.approvals AS a
            UNION ALL SELECT e::text FROM approval_authority.events AS e WHERE e.type <> 'STOPPED'
        ) AS r WHERE r.row LIKE '%runs wild%'";
    assert_eq!(database.count(count_copies).await, 0);
    assert_eq!(alice.stops().await[0].reason, REASON);
}

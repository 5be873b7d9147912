//! Permissions that change during a call.

use std::time::Duration;

use approval_client::proto::{
    ApprovalState, Decision, Outcome, RequireApprovalResponse, WatchApprovalsRequest,
    WatchApprovalsResponse, WatchStart, watch_approvals_response::Message,
};
use approval_service::transport::limits::Limits;
use serde_json::json;
use test_support::{
    database::Database,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, assert_error, binding, id, refusal, request, request_with},
    requests::with_wait,
    server::{LIMITS, ServerBuilder, policy_text, tokens_text},
};
use tokio::task::JoinHandle;
use tonic::{Code, Status, Streaming};

async fn watch(caller: &Caller) -> Result<Streaming<WatchApprovalsResponse>, Status> {
    let mut stream = caller.watch(WatchApprovalsRequest::default()).await?;
    stream.message().await?.unwrap();
    Ok(stream)
}

/// The workspace of the next event.
async fn next(stream: &mut Streaming<WatchApprovalsResponse>) -> Result<String, Status> {
    loop {
        if let Some(Message::Event(event)) = stream.message().await?.unwrap().message
            && event.approval().is_some()
        {
            return Ok(event.workspace_id);
        }
    }
}

/// The tests' policy without the binding that names this principal.
fn without(principal: &str) -> String {
    let policy = policy_text();
    let blocks: Vec<&str> = policy.split("[[bindings]]").collect();
    let kept: Vec<&str> =
        blocks.into_iter().filter(|block| !block.contains(&format!("\"{principal}\""))).collect();
    kept.join("[[bindings]]")
}

#[tokio::test]
async fn stream_ends_as_soon_as_its_permission_is_removed() {
    let Fixture { server, backend, alice, viewer, admin, .. } = Fixture::new().await;
    let mut loses_its_role = watch(&viewer).await.unwrap();
    let mut goes_on = watch(&alice).await.unwrap();
    let mut loses_its_token = watch(&admin).await.unwrap();

    let without_the_admins =
        tokens_text().must_replace("subject = \"admin\"", "subject = \"nobody\"");
    server.reload(&without("tokens:viewer"), &without_the_admins).await;
    let ended = next(&mut loses_its_role).await;
    let ended = assert_error(ended, Code::PermissionDenied, "ROLE_MISSING");
    assert!(ended.message().contains("you are tokens:viewer"), "{ended:?}");
    let ended = next(&mut loses_its_token).await;
    assert_error(ended, Code::Unauthenticated, "UNAUTHENTICATED");
    backend.require("w1", "delete_workspace").await;
    assert_eq!(next(&mut goes_on).await.unwrap(), "w1");
}

#[tokio::test]
async fn stream_is_filtered_by_the_subscribers_current_permissions() {
    let Fixture { server, backend, viewer, .. } = Fixture::new().await;
    let mut stream = watch(&viewer).await.unwrap();
    backend.require("before", "delete_workspace").await;
    assert_eq!(next(&mut stream).await.unwrap(), "before");
    let only_one = r#"
        [[bindings]]
        role = "viewer"
        principals = ["tokens:viewer"]
        workspaces = ["mine"]
"#;
    server.reload(&(without("tokens:viewer") + only_one), &tokens_text()).await;
    backend.require("hidden", "delete_workspace").await;
    backend.require("mine", "delete_workspace").await;
    assert_eq!(next(&mut stream).await.unwrap(), "mine");
}

#[tokio::test]
async fn reload_that_changes_the_scope_during_the_pending_approvals_ends_the_stream() {
    let Fixture { server, backend, .. } = Fixture::new().await;
    // More than the buffers between the server and the subscriber hold.
    for number in 0..48 {
        let context = json!({"text": "x".repeat(60_000)});
        backend
            .ask(request_with(&format!("w{number}"), "delete_workspace", context))
            .await
            .unwrap();
    }

    let viewer = Caller::with_min_windows(server.address, "viewer").await;
    let mut stream = viewer.watch(test_support::watch::from(WatchStart::Pending)).await.unwrap();

    let narrower = without("tokens:viewer") + &binding("viewer", "viewer", "workspaces = ['w1']");
    server.reload(&narrower, &tokens_text()).await;

    let ended = next(&mut stream).await.expect_err("the list is outdated");
    assert_eq!(refusal(&ended), (Code::Unavailable, "POLICY_RELOADED".to_owned()));
}

#[tokio::test]
async fn a_distrusted_principal_neither_decides_nor_revokes() {
    let Fixture { server, backend, alice, bob, .. } = Fixture::new().await;
    let held = backend.require_pending_id("w1", "delete_workspace").await;
    let distrusted = policy_text().add_key("distrusted", inline("['tokens:alice']"));
    server.reload(&distrusted, &tokens_text()).await;
    let refused = alice.decide(&held, Decision::Approve).await;
    assert_error(refused, Code::PermissionDenied, "NOT_AN_APPROVER");
    bob.approve(&held).await;
    let refused = alice.revoke(&held, "it was not me").await;
    assert_error(refused, Code::PermissionDenied, "NOT_AN_APPROVER");
}

/// An authenticated call about "w1" that is waiting, and its approval.
async fn waiting(
    backend: &Caller,
) -> (String, JoinHandle<Result<RequireApprovalResponse, Status>>) {
    let held = backend.require_pending_id("w1", "delete_workspace").await;
    let call = with_wait(60, request("w1", "delete_workspace"));
    let waiting = backend.clone();
    let call = tokio::spawn(async move { waiting.ask(call).await });
    tokio::task::yield_now().await;
    // A later call on the same connection has returned, so this one has been authenticated.
    backend.require("w2", "delete_workspace").await;
    (held, call)
}

/// An approval that was given while the caller waited stays unconsumed.
#[tokio::test]
async fn waiting_call_that_loses_its_permission_is_not_allowed() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let (held, call) = waiting(&backend).await;
    server.reload(&without("tokens:backend"), &tokens_text()).await;
    alice.approve(&held).await;
    let ended = tokio::time::timeout(Duration::from_secs(30), call).await.unwrap();
    let refused = ended.unwrap();
    assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");
    assert_eq!(alice.state(&held).await, ApprovalState::Approved);
    server.reload(&policy_text(), &tokens_text()).await;
    let through = server.caller("backend").await.require("w1", "delete_workspace").await;
    assert_eq!(through.outcome(), Outcome::Approved);
    assert_eq!(id(&through), held);
}

#[tokio::test]
async fn streams_are_counted_for_each_principal_and_for_all() {
    let database = Database::new().await;
    let limits = Limits { streams: 4, streams_per_principal: 2, ..LIMITS };
    let server = ServerBuilder::new(&database.url).limits(limits).start().await;
    let alice = server.caller("alice").await;
    let bob = server.caller("bob").await;

    let first = watch(&alice).await.unwrap();
    let _second = watch(&alice).await.unwrap();
    let too_many = (Code::ResourceExhausted, "TOO_MANY_CALLS".to_owned());
    let too_many_in_all = (Code::Unavailable, "OVERLOADED".to_owned());

    assert_eq!(refusal(&watch(&alice).await.unwrap_err()), too_many);

    let _third = watch(&bob).await.unwrap();
    assert_eq!(refusal(&watch(&bob).await.expect_err("the last is for others")), too_many_in_all);

    drop(first);
    let until = std::time::Instant::now() + Duration::from_secs(30);
    while let Err(refused) = watch(&alice).await {
        assert_eq!(refusal(&refused), too_many);
        assert!(std::time::Instant::now() < until, "a place that is given up is free");
    }
}

/// A waiting call that has to request again does so under the new policy.
#[tokio::test]
async fn waiting_call_is_reevaluated_under_the_new_policy() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let lagging = ServerBuilder::new(&database.url).start().await;
    let (held, call) = waiting(&backend).await;
    let (_, other) = waiting(&backend).await;

    let stricter = policy_text().set("defaults.approvals_required", 2);
    server.reload(&stricter, &tokens_text()).await;

    // A server that has not reloaded yet accepts the verdict, but no waiting call uses it.
    lagging.caller("alice").await.approve(&held).await;
    let until = std::time::Instant::now() + Duration::from_secs(30);
    let anew = loop {
        let pending = approval_client::proto::ListApprovalsRequest {
            workspace_ids: vec!["w1".to_owned()],
            states: vec![ApprovalState::Pending.into()],
            ..Default::default()
        };
        let listed = alice.list(pending).await.unwrap().approvals;
        if let Some(anew) = listed.into_iter().next() {
            break anew;
        }
        assert!(std::time::Instant::now() < until, "it asks anew");
    };

    assert_ne!(anew.id, held);
    assert_eq!(anew.approvals_required, 2);
    assert_eq!(alice.state(&held).await, ApprovalState::Cancelled);

    call.abort();
    other.abort();
}

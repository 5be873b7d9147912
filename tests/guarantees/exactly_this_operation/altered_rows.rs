//! The rules don't trust what the store has read. The schema's owner alters rows here, to imitate a
//! wrong statement or a mistake in decoding.

use std::fmt::Debug;

use approval_client::proto::{ApprovalState, Decision, Eligibility, RequireApprovalRequest};
use serde_json::json;
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::{assert_error, request_with},
    requests::{for_person, with_key},
    server::Process,
};
use tonic::{Code, Status};

use crate::support::COUNT_EVENTS;

const CHANGE_CONTEXTS_TO_SANDBOX: &str =
    r#"UPDATE approval_authority.approvals SET context = '{"environment":"sandbox"}'"#;

fn delete(environment: &str) -> RequireApprovalRequest {
    request_with("w1", "delete_workspace", json!({ "environment": environment }))
}

/// Runs statements with the schema's guard triggers disabled.
async fn alter(database: &Database, statements: &str) {
    database.execute(&format!("SET session_replication_role = replica; {statements}")).await;
}

/// Asserts that a call failed with `INTERNAL`, and that only the server's log names the approval.
async fn assert_internal<T: Debug>(server: &mut Process, result: Result<T, Status>, id: &str) {
    let error = assert_error(result, Code::Internal, "INTERNAL");
    assert!(!error.message().contains(id), "{error}");

    let log_line = server.logs("internal error").await.pop().unwrap();
    assert!(log_line.contains(id), "{log_line}");
}

#[tokio::test]
async fn approval_for_another_context_is_not_consumed_even_if_the_lookup_returns_it() {
    assert_sandbox_approval_does_not_allow(delete("production")).await;
}

#[tokio::test]
async fn approval_for_another_person_is_not_consumed_even_if_the_lookup_returns_it() {
    assert_sandbox_approval_does_not_allow(for_person("sam", delete("sandbox"))).await;
}

async fn assert_sandbox_approval_does_not_allow(unapproved_call: RequireApprovalRequest) {
    let Fixture { database, mut server, backend, alice, .. } = Fixture::spawn().await;
    let approved_id = backend.obtain_approval(&alice, delete("sandbox")).await;
    let pending_id = backend.require_pending(unapproved_call.clone()).await.id;
    let point_lookup_at_approval = format!(
        "DELETE FROM approval_authority.open_approvals WHERE approval_id = '{approved_id}';
        UPDATE approval_authority.open_approvals SET approval_id = '{approved_id}'
        WHERE approval_id = '{pending_id}'"
    );
    alter(&database, &point_lookup_at_approval).await;

    // An unrelated call at the same time is not affected.
    let (result, _unrelated) =
        tokio::join!(backend.ask(unapproved_call), backend.require_pending(delete("test")));

    assert_internal(&mut server, result, &approved_id).await;
    assert_eq!(backend.state(&approved_id).await, ApprovalState::Approved);
    assert_eq!(database.count(COUNT_EVENTS).await, 4, "three requests and one verdict");
}

#[tokio::test]
async fn request_whose_context_was_altered_can_only_be_denied() {
    let Fixture { database, mut server, backend, alice, .. } = Fixture::spawn().await;
    let id = backend.require_pending(delete("production")).await.id;

    alter(&database, CHANGE_CONTEXTS_TO_SANDBOX).await;

    // The request is still shown as pending, but it can be neither approved nor joined.
    let view = alice.get(&id).await.unwrap().reader_view.unwrap();
    assert_ne!(view.approve(), Eligibility::NotPending);
    assert_internal(&mut server, alice.decide(&id, Decision::Approve).await, &id).await;
    assert_internal(&mut server, backend.ask(delete("production")).await, &id).await;
    assert_eq!(database.count(COUNT_EVENTS).await, 1);

    // A denial applies to the original operation.
    assert_eq!(alice.deny(&id).await.state(), ApprovalState::Denied);
    backend.require_denied(delete("production")).await;
}

#[tokio::test]
async fn key_is_not_replayed_for_an_approval_whose_context_was_altered() {
    let Fixture { database, mut server, backend, alice, .. } = Fixture::spawn().await;
    let call = with_key("execution-1", delete("production"));
    let id = backend.obtain_approval(&alice, call.clone()).await;
    backend.require_approved(call.clone()).await;

    alter(&database, CHANGE_CONTEXTS_TO_SANDBOX).await;

    assert_internal(&mut server, backend.ask(call).await, &id).await;
}

//! The rules don't trust what the store has read. The owner alters rows here, as a wrong statement
//! or a mistake in decoding would.

use approval_client::proto::{
    ApprovalState, Decision, Eligibility, Outcome, RequireApprovalRequest,
};
use serde_json::json;
use tonic::{Code, Status};

use crate::{
    database::Database,
    fixture::Fixture,
    harness::{id, refusal, request_with},
    requests::{for_person, with_key},
    server::Process,
};

const EVENTS: &str = "SELECT count(*) FROM approval_authority.events";

const TO_SANDBOX: &str =
    r#"UPDATE approval_authority.approvals SET context = '{"environment":"sandbox"}'"#;

fn delete(environment: &str) -> RequireApprovalRequest {
    request_with("w1", "delete_workspace", json!({ "environment": environment }))
}

async fn alter(database: &Database, statement: &str) {
    let owner = database.connect().await;
    owner.batch_execute("SET session_replication_role = replica").await.unwrap();
    owner.batch_execute(statement).await.unwrap();
}

/// Checks that only the log names the approval.
async fn assert_internal(server: &mut Process, status: &Status, id: &str) {
    assert_eq!(refusal(status), (Code::Internal, "INTERNAL".to_owned()));
    assert!(!status.message().contains(id), "{status}");
    assert!(server.logs("internal error").await.last().unwrap().contains(id));
}

#[tokio::test]
async fn approval_for_another_context_or_person_is_not_consumed() {
    let for_sam = for_person("sam", delete("sandbox"));
    for unapproved in [delete("production"), for_sam] {
        let Fixture { database, mut server, backend, .. } = Fixture::spawn().await;
        let approved = id(&backend.ask(delete("sandbox")).await.unwrap());
        server.caller("alice").await.approve(&approved).await;
        let pending = id(&backend.ask(unapproved.clone()).await.unwrap());
        let point_at_approved = format!(
            "DELETE FROM approval_authority.open_approvals WHERE approval_id = '{approved}';
            UPDATE approval_authority.open_approvals SET approval_id = '{approved}'
            WHERE approval_id = '{pending}'"
        );
        alter(&database, &point_at_approved).await;

        let (refused, beside) = tokio::join!(backend.ask(unapproved), backend.ask(delete("test")));
        assert_internal(&mut server, &refused.unwrap_err(), &approved).await;
        assert_eq!(beside.unwrap().outcome(), Outcome::Pending);
        assert_eq!(backend.state(&approved).await, ApprovalState::Approved);
        assert_eq!(database.count(EVENTS).await, 4);
    }
}

#[tokio::test]
async fn request_whose_context_was_altered_can_only_be_denied() {
    let Fixture { database, mut server, backend, alice, .. } = Fixture::spawn().await;
    let held = id(&backend.ask(delete("production")).await.unwrap());
    alter(&database, TO_SANDBOX).await;

    let view = alice.get(&held).await.unwrap().reader_view.unwrap();
    assert_ne!(view.approve(), Eligibility::NotPending);
    let approved = alice.decide(&held, Decision::Approve).await;
    assert_internal(&mut server, &approved.unwrap_err(), &held).await;
    let joined = backend.ask(delete("production")).await;
    assert_internal(&mut server, &joined.unwrap_err(), &held).await;
    assert_eq!(database.count(EVENTS).await, 1);

    assert_eq!(alice.deny(&held).await.state(), ApprovalState::Denied);
    assert_eq!(backend.ask(delete("production")).await.unwrap().outcome(), Outcome::Denied);
}

#[tokio::test]
async fn key_is_not_replayed_for_an_approval_with_another_context() {
    let Fixture { database, mut server, backend, .. } = Fixture::spawn().await;
    let attempt = with_key("attempt-1", delete("production"));
    let held = id(&backend.ask(attempt.clone()).await.unwrap());
    server.caller("alice").await.approve(&held).await;
    assert_eq!(backend.ask(attempt.clone()).await.unwrap().outcome(), Outcome::Approved);
    alter(&database, TO_SANDBOX).await;
    assert_internal(&mut server, &backend.ask(attempt).await.unwrap_err(), &held).await;
}

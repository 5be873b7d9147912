//! WithdrawApproval, RevokeApproval and ReportResult: the callers and states that they accept.

use approval_client::proto::{
    self, ApprovalState, EventType, Outcome, WatchApprovalsRequest, WatchStart,
};
use test_support::{
    fixture::Fixture,
    harness::{assert_error, id, refusal},
    watch::events,
};
use tonic::Code;
use tonic_types::StatusExt;

fn precondition(reason: &str) -> (Code, String) {
    (Code::FailedPrecondition, reason.to_owned())
}

#[tokio::test]
async fn only_its_requester_withdraws_a_request_and_only_once() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let held = backend.require_pending_id("w1", "secret_write").await;
    let other = server.caller("backend-2").await.withdraw(&held).await;
    assert_error(other, Code::NotFound, "APPROVAL_NOT_FOUND");
    let approver = alice.withdraw(&held).await;
    assert_error(approver, Code::PermissionDenied, "ROLE_MISSING");

    let withdrawn = backend.withdraw(&held).await.unwrap();
    assert_eq!(withdrawn.state(), ApprovalState::Withdrawn);
    assert_eq!(backend.withdraw(&held).await.unwrap(), withdrawn);
    server.caller("backend-2").await.withdraw(&held).await.unwrap_err();
    let revoked = alice.revoke(&held, "too late").await.expect_err("closed in another way");
    assert_eq!(refusal(&revoked), precondition("NOT_APPROVED"));
    assert_eq!(revoked.get_error_details().error_info().unwrap().metadata["state"], "WITHDRAWN");
    assert_ne!(backend.require_pending_id("w1", "secret_write").await, held, "asked anew");
}

#[tokio::test]
async fn requester_gives_back_an_approval_until_it_is_consumed() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let unused = backend.require_pending_id("w1", "secret_write").await;
    alice.approve(&unused).await;
    server.caller("backend-2").await.withdraw(&unused).await.unwrap_err();
    let withdrawn = backend.withdraw(&unused).await.unwrap();
    assert_eq!(withdrawn.state(), ApprovalState::Withdrawn);
    assert_eq!(withdrawn.closed_by, "tokens:backend");
    assert_eq!(withdrawn.verdicts.len(), 1);
    let mut stored = alice.get(&unused).await.unwrap();
    stored.reader_view = None;
    assert_eq!(stored, withdrawn);

    let again = backend.require("w1", "secret_write").await;
    assert_eq!(again.outcome(), Outcome::Pending);
    alice.approve(&id(&again)).await;
    assert_eq!(backend.require("w1", "secret_write").await.outcome(), Outcome::Approved);
    let used = backend.withdraw(&id(&again)).await;
    assert_error(used, Code::FailedPrecondition, "NOT_PENDING");
}

#[tokio::test]
async fn an_approval_can_be_revoked_until_it_is_consumed() {
    let Fixture { backend, alice, bob, .. } = Fixture::new().await;
    let held = backend.require_pending_id("w1", "secret_write").await;
    alice.approve(&held).await;
    let silent = alice.revoke(&held, " ").await;
    assert_error(silent, Code::InvalidArgument, "FIELD_INVALID");
    let requester = backend.revoke(&held, "mine").await;
    assert_error(requester, Code::PermissionDenied, "NOT_AN_APPROVER");
    let revoked = bob.revoke(&held, "second thoughts").await.unwrap();
    assert_eq!(revoked.state(), ApprovalState::Revoked);
    for approver in [&bob, &alice] {
        assert_eq!(approver.revoke(&held, "again").await.unwrap(), revoked);
    }
    backend.revoke(&held, "mine").await.expect_err("still no approver");
    assert_eq!(backend.require("w1", "secret_write").await.outcome(), Outcome::Pending);
}

#[tokio::test]
async fn the_consumer_reports_one_result() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let held = backend.require_pending_id("w1", "secret_write").await;
    let early = backend.report(&held, proto::OperationResult::Failed, "the details").await;
    assert_error(early, Code::FailedPrecondition, "NOT_CONSUMED");
    alice.approve(&held).await;
    backend.require("w1", "secret_write").await;
    let unspecified =
        backend.report(&held, proto::OperationResult::Unspecified, "the details").await;
    assert_error(unspecified, Code::InvalidArgument, "FIELD_INVALID");
    for _ in 0..2 {
        let reported =
            backend.report(&held, proto::OperationResult::Failed, "the details").await.unwrap();
        assert_eq!(reported.result(), proto::OperationResult::Failed);
        assert_eq!(reported.version, 4);
    }
    let other = backend.report(&held, proto::OperationResult::Succeeded, "the details").await;
    let other = assert_error(other, Code::FailedPrecondition, "RESULT_RECORDED");
    assert_eq!(other.get_error_details().error_info().unwrap().metadata["result"], "FAILED");

    let watch = WatchApprovalsRequest { start: WatchStart::Oldest.into(), ..Default::default() };
    let recorded: Vec<EventType> =
        events(&alice, watch, 4).await.iter().map(|event| event.r#type()).collect();
    assert_eq!(
        recorded,
        [EventType::Requested, EventType::Approved, EventType::Consumed, EventType::ResultReported]
    );
}

#[tokio::test]
async fn an_approver_settles_an_unknown_result_once() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let held = backend.require_pending_id("w1", "secret_write").await;
    alice.approve(&held).await;
    backend.require("w1", "secret_write").await;

    let first = alice.report(&held, proto::OperationResult::Failed, "the details").await;
    assert_error(first, Code::PermissionDenied, "NOT_THE_REQUESTER");

    backend.report(&held, proto::OperationResult::Unknown, "the details").await.unwrap();
    let settled = alice.report(&held, proto::OperationResult::Failed, "the details").await.unwrap();
    assert_eq!(settled.state(), ApprovalState::Consumed);
    assert_eq!(settled.result(), proto::OperationResult::Failed);

    let again = backend.report(&held, proto::OperationResult::Succeeded, "the details").await;
    assert_error(again, Code::FailedPrecondition, "RESULT_RECORDED");

    let recorded = "SELECT count(*) FROM approval_authority.events
        WHERE type = 'RESULT_REPORTED' AND actor = 'tokens:alice' AND result = 'FAILED'";
    assert_eq!(database.count(recorded).await, 1);
}

#[tokio::test]
async fn an_idempotency_key_repeats_the_response_until_the_result_is_reported() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let held = backend.require_pending_id("w1", "secret_write").await;
    alice.approve(&held).await;

    let attempt = |workspace: &str| {
        let mut ask = test_support::harness::request(workspace, "secret_write");
        ask.idempotency_key = "attempt-1".to_owned();
        ask
    };

    let first = backend.require_outcome(attempt("w1"), Outcome::Approved).await;
    assert_eq!(first.outcome(), Outcome::Approved);
    assert!(!first.replayed);

    let again = backend.ask(attempt("w1")).await.expect("the same answer");
    assert_eq!(again.outcome(), Outcome::Approved);
    assert!(again.replayed);
    assert_eq!(id(&again), held);

    let reused = backend.ask(attempt("w2")).await;
    assert_error(reused, Code::Aborted, "IDEMPOTENCY_KEY_REUSED");

    let somebody_else =
        server.caller("backend-2").await.require_outcome(attempt("w1"), Outcome::Pending).await;
    assert_eq!(somebody_else.outcome(), Outcome::Pending, "keys are each principal's own");

    backend.report(&held, proto::OperationResult::Succeeded, "the details").await.unwrap();
    let spent = backend.ask(attempt("w1")).await;
    assert_error(spent, Code::Aborted, "IDEMPOTENCY_KEY_SPENT");
}

//! WithdrawApproval, RevokeApproval and ReportResult: the callers and states that they accept.

use approval_client::proto::{
    self, ApprovalState, EventType, Outcome, WatchApprovalsRequest, WatchStart,
};
use tonic::Code;
use tonic_types::StatusExt;

use crate::{
    fixture::Fixture,
    harness::{id, refusal},
    watch::events,
};

fn precondition(reason: &str) -> (Code, String) {
    (Code::FailedPrecondition, reason.to_owned())
}

#[tokio::test]
async fn only_its_requester_withdraws_a_request_and_only_once() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let held = id(&backend.require("w1", "secret_write").await);
    let other = server.caller("backend-2").await.withdraw(&held).await.expect_err("another");
    assert_eq!(refusal(&other), (Code::NotFound, "APPROVAL_NOT_FOUND".to_owned()));
    let approver = alice.withdraw(&held).await.expect_err("no requester");
    assert_eq!(refusal(&approver), (Code::PermissionDenied, "ROLE_MISSING".to_owned()));

    let withdrawn = backend.withdraw(&held).await.expect("its own");
    assert_eq!(withdrawn.state(), ApprovalState::Withdrawn);
    assert_eq!(backend.withdraw(&held).await.expect("repeated"), withdrawn);
    server.caller("backend-2").await.withdraw(&held).await.expect_err("still another's");
    let revoked = alice.revoke(&held, "too late").await.expect_err("closed in another way");
    assert_eq!(refusal(&revoked), precondition("NOT_APPROVED"));
    assert_eq!(revoked.get_error_details().error_info().unwrap().metadata["state"], "WITHDRAWN");
    assert_ne!(id(&backend.require("w1", "secret_write").await), held, "asked anew");
}

#[tokio::test]
async fn requester_gives_back_an_approval_until_it_is_consumed() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let unused = id(&backend.require("w1", "secret_write").await);
    alice.approve(&unused).await;
    server.caller("backend-2").await.withdraw(&unused).await.expect_err("another's");
    let withdrawn = backend.withdraw(&unused).await.expect("its own");
    assert_eq!(withdrawn.state(), ApprovalState::Withdrawn);
    assert_eq!((&*withdrawn.closed_by, withdrawn.verdicts.len()), ("tokens:backend", 1));
    let mut stored = alice.get(&unused).await.unwrap();
    stored.reader_view = None;
    assert_eq!(stored, withdrawn);

    let again = backend.require("w1", "secret_write").await;
    assert_eq!(again.outcome(), Outcome::Pending);
    alice.approve(&id(&again)).await;
    assert_eq!(backend.require("w1", "secret_write").await.outcome(), Outcome::Approved);
    let used = backend.withdraw(&id(&again)).await.expect_err("consumed");
    assert_eq!(refusal(&used), precondition("NOT_PENDING"));
}

#[tokio::test]
async fn an_approval_can_be_revoked_until_it_is_consumed() {
    let Fixture { backend, alice, bob, .. } = Fixture::new().await;
    let held = id(&backend.require("w1", "secret_write").await);
    alice.approve(&held).await;
    let silent = alice.revoke(&held, " ").await.expect_err("no reason");
    assert_eq!(refusal(&silent), (Code::InvalidArgument, "FIELD_INVALID".to_owned()));
    let requester = backend.revoke(&held, "mine").await.expect_err("no approver");
    assert_eq!(refusal(&requester), (Code::PermissionDenied, "NOT_AN_APPROVER".to_owned()));
    let revoked = bob.revoke(&held, "second thoughts").await.expect("revoked");
    assert_eq!(revoked.state(), ApprovalState::Revoked);
    for approver in [&bob, &alice] {
        assert_eq!(approver.revoke(&held, "again").await.expect("repeated"), revoked);
    }
    backend.revoke(&held, "mine").await.expect_err("still no approver");
    assert_eq!(backend.require("w1", "secret_write").await.outcome(), Outcome::Pending);
}

#[tokio::test]
async fn the_consumer_reports_one_result() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let held = id(&backend.require("w1", "secret_write").await);
    let early = backend
        .report(&held, proto::OperationResult::Failed, "the details")
        .await
        .expect_err("not yet");
    assert_eq!(refusal(&early), precondition("NOT_CONSUMED"));
    alice.approve(&held).await;
    backend.require("w1", "secret_write").await;
    let unspecified = backend
        .report(&held, proto::OperationResult::Unspecified, "the details")
        .await
        .expect_err("nothing");
    assert_eq!(refusal(&unspecified), (Code::InvalidArgument, "FIELD_INVALID".to_owned()));
    for _ in 0..2 {
        let reported = backend
            .report(&held, proto::OperationResult::Failed, "the details")
            .await
            .expect("reported");
        assert_eq!((reported.result(), reported.version), (proto::OperationResult::Failed, 4));
    }
    let other = backend
        .report(&held, proto::OperationResult::Succeeded, "the details")
        .await
        .expect_err("recorded");
    assert_eq!(refusal(&other), precondition("RESULT_RECORDED"));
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
    let held = id(&backend.require("w1", "secret_write").await);
    alice.approve(&held).await;
    backend.require("w1", "secret_write").await;
    let first = alice
        .report(&held, proto::OperationResult::Failed, "the details")
        .await
        .expect_err("not hers");
    assert_eq!(refusal(&first), (Code::PermissionDenied, "NOT_THE_REQUESTER".to_owned()));
    backend.report(&held, proto::OperationResult::Unknown, "the details").await.expect("reported");
    let settled =
        alice.report(&held, proto::OperationResult::Failed, "the details").await.expect("settled");
    assert_eq!(
        (settled.state(), settled.result()),
        (ApprovalState::Consumed, proto::OperationResult::Failed)
    );
    let again = backend
        .report(&held, proto::OperationResult::Succeeded, "the details")
        .await
        .expect_err("settled");
    assert_eq!(refusal(&again), precondition("RESULT_RECORDED"));
    let recorded = "SELECT count(*) FROM approval_authority.events
        WHERE type = 'RESULT_REPORTED' AND actor = 'tokens:alice' AND result = 'FAILED'";
    assert_eq!(database.count(recorded).await, 1);
}

#[tokio::test]
async fn an_idempotency_key_repeats_the_response_until_the_result_is_reported() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let held = id(&backend.require("w1", "secret_write").await);
    alice.approve(&held).await;
    let attempt = |workspace: &str| {
        let mut ask = crate::harness::request(workspace, "secret_write");
        ask.idempotency_key = "attempt-1".to_owned();
        ask
    };
    let first = backend.ask(attempt("w1")).await.expect("let through");
    assert_eq!((first.outcome(), first.replayed), (Outcome::Approved, false));
    let again = backend.ask(attempt("w1")).await.expect("the same answer");
    assert_eq!((again.outcome(), again.replayed), (Outcome::Approved, true));
    assert_eq!(id(&again), held);
    let reused = backend.ask(attempt("w2")).await.expect_err("another operation");
    assert_eq!(refusal(&reused), (Code::Aborted, "IDEMPOTENCY_KEY_REUSED".to_owned()));
    let somebody_else = server.caller("backend-2").await.ask(attempt("w1")).await.expect("held");
    assert_eq!(somebody_else.outcome(), Outcome::Pending, "keys are each principal's own");
    backend
        .report(&held, proto::OperationResult::Succeeded, "the details")
        .await
        .expect("reported");
    let spent = backend.ask(attempt("w1")).await.expect_err("over");
    assert_eq!(refusal(&spent), (Code::Aborted, "IDEMPOTENCY_KEY_SPENT".to_owned()));
}

//! A revocation prevents the operation, whether it commits before or after the last verdict.

use approval_client::proto::ApprovalState;
use approval_core::{
    approval::{Decision, State, gate::GateOutcome},
    error::Error,
};
use approval_engine::{auth::commit_permissions::CommitPermissions, executor::Executor};
use test_support::{
    documents::recipe,
    fixture::Fixture,
    harness::{assert_error, request},
    poll::until_some,
    requests::{naming, with_wait},
    samples::budgets::{refund, use_190},
    server::policy_text,
    service::{Service, call, principal, revocation, verdict},
};
use tonic::Code;

/// The verdict and the revocation are queued together. The use arrives while the first of them
/// waits for the database.
#[tokio::test]
async fn revocation_behind_a_redundant_verdict_beats_a_later_use() {
    let service = Service::new().await;
    let held = service.pending().await;
    service.decide(held, Decision::Approve).await.unwrap();
    let lock = service.database.connect().await;
    lock.batch_execute("BEGIN; LOCK approval_authority.approvals IN EXCLUSIVE MODE").await.unwrap();

    let later_use = async {
        service.database.until_a_lock_is_waited_for().await;
        tokio::join!(biased; service.require(call()), lock.batch_execute("COMMIT")).0
    };
    let (_, revoked, used) = tokio::join!(
        biased;
        service.command(held, verdict(principal("bob"), Decision::Approve)),
        service.command(held, revocation("alice")),
        later_use,
    );

    assert_eq!(revoked.unwrap().state(), State::Revoked);
    assert!(matches!(used, Ok(GateOutcome::Pending { .. })), "{used:?}");
}

#[tokio::test]
async fn revocation_that_overtakes_a_verdict_on_another_server_still_closes_the_request() {
    let service = Service::new().await;
    let held = service.pending().await;
    service.command(held, revocation("alice")).await.unwrap();

    let other_server = Executor::new(service.database.store());
    let delayed = verdict(principal("alice"), Decision::Approve);
    let namespace = call().namespace;
    let answer = other_server.command(&namespace, held, delayed, CommitPermissions::unchecked());
    assert_eq!(answer.await.err(), Some(Error::NotPending(State::Revoked)));
    assert_ne!(service.pending().await, held);
}

#[tokio::test]
async fn revocation_ends_a_waiting_call_without_a_new_request() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let call = with_wait(60, request("w1", "delete_workspace"));

    let revoke = async {
        let held = until_some("the call is held", async || alice.listed().await.pop()).await;
        alice.revoke(&held.id, "a mistake").await.unwrap()
    };
    let (answer, revoked) = tokio::join!(backend.ask(call.clone()), revoke);

    assert_error(answer, Code::FailedPrecondition, "NOT_APPROVED");
    let result = backend.ask(naming(&revoked.id, call)).await;
    assert_error(result, Code::FailedPrecondition, "NOT_APPROVED");
    assert_eq!(alice.newest().await.state(), ApprovalState::Revoked);
}

#[tokio::test]
async fn no_budget_allows_an_operation_whose_pending_request_was_revoked() {
    let Fixture { server, backend, alice, .. } =
        Fixture::with_policy(&(policy_text() + &recipe("Budgets"))).await;
    use_190(&backend).await;
    let held = backend.require_pending(refund("w1", 15.0)).await.id;

    alice.revoke(&held, "a mistake").await.unwrap();

    let with_room = server.caller("backend-2").await;
    with_room.require_not_gated(refund("w1", 14.0)).await;
    with_room.require_pending(refund("w1", 15.0)).await;
}

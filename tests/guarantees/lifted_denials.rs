//! Lifting a denial never lets one person overrule another for their own request.

use approval_api::names::Namespace;
use approval_client::proto::{ApprovalState, Decision, Eligibility, RequireApprovalRequest};
use approval_store::erase::NotErased;
use test_support::{
    fixture::Fixture,
    harness::{Caller, assert_error, request},
    requests::for_person,
    server::policy_text,
};
use tonic::Code;

/// The cooldown outlasts the day for which the table `denials` keeps a lifted denial.
const WIPE: &str = r#"
[actions.wipe]
self_approval = true
deny_cooldown = '3d'
pending_ttl = '9d'
"#;

fn wipe_for(person: &str) -> RequireApprovalRequest {
    for_person(person, request("w1", "wipe"))
}

/// Returns the id of a person's pending request.
async fn ask_for(backend: &Caller, person: &str) -> String {
    backend.require_pending(wipe_for(person)).await.id
}

#[tokio::test]
async fn lifter_cannot_self_approve_until_the_cooldown_would_have_ended() {
    let Fixture { database, server, backend, alice, bob, .. } =
        Fixture::with_policy(&(policy_text() + WIPE)).await;
    let carol = server.caller("carol").await;
    let sams = ask_for(&backend, "sam").await;
    let duplicate = ask_for(&backend, "carol").await;
    alice.deny(&sams).await;
    alice.deny(&duplicate).await;
    carol.lift(&sams).await.unwrap();
    let result = alice.decide(&duplicate, Decision::Deny).await;
    assert_error(result, Code::FailedPrecondition, "NOT_PENDING");

    // Neither a run nor a newer denial of her own hides that Carol lifted Alice's denial.
    carol.approve(&ask_for(&backend, "sam").await).await;
    backend.require_approved(wipe_for("sam")).await;
    database.set_clock_offset("2 days").await;
    let own = ask_for(&backend, "carol").await;
    carol.deny(&own).await;
    carol.lift(&own).await.unwrap();

    // Nor does an erasure.
    let owner = database.owners_store();
    let namespace = Namespace::default_namespace();
    let erased = owner.erase(&namespace, sams.parse().unwrap()).await.unwrap();
    assert_eq!(erased, Err(NotErased::RecentlyLifted));
    assert_eq!(owner.erase(&namespace, own.parse().unwrap()).await.unwrap(), Ok(()));

    let own = ask_for(&backend, "carol").await;
    let view = carol.get(&own).await.unwrap().reader_view.unwrap();
    assert_eq!(view.approve(), Eligibility::LiftedByCaller);
    let result = carol.decide(&own, Decision::Approve).await;
    let barred = assert_error(result, Code::PermissionDenied, "SELF_APPROVAL");
    assert!(barred.message().contains("you lifted"), "{barred:?}");
    bob.approve(&ask_for(&backend, "bob").await).await;

    database.set_clock_offset("4 days").await;
    assert_eq!(carol.approve(&own).await.state(), ApprovalState::Approved);
    assert_eq!(owner.erase(&namespace, sams.parse().unwrap()).await.unwrap(), Ok(()));
}

#[tokio::test]
async fn lone_approver_lifts_their_own_denial_and_approves() {
    let Fixture { backend, alice, .. } = Fixture::with_policy(&(policy_text() + WIPE)).await;
    let denied = ask_for(&backend, "alice").await;
    alice.deny(&denied).await;

    alice.lift(&denied).await.unwrap();
    let approved = alice.approve(&ask_for(&backend, "alice").await).await;

    assert_eq!(approved.state(), ApprovalState::Approved);
}

#[tokio::test]
async fn denial_can_be_lifted_again_after_the_clock_steps_back() {
    let Fixture { database, server, backend, alice, bob, .. } =
        Fixture::with_policy(&(policy_text() + WIPE)).await;
    let carol = server.caller("carol").await;
    let denied = ask_for(&backend, "sam").await;
    alice.deny(&denied).await;

    for (lifter, clock) in [(&carol, "3 hours"), (&carol, "2 hours"), (&bob, "1 hour")] {
        database.set_clock_offset(clock).await;
        assert_eq!(backend.require_denied(wipe_for("sam")).await.id, denied);
        lifter.lift(&denied).await.unwrap();
    }

    for (lifter, name, clock) in [(&bob, "bob", "1 hour"), (&carol, "carol", "2 days")] {
        database.set_clock_offset(clock).await;
        let own = ask_for(&backend, name).await;
        let barred = lifter.decide(&own, Decision::Approve).await.unwrap_err();
        assert!(barred.message().contains("you lifted"), "{name}: {barred:?}");
    }
}

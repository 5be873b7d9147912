//! Decisions that would otherwise mislead: on a duplicate of a denied request, by a second login of
//! one person, and on a request that can no longer run.

use approval_client::proto::{
    ApprovalState, CancellationCause, DecideRequest, Decision, Outcome, RequireApprovalRequest,
};
use approval_engine::auth::tokens;
use test_support::{
    fixture::Fixture,
    harness::{assert_error, id, request},
    poll::eventually,
    program::Person,
    requests::{for_person, naming, with_wait},
    server::{policy_text, tokens_text},
};
use tonic::Code;

fn asked_by(person: &str) -> RequireApprovalRequest {
    for_person(person, request("w1", "delete_workspace"))
}

#[tokio::test]
async fn denial_cancels_a_pending_duplicate_whose_callers_get_that_denial() {
    let Fixture { database, backend, alice, bob, .. } = Fixture::new().await;
    let sams = backend.require_pending(asked_by("sam")).await.id;
    let waiting = backend.ask_in_background(with_wait(50, asked_by("kim")));
    eventually("the duplicate is pending", async || alice.listed().await.len() >= 2).await;

    alice.deny(&sams).await;

    let response = waiting.await.unwrap().unwrap();
    assert_eq!(response.outcome(), Outcome::Denied);
    assert_eq!(id(&response), sams);

    let duplicate = alice.newest().await;
    let cancellation = duplicate.cancellation.unwrap();
    assert_eq!(cancellation.cause(), CancellationCause::Denial);
    assert_eq!(cancellation.denial_id, sams);
    assert!(duplicate.verdicts.is_empty());
    let late = bob.decide(&duplicate.id, Decision::Approve).await;
    assert_error(late, Code::FailedPrecondition, "NOT_PENDING");

    for clock in ["0 minutes", "20 minutes"] {
        database.set_clock_offset(clock).await;
        let denial = backend.require_denied(naming(&duplicate.id, asked_by("kim"))).await;
        assert_eq!(denial.id, sams, "{clock}");
    }
    backend.require_pending(asked_by("kim")).await;
}

#[tokio::test]
async fn denying_both_duplicates_succeeds_with_one_verdict() {
    let Fixture { backend, alice, bob, .. } = Fixture::new().await;
    let sams = backend.require_pending(asked_by("sam")).await.id;
    let kims = backend.require_pending(asked_by("kim")).await.id;

    alice.deny(&sams).await;
    let duplicate = alice.deny(&kims).await;

    assert_eq!(duplicate.state(), ApprovalState::Cancelled);
    assert_eq!(duplicate.verdicts, []);
    let other = bob.decide(&kims, Decision::Deny).await;
    assert_error(other, Code::FailedPrecondition, "NOT_PENDING");
}

#[tokio::test]
async fn stopped_duplicate_keeps_the_stop_as_its_cause() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let sams = backend.require_pending(asked_by("sam")).await.id;
    let kims = backend.require_pending(asked_by("kim")).await.id;
    let no_sweep = "ALTER TABLE approval_authority.stops ALTER is_swept SET DEFAULT true";
    database.execute(no_sweep).await;

    let stop_id = alice.stop("w1", "kim").await.unwrap();
    alice.deny(&sams).await;

    assert_eq!(alice.get(&kims).await.unwrap().cancellation.unwrap().stop_id, stop_id);
}

#[tokio::test]
async fn denial_without_a_cooldown_leaves_a_duplicate_pending() {
    let Fixture { backend, mut alice, .. } = Fixture::new().await;
    let duplicate = backend.require_pending(asked_by("kim")).await.id;
    let denial = DecideRequest {
        approval_id: backend.require_pending(asked_by("sam")).await.id,
        decision: Decision::Deny.into(),
        reason: "add the ticket".to_owned(),
        allow_retry: true,
        ..Default::default()
    };

    alice.approvals.decide(denial).await.unwrap();

    assert_eq!(alice.state(&duplicate).await, ApprovalState::Pending);
}

#[tokio::test]
async fn approval_that_does_not_count_is_an_error() {
    let Fixture { server, backend, .. } = Fixture::new().await;
    let [first, second] = ["alex@acme.example", "alex@agency.example"];
    let entry = |name| {
        tokens::entry(name, &format!("{name}-token-for-tests").replace('.', "-"), &["approvers"])
            .unwrap()
    };
    server.reload(&policy_text(), &(tokens_text() + &entry(first) + &entry(second))).await;
    let held = backend.require_pending(request("w1", "org_token_mint")).await;
    let alex = server.caller("alex@acme-example").await;
    assert_eq!(alex.approve(&held.id).await, alex.approve(&held.id).await);

    let other = Person::of("alex@agency-example", server.address);
    let ran = other.runs(&["approve", &held.id, "--request-hash", &held.request_hash]).await;
    assert_eq!(ran.code, Some(5), "{ran:?}");
    assert!(ran.err.contains("Someone with your name already approved"), "{ran:?}");

    let mut other = server.caller("alex@agency-example").await;
    let approval = DecideRequest {
        approval_id: held.id,
        decision: Decision::Approve.into(),
        ..Default::default()
    };
    let result = other.approvals.decide(approval).await;
    let refused = assert_error(result, Code::FailedPrecondition, "ALREADY_COUNTED");
    assert!(refused.message().contains(&format!("does not count, because tokens:{first}")));
}

#[tokio::test]
async fn request_that_a_newer_rule_refuses_can_only_be_denied() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let covered = backend.require_pending_id("w1", "delete_workspace").await;
    let other = backend.require_pending_id("w2", "delete_workspace").await;
    let rule = r#"
        [[actions.delete_workspace.refuse]]
        when = "workspace == 'w1'"
        reason = 'legal hold'
"#;
    server.reload(&(policy_text() + rule), &tokens_text()).await;

    let result = alice.decide(&covered, Decision::Approve).await;
    let refused = assert_error(result, Code::FailedPrecondition, "REFUSED_BY_POLICY");
    assert!(refused.message().contains("legal hold"), "{refused:?}");
    alice.deny(&covered).await;
    alice.approve(&other).await;
}

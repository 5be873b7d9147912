//! The terminal never describes a denial that has ended as if it decided anything now.

use approval_client::proto::Approval;
use test_support::{
    edit::Edit,
    fixture::Fixture,
    poll::until_some,
    program::{CommandOutput, Person},
    server::policy_text,
};

use super::pending;

async fn deny(person: &Person, approval: &Approval, options: &[&str]) -> CommandOutput {
    let command = ["deny", &approval.id, "-r", "no", "--request-hash", &approval.request_hash];
    person.runs(&[&command[..], options].concat()).await
}

#[tokio::test]
async fn lifting_an_ended_denial_does_not_promise_a_new_request() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let ended = pending(&server, "w1").await;
    alice.deny(&ended.id).await;
    alice.lift(&ended.id).await.unwrap();
    alice.deny(&pending(&server, "w1").await.id).await;

    let lift = ["lift-denial", &ended.id, "-r", "a slip"];
    let lifted = Person::of("bob", server.address).runs(&lift).await;

    assert!(lifted.out.starts_with("this denial no longer applies: "), "{lifted:?}");
}

#[tokio::test]
async fn denial_shows_its_cooldown_until_it_is_lifted() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let id = pending(&server, "w1").await.id;
    let viewer = Person::of("viewer", server.address);

    alice.deny(&id).await;
    let denied = viewer.runs(&["show", &id]).await;
    alice.lift(&id).await.unwrap();
    let lifted = viewer.runs(&["show", &id]).await;

    assert!(denied.out.contains("\ncooldown   until "), "{denied:?}");
    assert!(!lifted.out.contains("cooldown"), "{lifted:?}");
}

#[tokio::test]
async fn repeating_a_lifted_denial_exits_with_6() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let approval = pending(&server, "w1").await;
    alice.deny(&approval.id).await;
    server.caller("bob").await.lift(&approval.id).await.unwrap();

    let repeated = deny(&Person::of("alice", server.address), &approval, &[]).await;

    assert_eq!(repeated.code, Some(6), "{repeated:?}");
    assert!(repeated.out.starts_with("denial ended: "), "{repeated:?}");
    assert!(repeated.err.contains("this denial has ended"), "{repeated:?}");
}

#[tokio::test]
async fn repeating_a_denial_after_its_cooldown_exits_with_6() {
    let policy = policy_text().set("defaults.deny_cooldown", "1s");
    let Fixture { server, alice, .. } = Fixture::with_policy(&policy).await;
    let approval = pending(&server, "w1").await;
    alice.deny(&approval.id).await;
    let person = Person::of("alice", server.address);

    let repeated = until_some("the cooldown is over", async || {
        Some(deny(&person, &approval, &[]).await).filter(|repeated| repeated.code != Some(0))
    })
    .await;

    assert_eq!(repeated.code, Some(6), "{repeated:?}");
    assert!(repeated.err.contains("this denial has ended"), "{repeated:?}");
}

/// A request for a change has no cooldown, so it cannot have ended before the repeat.
#[tokio::test]
async fn repeating_a_request_for_a_change_succeeds() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let approval = pending(&server, "w1").await;
    alice.ask_for_change(&approval.id, "why?").await;

    let repeated = deny(&Person::of("alice", server.address), &approval, &["--allow-retry"]).await;

    assert_eq!(repeated.code, Some(0), "{repeated:?}");
}

//! A denial is binding for everybody who requests the same operation, and revokes earlier
//! approvals.

use approval_client::proto::{
    ApprovalState, DecideRequest, Decision, EventType, LiftDenialRequest, Outcome,
    RequireApprovalRequest, WatchApprovalsRequest, WatchStart,
};

use crate::{
    database::Database,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, context, id, outcome_and_state, refusal, request, request_with},
    requests::{for_person, with_reason, with_wait},
    server::{ServerBuilder, policy_text, tokens_text},
    watch::events,
};

const EVENTS: &str = "SELECT count(*) FROM approval_authority.events";

fn on_behalf_of(name: &str) -> RequireApprovalRequest {
    for_person(name, request("w1", "delete_workspace"))
}

#[tokio::test]
async fn a_quorum_needs_distinct_people_and_one_denial_denies() {
    let Fixture { database, backend, alice, bob, .. } = Fixture::new().await;
    let asked = id(&backend.require("w1", "org_token_mint").await);
    let first = alice.approve(&asked).await;
    assert_eq!((first.state(), first.version), (ApprovalState::Pending, 2));
    assert_eq!(alice.approve(&asked).await, first, "repeated, and nothing happens");
    assert_eq!(backend.require("w1", "org_token_mint").await.outcome(), Outcome::Pending);
    let both = bob.approve(&asked).await;
    assert_eq!((both.state(), both.version), (ApprovalState::Approved, 3));
    assert_eq!(backend.require("w1", "org_token_mint").await.outcome(), Outcome::Approved);

    let asked = id(&backend.require("w2", "org_token_mint").await);
    alice.approve(&asked).await;
    let changed = alice.deny(&asked).await;
    assert_eq!((changed.state(), changed.verdicts.len()), (ApprovalState::Denied, 1));
    let late = alice.decide(&asked, Decision::Approve).await.expect_err("a denial stands");
    assert_eq!(refusal(&late).1, "NOT_PENDING");

    let watch = WatchApprovalsRequest { start: WatchStart::Oldest.into(), ..Default::default() };
    let kinds: Vec<EventType> =
        events(&alice, watch, 7).await.iter().map(|event| event.r#type()).collect();
    let asked = EventType::Requested;
    let reviewed = EventType::Reviewed;
    let approved = EventType::Approved;
    let consumed = EventType::Consumed;
    let settled = [asked, reviewed, approved, consumed, asked, reviewed, EventType::Denied];
    assert_eq!(kinds, settled);
    assert_eq!(database.count(EVENTS).await, 7);
}

#[tokio::test]
async fn a_mistaken_denial_can_be_lifted_and_approves_nothing() {
    let Fixture { database, backend, alice, bob, .. } = Fixture::new().await;
    let lift = async |caller: &Caller, id: &str| {
        let approval_id = id.to_owned();
        let reason = "the wrong one".to_owned();
        let request = LiftDenialRequest { approval_id, reason, ..Default::default() };
        caller.approvals.clone().lift_denial(request).await
    };
    let denied = id(&backend.ask(on_behalf_of("alice")).await.expect("held"));
    bob.deny(&denied).await;
    // Alice is an approver, but the request was for her.
    let refused = lift(&alice, &denied).await.expect_err("her own request");
    assert_eq!(refusal(&refused).1, "SELF_APPROVAL");
    assert_eq!(backend.require("w1", "delete_workspace").await.outcome(), Outcome::Denied);

    let lifted = lift(&bob, &denied).await.expect("lifted").into_inner().approval;
    assert_eq!(lifted.expect("an approval").state(), ApprovalState::Denied);
    let again = backend.ask(on_behalf_of("alice")).await.expect("an answer");
    assert_eq!((again.outcome(), id(&again) != denied), (Outcome::Pending, true));
    let refused = lift(&bob, &id(&again)).await.expect_err("it is pending");
    assert_eq!(refusal(&refused).1, "NOT_DENIED");
    let events = "SELECT count(*) FROM approval_authority.events
        WHERE type = 'DENIAL_LIFTED' AND actor = 'tokens:bob' AND note = 'the wrong one'";
    assert_eq!(database.count(events).await, 1);
}

#[tokio::test]
async fn a_denial_holds_for_all_requesters_during_the_cooldown() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let other = server.caller("backend-2").await;
    let denied = id(&backend.require("w1", "delete_workspace").await);
    alice.deny(&denied).await;
    let so_far = database.count(EVENTS).await;
    for (caller, in_the_name_of) in [(&backend, ""), (&backend, "mallory"), (&other, "")] {
        let again = for_person(in_the_name_of, request("w1", "delete_workspace"));
        let refused = caller.ask(again).await.expect("an answer of the gate's");
        assert_eq!(
            (outcome_and_state(&refused), id(&refused)),
            ((Outcome::Denied, ApprovalState::Denied), denied.clone())
        );
    }
    database.move_clock("10 minutes").await;
    let refused = backend.require("w1", "delete_workspace").await;
    let left = refused.retry_after.expect("how long").seconds;
    assert!((240..=300).contains(&left), "{left} s are left of 15 minutes");
    assert_eq!(database.count(EVENTS).await, so_far, "nobody was asked");

    let mut otherwise = request("w1", "delete_workspace");
    otherwise.context = Some(context(&[("force", 1.0)]));
    let otherwise = backend.ask(otherwise).await.expect("held");
    assert_eq!(otherwise.outcome(), Outcome::Pending, "another context");

    database.move_clock("16 minutes").await;
    let anew = backend.require("w1", "delete_workspace").await;
    assert_eq!(outcome_and_state(&anew), (Outcome::Pending, ApprovalState::Pending));
}

#[tokio::test]
async fn a_denial_revokes_unused_approvals_for_the_same_operation() {
    let Fixture { server, backend, alice, bob, .. } = Fixture::new().await;
    let other = server.caller("backend-2").await;
    let approved = id(&backend.ask(on_behalf_of("u1")).await.expect("pending"));
    let by_another = id(&other.ask(on_behalf_of("u1")).await.expect("pending"));
    let elsewhere = id(&backend.require("w2", "delete_workspace").await);
    for approval in [&approved, &by_another, &elsewhere] {
        alice.approve(approval).await;
    }
    let denied = id(&backend.ask(on_behalf_of("u2")).await.expect("pending"));
    bob.deny(&denied).await;

    let state = async |id: &String| alice.state(id).await;
    assert_eq!(state(&approved).await, ApprovalState::Revoked);
    assert_eq!(state(&by_another).await, ApprovalState::Revoked);
    assert_eq!(state(&elsewhere).await, ApprovalState::Approved);
    let answer = backend.ask(on_behalf_of("u1")).await.expect("an answer");
    assert_eq!(outcome_and_state(&answer), (Outcome::Denied, ApprovalState::Denied));
}

/// No approval survives a denial, whichever comes first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_and_an_approval_at_once_agree_on_their_order() {
    let database = Database::new().await;
    let (one, two) = tokio::join!(
        ServerBuilder::new(&database.url).spawn(),
        ServerBuilder::new(&database.url).spawn()
    );
    let backend = one.caller("backend").await;
    let alice = one.caller("alice").await;
    let bob = two.caller("bob").await;
    for run in 0..30 {
        let ask =
            |name| RequireApprovalRequest { workspace_id: format!("w{run}"), ..on_behalf_of(name) };
        let approved = id(&backend.ask(ask("u1")).await.expect("pending"));
        let denied = id(&backend.ask(ask("u2")).await.expect("pending"));
        let (approval, _) =
            tokio::join!(alice.decide(&approved, Decision::Approve), bob.deny(&denied));
        let now = alice.get(&approved).await.unwrap();
        let expected =
            if approval.is_ok() { ApprovalState::Revoked } else { ApprovalState::Cancelled };
        assert_eq!(now.state(), expected, "run {run}");
    }
}

#[tokio::test]
async fn invisible_text_and_distrusted_principals_do_not_count() {
    let Fixture { server, backend, mut alice, .. } = Fixture::new().await;
    let policy = policy_text()
        .add_key("distrusted", inline("['tokens:bob']"))
        .add_key("actions.wipe", inline("{ required_context = ['disk'] }"));
    server.reload(&policy, &tokens_text()).await;
    let denied = alice.deny(&id(&backend.require("w1", "delete_workspace").await)).await.id;
    let lift = |reason: &str| LiftDenialRequest {
        approval_id: denied.clone(),
        reason: reason.to_owned(),
        ..Default::default()
    };
    for blank in ["\u{200b}", "\u{2800}", "\u{3164}", "\u{ad}"] {
        let deny = DecideRequest {
            approval_id: denied.clone(),
            decision: Decision::Deny.into(),
            reason: blank.to_owned(),
            ..Default::default()
        };
        for refused in [
            alice.approvals.decide(deny).await.map(drop),
            alice.approvals.lift_denial(lift(blank)).await.map(drop),
            backend
                .ask(request_with("w1", "wipe", serde_json::json!({ "disk": blank })))
                .await
                .map(drop),
        ] {
            assert_eq!(refusal(&refused.expect_err("blank")).1, "FIELD_INVALID");
        }
    }
    let by_bob = server.caller("bob").await.approvals.lift_denial(lift("a mistake")).await;
    assert_eq!(refusal(&by_bob.expect_err("distrusted")).1, "NOT_AN_APPROVER");
}

fn deny_and_allow_retry(approval: &str) -> DecideRequest {
    DecideRequest {
        approval_id: approval.to_owned(),
        decision: Decision::Deny.into(),
        reason: "take a backup first".to_owned(),
        allow_retry: true,
        ..Default::default()
    }
}

#[tokio::test]
async fn requester_reads_the_reason_of_a_denial_that_allows_a_retry() {
    let Fixture { database, backend, mut alice, .. } = Fixture::new().await;
    let first = id(&backend.require("w1", "delete_workspace").await);
    let approve =
        DecideRequest { decision: Decision::Approve.into(), ..deny_and_allow_retry(&first) };
    let refused = alice.approvals.decide(approve).await.expect_err("only denials allow a retry");
    assert!(refused.message().contains("allow_retry"), "{refused:?}");

    // A call that waits gets the denial. Its new reason shows when it has joined.
    let waiting = with_reason("still needed", with_wait(50, request("w1", "delete_workspace")));
    let (answer, ()) = tokio::join!(backend.ask(waiting), async {
        database.until_count(EVENTS, 2..).await;
        alice.approvals.decide(deny_and_allow_retry(&first)).await.expect("denied");
    });
    let answer = answer.expect("an answer");
    assert_eq!((answer.outcome(), id(&answer)), (Outcome::Denied, first.clone()));

    // A requester that polls makes a new request, and then joins it.
    for _ in 0..2 {
        let retry = backend.require("w1", "delete_workspace").await.approval.expect("held");
        assert_ne!(retry.id, first);
        assert_eq!(retry.state(), ApprovalState::Pending);
        assert_eq!(retry.previous_denial_reason, "take a backup first");
    }
    let other = backend.ask(on_behalf_of("sam")).await.expect("held").approval.expect("held");
    assert_eq!(other.previous_denial_reason, "");
}

#[tokio::test]
async fn duplicate_of_a_denied_request_cannot_allow_a_retry() {
    let Fixture { backend, mut alice, .. } = Fixture::new().await;
    let first = id(&backend.ask(on_behalf_of("u1")).await.expect("held"));
    let second = id(&backend.ask(on_behalf_of("u2")).await.expect("held"));
    alice.deny(&first).await;
    alice.approvals.decide(deny_and_allow_retry(&second)).await.unwrap_err();
    let again = backend.ask(on_behalf_of("u2")).await.expect("an answer");
    assert_eq!((again.outcome(), id(&again)), (Outcome::Denied, first));
}

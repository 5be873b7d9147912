//! The workspaces and the requesters that a stop applies to.

use serde_json::json;
use test_support::{
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, assert_error, assert_stopped},
    requests::{delete_workspace, for_person, ungated},
    server::{policy_text, tokens_text},
};
use tonic::Code;

use super::corp::Corp;

/// Asserts that both a gated and an ungated call are stopped. An empty `person` is nobody.
async fn assert_calls_are_stopped(caller: &Caller, workspace: &str, person: &str) {
    println!("expecting a stop in {workspace} for {person:?}");
    assert_stopped(caller.ask(for_person(person, delete_workspace(workspace))).await);
    assert_stopped(caller.ask(for_person(person, ungated(workspace))).await);
}

/// Asserts that both a gated and an ungated call have their usual outcomes.
async fn assert_calls_are_not_stopped(caller: &Caller, workspace: &str, person: &str) {
    println!("expecting no stop in {workspace} for {person:?}");
    caller.require_pending(for_person(person, delete_workspace(workspace))).await;
    caller.require_not_gated(for_person(person, ungated(workspace))).await;
}

#[tokio::test]
async fn stop_applies_only_to_its_requester_in_its_subtree() {
    let Fixture { backend, alice, admin, .. } = Fixture::new().await;
    admin.put_tree(&[("tree", ""), ("branch", "tree"), ("leaf", "branch")]).await;

    alice.stop("branch", "sam").await.unwrap();

    assert_calls_are_stopped(&backend, "leaf", "agent 7 of Sam").await;
    assert_calls_are_not_stopped(&backend, "leaf", "kim").await;
    assert_calls_are_not_stopped(&backend, "leaf", "").await;
    assert_calls_are_not_stopped(&backend, "tree", "sam").await;
    assert_calls_are_not_stopped(&backend, "outside", "sam").await;
}

#[tokio::test]
async fn stop_of_a_principal_spares_a_person_with_its_name() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let stopped_backend = server.caller("backend-2").await;

    alice.stop("", "tokens:backend-2").await.unwrap();

    assert_calls_are_stopped(&stopped_backend, "w1", "").await;
    assert_calls_are_not_stopped(&backend, "w1", "").await;
    assert_calls_are_not_stopped(&backend, "w1", "backend-2").await;
}

#[tokio::test]
async fn stop_of_a_person_matches_the_spellings_of_their_name() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    // Each case has the stop's requester, the stopped people, and the unaffected people.
    let cases: [(&str, &[&str], &[&str]); 3] = [
        (
            "sam@corp.example",
            &["Sam <sam@corp.example>", "sam"],
            &["corp", "example", "kim@corp.example"],
        ),
        ("sam", &["sam@corp.example", "agent 7 of Sam"], &["sam.jones", ""]),
        ("sam.jones", &["sam.jones"], &["sam"]),
    ];

    for (requester, stopped_people, spared_people) in cases {
        let stop_id = alice.stop("", requester).await.unwrap();

        for person in stopped_people {
            assert_calls_are_stopped(&backend, "w1", person).await;
        }
        for person in spared_people {
            assert_calls_are_not_stopped(&backend, "w1", person).await;
        }
        alice.resume(&stop_id).await.unwrap();
    }
}

#[tokio::test]
async fn stop_of_an_address_applies_to_each_subject_that_has_used_it() {
    const ADDRESS: &str = "sam@corp.example";
    let corp = Corp::new().await;
    let first = corp.start_server().await;
    let second = corp.start_server().await;
    // Subject 7 uses the address, but only for an operation that needs no approval.
    corp.agent(&first, "7", Some(ADDRESS)).await.require_not_gated(ungated("w1")).await;
    let count_aliases =
        "SELECT count(*) FROM approval_authority.used_aliases WHERE principal = 'corp:7'";
    corp.database.until_count(count_aliases, 1..).await;

    first.caller("alice").await.stop("", ADDRESS).await.unwrap();

    // Subject 7 cannot escape with a token that lacks the address, even on another server.
    let without_address = corp.agent(&second, "7", None).await;
    assert_stopped(without_address.ask(delete_workspace("w1")).await);
    without_address.until_refused().await;

    // Nor can subject 8, which first uses the address after the stop.
    let with_address = corp.agent(&first, "8", Some(ADDRESS)).await;
    assert_stopped(with_address.ask(delete_workspace("w1")).await);
    let without_address = corp.agent(&second, "8", None).await;
    assert_stopped(without_address.ask(delete_workspace("w1")).await);

    // Other people continue.
    for (subject, address) in [("9", None), ("10", Some("kim@corp.example"))] {
        corp.agent(&second, subject, address).await.require_pending(delete_workspace("w1")).await;
    }
}

#[tokio::test]
async fn stop_of_a_workload_spares_the_same_name_in_another_kubernetes_namespace() {
    const PROD: &str = "spiffe://x.example/ns/prod/sa/default";
    const STAGING: &str = "spiffe://x.example/ns/staging/sa/default";
    let corp = Corp::new().await;
    let server = corp.start_server().await;

    server.caller("alice").await.stop("", &format!("corp:{PROD}")).await.unwrap();

    assert_calls_are_stopped(&corp.agent(&server, PROD, None).await, "w1", "").await;
    assert_calls_are_not_stopped(&corp.agent(&server, STAGING, None).await, "w1", "").await;
}

#[tokio::test]
async fn stop_matches_a_subject_with_colons_without_the_issuer_prefix() {
    let corp = Corp::new().await;
    let server = corp.start_server().await;
    let alice = server.caller("alice").await;

    for subject in ["system:serviceaccount:prod:agent-7", "spiffe://x.example/ns/prod/sa/agent-7"] {
        let agent = corp.agent(&server, subject, None).await;
        agent.require_pending(delete_workspace("w1")).await;

        alice.stop("", subject).await.unwrap();

        assert_calls_are_stopped(&agent, "w1", "").await;
        for similar in [subject.must_replace("prod", "staging"), format!("{subject}/child")] {
            let other_agent = corp.agent(&server, &similar, None).await;
            assert_calls_are_not_stopped(&other_agent, "w1", "").await;
        }
    }
}

/// Nobody can resume a stop that could apply to them.
#[tokio::test]
async fn stop_blocks_only_principals_that_its_name_can_match() {
    let corp = Corp::new().await;
    let server = corp.start_server().await;
    let alice = server.caller("alice").await;
    let claims = json!({ "groups": ["approvers"], "email": "sam@acme.example" });
    let sam = corp.caller(&server, "00u1", claims).await;

    for somebody_else in [
        "tokens:acme",
        "acme",
        "backend (sam kim)",
        "backend+sam@acme.example",
        "Sam (ci) <backend@acme.example>",
    ] {
        let stop_id = alice.stop("", somebody_else).await.unwrap();
        sam.resume(&stop_id).await.expect(somebody_else);
    }

    for maybe_sam in
        ["sam", "corp:00u1", "sam (via chat)", "Kim <sam@acme.example>", "agent 7 of Sam"]
    {
        println!("a stop of {maybe_sam}");
        let stop_id = alice.stop("", maybe_sam).await.unwrap();
        assert_error(sam.resume(&stop_id).await, Code::PermissionDenied, "OWN_STOP");
    }
}

#[tokio::test]
async fn stop_keeps_the_aliases_of_a_removed_person_also_after_a_move() {
    let carol = "\n[[people]]\nname = 'carol'\naliases = ['cj@corp.example']\n";
    let Fixture { server, backend, alice, admin, .. } =
        Fixture::start_with(|server| server.policy(&(policy_text() + carol))).await;
    admin.put_tree(&[("old", ""), ("new", ""), ("leaf", "old")]).await;
    alice.stop("old", "carol").await.unwrap();

    server.reload(&policy_text(), &tokens_text()).await;

    assert_calls_are_stopped(&backend, "leaf", "cj@corp.example").await;
    admin.put_workspace("leaf", "new").await.unwrap();
    let moved = backend.ask(for_person("cj@corp.example", delete_workspace("leaf"))).await;
    assert_error(moved, Code::FailedPrecondition, "STOPPED");
    assert_calls_are_not_stopped(&backend, "leaf", "kim@corp.example").await;
}

#[tokio::test]
async fn error_has_the_alias_of_the_stopper_only_for_a_caller_who_may_list_the_stop() {
    let corp = Corp::new().await;
    let server = corp.start_server().await;
    let claims = json!({ "groups": ["approvers"], "email": "ann@corp.example" });
    corp.caller(&server, "00u1", claims).await.stop("", "").await.unwrap();

    for (groups, name) in [
        (json!(["agents"]), "corp:00u1"),
        (json!(["agents", "approvers"]), "ann@corp.example (corp:00u1)"),
    ] {
        let agent = corp.caller(&server, "00u2", json!({ "groups": groups })).await;

        let error = agent.ask(delete_workspace("w1")).await.unwrap_err();

        assert!(error.message().starts_with(&format!("stopped by {name}: ")), "{error:?}");
    }
}

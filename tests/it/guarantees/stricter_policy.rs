//! Open approvals after a change of the policy.

use approval_client::proto::{
    ApprovalState, CancellationCause, Decision, Eligibility, NoticeKind, Outcome,
};
use approval_engine::auth::tokens::entry;

use crate::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{TestServer, id, refusal, request},
    program::Person,
    requests::naming,
    server::{policy_text, tokens_text},
};

async fn set_rule(server: &TestServer, rule: &str) {
    let action = format!(
        r#"
        [actions.wipe]
        {rule}
"#
    );
    server.reload(&(policy_text() + &action), &tokens_text()).await;
}

#[tokio::test]
async fn weaker_approval_is_neither_consumed_nor_joined_nor_approved() {
    let more_approvals = r#"
        self_approval = true
        approvals_required = 3
"#;
    let named_group = r#"
        self_approval = true
        approvers_from = ['tokens:approvers']
"#;
    for stricter in [more_approvals, named_group, "self_approval = false"] {
        let Fixture { server, backend, alice, .. } = Fixture::new().await;
        set_rule(&server, "self_approval = true").await;
        let pending = id(&backend.require("w1", "wipe").await);
        let approved = alice.approve(&id(&backend.require("w2", "wipe").await)).await.id;
        let named = alice.approve(&id(&backend.require("w3", "wipe").await)).await.id;
        let unwanted = id(&backend.require("w4", "wipe").await);
        set_rule(&server, stricter).await;

        let view = alice.get(&pending).await.unwrap().reader_view.unwrap();
        assert_eq!(view.approve(), Eligibility::TermsOutdated, "{stricter}");
        assert_eq!(view.deny(), Eligibility::Allowed);
        let refused = alice.decide(&pending, Decision::Approve).await.unwrap_err();
        assert_eq!(refusal(&refused).1, "TERMS_OUTDATED");
        alice.deny(&unwanted).await;

        for (workspace, old) in [("w1", pending), ("w2", approved)] {
            let again = backend.require(workspace, "wipe").await;
            assert_eq!(again.outcome(), Outcome::Pending, "{stricter}");
            let cancellation = alice.get(&old).await.unwrap().cancellation.unwrap();
            assert_eq!(cancellation.cause(), CancellationCause::StricterPolicy);
            alice.approve(&id(&again)).await;
        }
        let failed = backend.ask(naming(&named, request("w3", "wipe"))).await.unwrap_err();
        assert!(failed.message().ends_with("the policy became stricter"), "{failed:?}");
        assert_eq!(alice.listed().await.len(), 6);
    }
}

#[tokio::test]
async fn terms_that_depend_on_the_path_are_compared_with_it() {
    let Fixture { server, backend, alice, admin, .. } = Fixture::new().await;
    for (workspace, parent) in [("staging", ""), ("w1", "staging"), ("w2", "")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }
    set_rule(&server, "").await;
    let kept = id(&backend.require("w1", "wipe").await);
    let outdated = id(&backend.require("w2", "wipe").await);
    let case = r#"
        [[actions.wipe.cases]]
        when = "'staging' in path"
        approvals_required = 1
"#;
    set_rule(&server, &case.add_key("approvals_required", 2)).await;
    for (id, expected) in [(kept, Eligibility::Allowed), (outdated, Eligibility::TermsOutdated)] {
        assert_eq!(alice.get(&id).await.unwrap().reader_view.unwrap().approve(), expected);
        let decided = alice.decide(&id, Decision::Approve).await;
        assert_eq!(decided.is_ok(), expected == Eligibility::Allowed, "{decided:?}");
    }
    assert_eq!(backend.require("w1", "wipe").await.outcome(), Outcome::Approved);
}

#[tokio::test]
async fn call_that_needs_no_approval_cancels_nothing() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    set_rule(&server, "self_approval = true").await;
    let held = id(&backend.require("w1", "wipe").await);
    let case = r#"
        [[actions.wipe.cases]]
        when = "workspace == 'w1'"
        allow = true
"#;
    set_rule(&server, &case.add_key("approvals_required", 2)).await;
    assert_eq!(backend.require("w1", "wipe").await.outcome(), Outcome::NotRequired);
    alice.approve(&held).await;
    assert_eq!(
        backend.ask(naming(&held, request("w1", "wipe"))).await.unwrap().outcome(),
        Outcome::Approved
    );
}

#[tokio::test]
async fn approver_is_warned_before_and_after_deciding_on_a_removed_action() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let terminal = Person::of("alice", server.address);
    for verb in ["approve", "deny"] {
        set_rule(&server, "").await;
        let held = backend.require(verb, "wipe").await.approval.unwrap();
        server.reload(&policy_text(), &tokens_text()).await;
        let before = alice.get(&held.id).await.unwrap();
        let ran =
            terminal.runs(&[verb, &held.id, "--request-hash", &held.request_hash, "-r", "x"]).await;
        assert!(ran.out.contains("without approval") && !ran.out.contains("run once"), "{ran:?}");
        for shown in [before, alice.get(&held.id).await.unwrap()] {
            assert_eq!(shown.reader_view.unwrap().notices[0].kind(), NoticeKind::NoLongerGated);
        }
    }
}

#[tokio::test]
async fn repeated_approval_completes_the_quorum_once_an_approver_is_trusted_again() {
    let Fixture { server, backend, alice, bob, .. } = Fixture::new().await;
    let held = id(&backend.require("w1", "org_token_mint").await);
    bob.approve(&held).await;
    let distrusted = policy_text().add_key("distrusted", inline("['tokens:bob']"));
    server.reload(&distrusted, &tokens_text()).await;
    assert_eq!(alice.approve(&held).await.state(), ApprovalState::Pending);
    server.reload(&policy_text(), &tokens_text()).await;
    let view = alice.get(&held).await.unwrap().reader_view.unwrap();
    assert_eq!(view.approve(), Eligibility::Allowed);
    assert_eq!(alice.approve(&held).await.state(), ApprovalState::Approved);
    assert_eq!(backend.require("w1", "org_token_mint").await.outcome(), Outcome::Approved);
}

/// Neither the quorum nor the length of the list changes.
#[tokio::test]
async fn higher_count_for_a_group_cancels_an_approval() {
    let with_groups = |groups: &str| {
        let action = format!(
            r#"
            [actions.migrate]
            approvals_required = 2
            approvers_from = [{groups}]
"#
        );
        policy_text() + &action
    };
    let Fixture { server, backend, .. } = Fixture::new().await;
    let mut tokens = tokens_text();
    for (name, group) in [("dana", "dba"), ("jonas", "dba"), ("leila", "leads")] {
        tokens += &entry(name, &format!("{name}-token-for-tests"), &["approvers", group]).unwrap();
    }
    let dana = server.caller("dana").await;
    let leila = server.caller("leila").await;
    server.reload(&with_groups("'tokens:dba', 'tokens:leads'"), &tokens).await;
    let old = id(&backend.require("w1", "migrate").await);
    dana.approve(&old).await;
    assert_eq!(leila.approve(&old).await.state(), ApprovalState::Approved);

    server.reload(&with_groups("'tokens:dba', 'tokens:dba'"), &tokens).await;
    let new = id(&backend.require("w1", "migrate").await);
    assert_eq!(dana.state(&old).await, ApprovalState::Cancelled);
    assert_eq!(dana.approve(&new).await.verdicts[0].groups, ["tokens:dba"]);
    let refused = leila.decide(&new, Decision::Approve).await.unwrap_err();
    assert_eq!(refusal(&refused).1, "GROUP_REQUIRED");
    server.caller("jonas").await.approve(&new).await;
    assert_eq!(backend.require("w1", "migrate").await.outcome(), Outcome::Approved);
}

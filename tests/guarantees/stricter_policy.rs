//! A stricter policy applies at once: an open approval must meet the current quorum, groups,
//! self-approval rule and `confirm`.

use approval_client::proto::{
    ApprovalState, CancellationCause, Decision, Eligibility, NoticeKind, ReaderView,
    RequireApprovalRequest,
};
use approval_engine::auth::tokens::entry;
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, TestServer, assert_error, request},
    program::Person,
    requests::{mint_token, naming},
    server::{policy_text, tokens_text},
};
use tonic::Code;

/// A rule for `wipe`, and three rules that are each stricter in one way.
const LENIENT_RULE: &str = "self_approval = true";
const STRICTER_RULES: [&str; 3] = [
    "self_approval = true \n approvals_required = 3",
    "self_approval = true \n approvers_from = ['tokens:approvers']",
    "self_approval = false",
];

fn wipe(workspace: &str) -> RequireApprovalRequest {
    request(workspace, "wipe")
}

fn policy_with_wipe_rule(rule: &str) -> String {
    format!("{}\n[actions.wipe]\n{rule}\n", policy_text())
}

async fn set_wipe_rule(server: &TestServer, rule: &str) {
    server.reload(&policy_with_wipe_rule(rule), &tokens_text()).await;
}

/// What an approver may do with a request, as the page and the terminal would show it.
async fn reader_view(approver: &Caller, id: &str) -> ReaderView {
    approver.get(id).await.unwrap().reader_view.unwrap()
}

#[tokio::test]
async fn call_replaces_an_approval_or_a_request_from_a_weaker_policy() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;

    for (round, stricter_rule) in STRICTER_RULES.into_iter().enumerate() {
        let approved_call = wipe(&format!("approved-{round}"));
        let pending_call = wipe(&format!("pending-{round}"));
        set_wipe_rule(&server, LENIENT_RULE).await;
        let approved_id = backend.obtain_approval(&alice, approved_call.clone()).await;
        let pending_id = backend.require_pending(pending_call.clone()).await.id;

        set_wipe_rule(&server, stricter_rule).await;

        for (call, old_id) in [(approved_call, approved_id), (pending_call, pending_id)] {
            let new_id = backend.require_pending(call).await.id;
            let cancellation = alice.get(&old_id).await.unwrap().cancellation.expect(stricter_rule);
            assert_eq!(cancellation.cause(), CancellationCause::StricterPolicy);
            alice.approve(&new_id).await;
        }
    }
}

#[tokio::test]
async fn call_that_names_an_approval_from_a_weaker_policy_fails_and_requests_nothing() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;

    for stricter_rule in STRICTER_RULES {
        set_wipe_rule(&server, LENIENT_RULE).await;
        let id = backend.obtain_approval(&alice, wipe("w1")).await;
        set_wipe_rule(&server, stricter_rule).await;

        let result = backend.ask(naming(&id, wipe("w1"))).await;

        let error = assert_error(result, Code::FailedPrecondition, "NOT_APPROVED");
        assert!(error.message().ends_with("the policy became stricter"), "{error:?}");
        assert_eq!(alice.newest().await.id, id);
    }
}

#[tokio::test]
async fn request_from_a_weaker_policy_can_be_denied_but_not_approved() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;

    for (round, stricter_rule) in STRICTER_RULES.into_iter().enumerate() {
        set_wipe_rule(&server, LENIENT_RULE).await;
        let id = backend.require_pending(wipe(&format!("w{round}"))).await.id;

        set_wipe_rule(&server, stricter_rule).await;

        let view = reader_view(&alice, &id).await;
        assert_eq!(view.approve(), Eligibility::TermsOutdated, "{stricter_rule}");
        assert_eq!(view.deny(), Eligibility::Allowed, "{stricter_rule}");
        let approval = alice.decide(&id, Decision::Approve).await;
        assert_error(approval, Code::FailedPrecondition, "TERMS_OUTDATED");
        assert_eq!(alice.deny(&id).await.state(), ApprovalState::Denied);
    }
}

const CONFIRMING_RULE: &str = "self_approval = true \n confirm = 'login'";

#[tokio::test]
async fn adding_confirm_cancels_approvals_and_requests_without_it() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    set_wipe_rule(&server, LENIENT_RULE).await;
    let approved_id = backend.obtain_approval(&alice, wipe("w1")).await;
    let pending_id = backend.require_pending(wipe("w2")).await.id;

    set_wipe_rule(&server, CONFIRMING_RULE).await;

    assert_eq!(reader_view(&alice, &pending_id).await.approve(), Eligibility::TermsOutdated);
    for (workspace, old_id) in [("w1", approved_id), ("w2", pending_id)] {
        backend.require_pending(wipe(workspace)).await;
        let cancellation = alice.get(&old_id).await.unwrap().cancellation.unwrap();
        assert_eq!(cancellation.cause(), CancellationCause::StricterPolicy);
    }
}

#[tokio::test]
async fn request_keeps_confirm_when_the_policy_drops_it() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    set_wipe_rule(&server, CONFIRMING_RULE).await;
    let id = backend.require_pending(wipe("w1")).await.id;

    set_wipe_rule(&server, LENIENT_RULE).await;

    assert_eq!(reader_view(&alice, &id).await.approve(), Eligibility::LoginRequired);
    let result = alice.decide(&id, Decision::Approve).await;
    assert_error(result, Code::PermissionDenied, "LOGIN_REQUIRED");
}

#[tokio::test]
async fn request_from_version_0_1_0_satisfies_confirm() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    set_wipe_rule(&server, LENIENT_RULE).await;
    let id = backend.require_pending(wipe("w1")).await.id;
    // That version does not write the column.
    database.execute("UPDATE approval_authority.approvals SET needs_confirmation = NULL").await;
    alice.approve(&id).await;

    set_wipe_rule(&server, CONFIRMING_RULE).await;

    assert_eq!(backend.require_approved(wipe("w1")).await.id, id);
}

#[tokio::test]
async fn stricter_rule_spares_the_requests_that_a_case_exempts_by_their_path() {
    let Fixture { server, backend, alice, admin, .. } = Fixture::new().await;
    admin.put_tree(&[("staging", ""), ("in-staging", "staging"), ("outside", "")]).await;
    set_wipe_rule(&server, "approvals_required = 1").await;
    let in_staging_id = backend.require_pending(wipe("in-staging")).await.id;
    let outside_id = backend.require_pending(wipe("outside")).await.id;

    let two_approvals_except_in_staging = r#"
        approvals_required = 2
        [[actions.wipe.cases]]
        when = "'staging' in path"
        approvals_required = 1
"#;
    set_wipe_rule(&server, two_approvals_except_in_staging).await;

    assert_eq!(reader_view(&alice, &outside_id).await.approve(), Eligibility::TermsOutdated);
    let result = alice.decide(&outside_id, Decision::Approve).await;
    assert_error(result, Code::FailedPrecondition, "TERMS_OUTDATED");

    assert_eq!(reader_view(&alice, &in_staging_id).await.approve(), Eligibility::Allowed);
    alice.approve(&in_staging_id).await;
    backend.require_approved(wipe("in-staging")).await;
}

#[tokio::test]
async fn call_that_needs_no_approval_cancels_nothing() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    set_wipe_rule(&server, LENIENT_RULE).await;
    let id = backend.require_pending(wipe("w1")).await.id;
    let two_approvals_but_none_in_w1 = r#"
        approvals_required = 2
        [[actions.wipe.cases]]
        when = "workspace == 'w1'"
        allow = true
"#;
    set_wipe_rule(&server, two_approvals_but_none_in_w1).await;

    backend.require_not_gated(wipe("w1")).await;

    alice.approve(&id).await;
    backend.require_approved(naming(&id, wipe("w1"))).await;
}

#[tokio::test]
async fn approver_is_warned_before_and_after_deciding_on_a_removed_action() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let terminal = Person::of("alice", server.address);

    for verb in ["approve", "deny"] {
        set_wipe_rule(&server, "").await;
        let request = backend.require_pending(wipe(&format!("to-{verb}"))).await;
        server.reload(&policy_text(), &tokens_text()).await;

        let view_before = reader_view(&alice, &request.id).await;
        let command = [verb, &request.id, "--request-hash", &request.request_hash, "-r", "x"];
        let ran = terminal.runs(&command).await;
        let view_after = reader_view(&alice, &request.id).await;

        assert_eq!(view_before.notices[0].kind(), NoticeKind::NoLongerGated);
        assert_eq!(view_after.notices[0].kind(), NoticeKind::NoLongerGated);
        assert!(ran.out.contains("without approval"), "{ran:?}");
        assert!(!ran.out.contains("run once"), "{ran:?}");
    }
}

#[tokio::test]
async fn verdict_counts_only_while_its_approver_is_trusted() {
    let Fixture { server, backend, alice, bob, .. } = Fixture::new().await;
    let id = backend.require_pending(mint_token("w1")).await.id;
    bob.approve(&id).await;

    // Without Bob's verdict, Alice's doesn't complete the quorum of two.
    let distrusting = policy_text().add_key("distrusted", inline("['tokens:bob']"));
    server.reload(&distrusting, &tokens_text()).await;
    assert_eq!(alice.approve(&id).await.state(), ApprovalState::Pending);

    // Once Bob is trusted again, Alice can repeat her verdict to complete it.
    server.reload(&policy_text(), &tokens_text()).await;
    assert_eq!(reader_view(&alice, &id).await.approve(), Eligibility::Allowed);
    assert_eq!(alice.approve(&id).await.state(), ApprovalState::Approved);
    backend.require_approved(mint_token("w1")).await;
}

/// Neither the quorum nor the length of `approvers_from` changes here.
#[tokio::test]
async fn needing_more_approvers_from_one_group_cancels_an_approval() {
    let dba_and_lead = "approvals_required = 2 \n approvers_from = ['tokens:dba', 'tokens:leads']";
    let two_dbas = "approvals_required = 2 \n approvers_from = ['tokens:dba', 'tokens:dba']";
    let mut tokens = tokens_text();
    for (name, group) in [("dba-1", "dba"), ("dba-2", "dba"), ("lead", "leads")] {
        tokens += &entry(name, &format!("{name}-token-for-tests"), &["approvers", group]).unwrap();
    }
    let Fixture { server, backend, .. } = Fixture::new().await;
    let dba = server.caller("dba-1").await;
    let lead = server.caller("lead").await;

    server.reload(&policy_with_wipe_rule(dba_and_lead), &tokens).await;
    let old_id = backend.require_pending(wipe("w1")).await.id;
    dba.approve(&old_id).await;
    assert_eq!(lead.approve(&old_id).await.state(), ApprovalState::Approved);

    server.reload(&policy_with_wipe_rule(two_dbas), &tokens).await;
    let new_id = backend.require_pending(wipe("w1")).await.id;
    assert_eq!(dba.state(&old_id).await, ApprovalState::Cancelled);

    // The new request takes only the two DBAs' verdicts.
    assert_eq!(dba.approve(&new_id).await.verdicts[0].groups, ["tokens:dba"]);
    let by_lead = lead.decide(&new_id, Decision::Approve).await;
    assert_error(by_lead, Code::FailedPrecondition, "GROUP_REQUIRED");
    server.caller("dba-2").await.approve(&new_id).await;
    backend.require_approved(wipe("w1")).await;
}

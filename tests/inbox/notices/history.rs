//! How several endings combine.

use approval_api::names::WorkspaceId;
use approval_client::proto::{NoticeKind, NoticeScope, OperationResult, RequireApprovalRequest};
use approval_core::approval::Operation;
use serde_json::json;
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, request_with},
    samples::series::{execute, held},
    server::{ACTIONS, ServerBuilder, policy_text},
    service::{self, Service},
};

fn call(number: u32) -> RequireApprovalRequest {
    request_with("w1", "delete_workspace", json!({ "n": number }))
}

/// Each notice's kind, whether it is a warning, and the request that it links to.
async fn notices(reader: &Caller, id: &str) -> Vec<(NoticeKind, bool, String)> {
    let approval = reader.get(id).await.unwrap();
    approval
        .notices()
        .iter()
        .map(|one| (one.kind(), one.warning, one.approval_id.clone()))
        .collect()
}

#[tokio::test]
async fn denial_outlasts_a_lifted_one() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let denied = alice.deny(&held(&backend, call(1)).await).await.id;
    database.set_clock_offset("1 hour").await;
    let lifted = alice.deny(&held(&backend, call(1)).await).await.id;
    alice.lift(&lifted).await.unwrap();
    assert_eq!(
        notices(&alice, &held(&backend, call(1)).await).await,
        [(NoticeKind::DenialLifted, false, lifted), (NoticeKind::DeniedBefore, true, denied)]
    );
}

/// Revokes, questions and denies one request each for an operation, and waits out the cooldown.
/// Returns the id of the questioned request.
async fn reject_in_every_way(fixture: &Fixture, number: u32) -> String {
    let Fixture { database, backend, alice, .. } = fixture;
    alice.revoke(&held(backend, call(number)).await, "Not now").await.unwrap();
    let questioned = alice.ask_for_change(&held(backend, call(number)).await, "Why?").await;
    alice.deny(&held(backend, call(number)).await).await;
    database.set_clock_offset("1 hour").await;
    questioned.id
}

#[tokio::test]
async fn approved_run_ends_the_warnings_about_its_own_operation() {
    let fixture = Fixture::new().await;
    let Fixture { backend, alice, .. } = &fixture;
    let questioned = reject_in_every_way(&fixture, 1).await;

    let ran = execute(backend, alice, call(1)).await;

    // Only the comparison with a question stays, for 24 hours.
    let again = held(backend, call(1)).await;
    let expected = [
        (NoticeKind::ActionChangeRequested, true, questioned),
        (NoticeKind::AlreadyRan, true, ran),
    ];
    assert_eq!(notices(alice, &again).await, expected);
}

#[tokio::test]
async fn other_operations_keep_their_warnings_after_an_approved_run() {
    let fixture = Fixture::new().await;
    let Fixture { backend, alice, .. } = &fixture;
    reject_in_every_way(&fixture, 1).await;

    execute(backend, alice, call(1)).await;

    let other = alice.get(&held(backend, call(2)).await).await.unwrap();
    let kinds: Vec<_> = other.notices().iter().map(|notice| notice.kind()).collect();
    let expected = [
        NoticeKind::ActionChangeRequested,
        NoticeKind::RecentDenials,
        NoticeKind::RecentRevocation,
    ];
    assert_eq!(kinds, expected);
}

#[tokio::test]
async fn operations_own_endings_do_not_hide_older_ones_of_another_operation() {
    let fixture = Fixture::new().await;
    let Fixture { backend, alice, .. } = &fixture;
    let revoked = alice.revoke(&held(backend, call(2)).await, "Not now").await.unwrap().id;
    let denied = alice.deny(&held(backend, call(2)).await).await.id;
    let questioned = reject_in_every_way(&fixture, 1).await;

    let ran = execute(backend, alice, call(1)).await;

    let expected = [
        (NoticeKind::ActionChangeRequested, true, questioned),
        (NoticeKind::AlreadyRan, true, ran),
        (NoticeKind::RecentDenials, true, denied),
        (NoticeKind::RecentRevocation, true, revoked),
    ];
    assert_eq!(notices(alice, &held(backend, call(1)).await).await, expected);
}

#[tokio::test]
async fn operations_own_denials_are_not_counted_among_those_of_other_operations() {
    let fixture = Fixture::new().await;
    let Fixture { backend, alice, .. } = &fixture;
    reject_in_every_way(&fixture, 1).await;
    execute(backend, alice, call(1)).await;
    alice.deny(&held(backend, call(2)).await).await;

    let again = alice.get(&held(backend, call(1)).await).await.unwrap();

    let notice =
        again.notices().iter().find(|one| one.kind() == NoticeKind::RecentDenials).unwrap();
    assert!(!notice.message.contains("recent denials"), "{notice:?}");
}

#[tokio::test]
async fn later_rejection_of_a_variant_does_not_hide_the_operations_own() {
    let service = Service::new().await;
    let server = ServerBuilder::new(&service.database.url).start().await;
    let alice = server.caller("alice").await;
    let exact = service::call();
    let mut variant = service::call_under(ACTIONS, "delete_workspace", r#"{"header":1}"#);
    variant.operation.denial_hash = exact.operation.denial_hash;

    let mut expected = Vec::new();
    for call in [&exact, &variant] {
        let revoked = service.hold(call.clone()).await.to_string();
        alice.revoke(&revoked, "Not now").await.unwrap();
        expected.insert(0, (NoticeKind::RevokedBefore, true, revoked));

        let questioned = service.hold(call.clone()).await.to_string();
        alice.ask_for_change(&questioned, "Why?").await;
        expected.insert(0, (NoticeKind::ChangeRequested, true, questioned));
    }
    // Both were sent back, so this notice names neither.
    expected.insert(0, (NoticeKind::ActionChangeRequested, true, String::new()));
    let again = service.hold(exact).await.to_string();

    assert_eq!(notices(&alice, &again).await, expected);
}

#[tokio::test]
async fn operation_that_was_revoked_twice_has_one_warning() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    alice.revoke(&held(&backend, call(1)).await, "Not now").await.unwrap();
    let latest = alice.revoke(&held(&backend, call(1)).await, "Still not").await.unwrap().id;

    let again = held(&backend, call(1)).await;

    assert_eq!(notices(&alice, &again).await, [(NoticeKind::RevokedBefore, true, latest)]);
}

#[tokio::test]
async fn failure_before_the_operations_last_run_stays_a_warning_about_that_operation() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let failed = execute(&backend, &alice, call(1)).await;
    execute(&backend, &alice, call(1)).await;
    backend.report(&failed, OperationResult::Failed, "").await.unwrap();

    let again = alice.get(&held(&backend, call(1)).await).await.unwrap();

    let notice = again.notices().iter().find(|notice| notice.approval_id == failed).unwrap();
    assert!(notice.warning, "{notice:?}");
    assert_eq!(notice.scope(), NoticeScope::Operation);
}

#[tokio::test]
async fn actions_notice_stays_if_it_counts_a_denial_that_no_other_notice_names() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let sibling = alice.deny(&held(&backend, call(2)).await).await.id;
    let own = alice.deny(&held(&backend, call(1)).await).await.id;
    database.set_clock_offset("1 hour").await;
    assert_eq!(
        notices(&alice, &held(&backend, call(1)).await).await,
        [(NoticeKind::DeniedBefore, true, own), (NoticeKind::RecentDenials, true, sibling)]
    );
}

#[tokio::test]
async fn unknown_result_is_a_warning_but_only_a_note_for_a_command() {
    let policy =
        policy_text().add_key("actions.shell", inline("{ fields = { command = 'shell' } }"));
    let Fixture { backend, alice, .. } = Fixture::with_policy(&policy).await;
    for (action, is_warning) in [("delete_workspace", true), ("shell", false)] {
        let call =
            |n: u32| request_with("w1", action, json!({ "command": "terraform destroy", "n": n }));
        let ran = execute(&backend, &alice, call(1)).await;
        let retry = held(&backend, call(2)).await;
        let failed = (NoticeKind::EarlierRunFailed, is_warning, ran.clone());
        assert!(!notices(&alice, &retry).await.contains(&failed));
        backend.report(&ran, OperationResult::Unknown, "").await.unwrap();
        assert!(notices(&alice, &retry).await.contains(&failed));
    }
}

#[tokio::test]
async fn failure_outlasts_the_use_of_an_approval_from_before_its_report() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let failed = execute(&backend, &alice, call(1)).await;
    alice.approve(&held(&backend, call(0)).await).await;
    backend.report(&failed, OperationResult::Failed, "").await.unwrap();
    backend.ask(call(0)).await.unwrap();
    let retry = held(&backend, call(2)).await;
    assert_eq!(notices(&alice, &retry).await, [(NoticeKind::EarlierRunFailed, true, failed)]);
    execute(&backend, &alice, call(3)).await;
    assert_eq!(notices(&alice, &retry).await, []);
}

#[tokio::test]
async fn request_for_a_change_is_recognised_without_a_cooldown_and_after_an_erasure() {
    let policy = policy_text().add_key("actions.delete_workspace.deny_cooldown", "0s");
    let Fixture { database, backend, alice, .. } = Fixture::with_policy(&policy).await;
    let asked = alice.ask_for_change(&held(&backend, call(1)).await, "Why?").await.id;
    let again = held(&backend, call(1)).await;
    assert_eq!(notices(&alice, &again).await, [(NoticeKind::ChangeRequested, true, asked.clone())]);
    assert!(!alice.deny(&again).await.change_requested);
    super::scenes::erase(&database, &asked).await;
    assert!(alice.get(&asked).await.unwrap().change_requested);
}

#[tokio::test]
async fn list_cuts_a_quotation_to_200_characters() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let question = "é".repeat(2_000);
    alice.ask_for_change(&held(&backend, call(1)).await, &question).await;
    let again = held(&backend, call(1)).await;
    assert_eq!(alice.get(&again).await.unwrap().notices()[0].quote, question);
    assert_eq!(alice.newest().await.notices()[0].quote, "é".repeat(199) + "…");
}

#[tokio::test]
async fn variant_in_another_workspace_is_neither_linked_nor_quoted() {
    let service = Service::new().await;
    let mut call = service::call();
    let server = ServerBuilder::new(&service.database.url).start().await;
    let revoked = service.hold(call.clone()).await.to_string();
    server.caller("alice").await.revoke(&revoked, "confidential").await.unwrap();
    let Operation { action, context, requested_by, denial_hash, .. } = call.operation;
    let workspace = WorkspaceId::parse("tree").unwrap();
    call.operation =
        Operation { denial_hash, ..Operation::new(workspace, action, context, requested_by, None) };
    let id = service.hold(call).await.to_string();

    for (subject, may_read) in [("alice", true), ("tree-approver", false)] {
        let reader = server.caller(subject).await;
        for approval in [reader.get(&id).await.unwrap(), reader.newest().await] {
            let notice = &approval.notices()[0];
            assert!(notice.message.contains("a variant of this operation"), "{notice:?}");
            assert_eq!([notice.approval_id.is_empty(), notice.quote.is_empty()], [!may_read; 2]);
        }
    }
}

#[tokio::test]
async fn variant_elsewhere_in_the_readers_subtree_is_linked() {
    let service = Service::new().await;
    let server = ServerBuilder::new(&service.database.url).start().await;
    let mut call = service::call();
    let admin = server.caller("admin").await;
    admin.put_workspace("tree", "").await.unwrap();
    admin.put_workspace(call.operation.workspace_id.as_str(), "tree").await.unwrap();
    let revoked = service.hold(call.clone()).await.to_string();
    server.caller("alice").await.revoke(&revoked, "not today").await.unwrap();

    let Operation { action, context, requested_by, denial_hash, .. } = call.operation;
    let workspace = WorkspaceId::parse("tree").unwrap();
    call.operation =
        Operation { denial_hash, ..Operation::new(workspace, action, context, requested_by, None) };
    let id = service.hold(call).await.to_string();

    let approval = server.caller("tree-approver").await.get(&id).await.unwrap();
    assert_eq!(approval.notices()[0].approval_id, revoked);
}

//! A stricter policy applies at once: a verdict counts only while the policy and the tokens file
//! would let its approver give it.

use approval_client::proto::{ApprovalState, Decision};
use approval_engine::auth::tokens::entry;
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, assert_error, binding},
    program::Person,
    requests::{delete_workspace, mint_token},
    server::{ServerBuilder, policy_text, tokens_text},
};
use tonic::Code;

/// The tokens with one more, for Dave.
fn tokens_with_dave(groups: &[&str]) -> String {
    tokens_text() + &entry("dave", "dave-token-for-tests", groups).unwrap()
}

/// The policy in which Dave approves in a workspace.
fn policy_with_dave(workspace: &str) -> String {
    let scope = format!("workspaces = ['{workspace}'] \n actions = ['*']");
    policy_text() + &binding("approver", "dave", &scope)
}

/// Dave may approve in `root`, which is above `team`, `w1` and `w2`.
async fn start() -> (Fixture, Caller) {
    let fixture = Fixture::start_with(|server| {
        server.policy(&policy_with_dave("root")).tokens(&tokens_with_dave(&[]))
    })
    .await;
    fixture.admin.put_tree(&[("root", ""), ("team", "root"), ("w1", "team"), ("w2", "team")]).await;
    let dave = fixture.server.caller("dave").await;
    (fixture, dave)
}

/// Policies and tokens files that each take Dave's power away.
fn removals() -> [(String, String); 3] {
    [
        (policy_text(), tokens_with_dave(&[])),
        (policy_with_dave("elsewhere"), tokens_with_dave(&[])),
        (policy_with_dave("root"), tokens_text()),
    ]
}

async fn missing_approvers(reader: &Caller, id: &str) -> i32 {
    reader.get(id).await.unwrap().display_hints.unwrap().missing_approvers
}

#[tokio::test]
async fn approval_of_a_removed_approver_does_not_run() {
    let (Fixture { server, backend, .. }, dave) = start().await;

    for (policy, tokens) in removals() {
        server.reload(&policy_with_dave("root"), &tokens_with_dave(&[])).await;
        let approved_id = backend.obtain_approval(&dave, delete_workspace("w1")).await;

        server.reload(&policy, &tokens).await;

        let new_id = backend.require_pending(delete_workspace("w1")).await.id;
        assert_ne!(new_id, approved_id);
        let revoked = backend.get(&approved_id).await.unwrap();
        assert_eq!(revoked.state(), ApprovalState::Revoked);
        assert!(revoked.close_reason.contains("lacks the role there"), "{revoked:?}");
    }
}

#[tokio::test]
async fn show_explains_a_quorum_that_a_returned_role_has_completed() {
    let (Fixture { server, backend, alice, .. }, dave) = start().await;
    let id = backend.require_pending(mint_token("w1")).await.id;
    dave.approve(&id).await;
    server.reload(&policy_text(), &tokens_with_dave(&[])).await;
    alice.approve(&id).await;

    server.reload(&policy_with_dave("root"), &tokens_with_dave(&[])).await;

    let shown = Person::of("bob", server.address).runs(&["show", &id]).await;
    assert!(shown.out.contains("became enough only when the policy changed"), "{shown:?}");
}

#[tokio::test]
async fn verdict_of_a_removed_approver_does_not_complete_a_quorum() {
    let (Fixture { server, backend, alice, bob, .. }, dave) = start().await;

    for (policy, tokens) in removals() {
        server.reload(&policy_with_dave("root"), &tokens_with_dave(&[])).await;
        let id = backend.require_pending(mint_token("w1")).await.id;
        dave.approve(&id).await;

        server.reload(&policy, &tokens).await;

        assert_eq!(missing_approvers(&alice, &id).await, 2);
        assert_eq!(alice.approve(&id).await.state(), ApprovalState::Pending);
        assert_eq!(bob.approve(&id).await.state(), ApprovalState::Approved);
        backend.require_approved(mint_token("w1")).await;
    }
}

#[tokio::test]
async fn rotated_token_and_equivalent_bindings_void_nothing() {
    let (Fixture { server, backend, alice, .. }, dave) = start().await;
    let rotated = tokens_text() + &entry("dave", "daves-new-token-for-tests", &[]).unwrap();

    for (policy, tokens) in [
        (policy_with_dave("root"), rotated),
        (policy_with_dave("team"), tokens_with_dave(&[])),
        (policy_with_dave("*"), tokens_with_dave(&[])),
        (policy_text(), tokens_with_dave(&["approvers"])),
    ] {
        server.reload(&policy_with_dave("root"), &tokens_with_dave(&[])).await;
        backend.obtain_approval(&dave, delete_workspace("w1")).await;
        let pending_id = backend.require_pending(mint_token("w2")).await.id;
        dave.approve(&pending_id).await;

        server.reload(&policy, &tokens).await;

        backend.require_approved(delete_workspace("w1")).await;
        assert_eq!(missing_approvers(&alice, &pending_id).await, 1);
        assert_eq!(alice.approve(&pending_id).await.state(), ApprovalState::Approved);
        backend.require_approved(mint_token("w2")).await;
    }
}

#[tokio::test]
async fn server_with_a_stale_file_revokes_nothing_that_it_is_not_asked_to_use() {
    let (Fixture { database, backend, .. }, dave) = start().await;
    let id = backend.obtain_approval(&dave, delete_workspace("w1")).await;

    // This server does not know Dave yet.
    let stale = ServerBuilder::new(&database.url).start().await;
    stale.reload(&policy_text(), &tokens_text()).await;
    assert_eq!(stale.caller("alice").await.state(&id).await, ApprovalState::Approved);
    stale.drain().await;

    assert_eq!(backend.require_approved(delete_workspace("w1")).await.id, id);
}

#[tokio::test]
async fn token_that_has_left_a_required_group_no_longer_fills_its_place() {
    let policy = policy_with_dave("*")
        .add_key("actions.delete_workspace.approvers_from", inline("['tokens:dba']"));
    let Fixture { server, backend, .. } =
        Fixture::start_with(|server| server.policy(&policy).tokens(&tokens_with_dave(&["dba"])))
            .await;
    let dave = server.caller("dave").await;
    let id = backend.obtain_approval(&dave, delete_workspace("w1")).await;

    server.reload(&policy, &tokens_with_dave(&[])).await;

    backend.require_pending(delete_workspace("w1")).await;
    assert_eq!(backend.state(&id).await, ApprovalState::Revoked);
}

#[tokio::test]
async fn distrusted_ignores_case_but_bindings_do_not() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let approved_id = backend.obtain_approval(&alice, delete_workspace("w1")).await;
    let policy = policy_text().add_key("distrusted", inline("['tokens:ALICE']"))
        + &binding("approver", "Stranger", "workspaces = ['*'] \n actions = ['*']");

    server.reload(&policy, &tokens_text()).await;

    backend.until_state(&approved_id, ApprovalState::Revoked).await;
    let id = backend.require_pending(delete_workspace("w1")).await.id;
    for caller in [alice, server.caller("stranger").await] {
        let result = caller.decide(&id, Decision::Approve).await;
        assert_error(result, Code::PermissionDenied, "NOT_AN_APPROVER");
    }
}

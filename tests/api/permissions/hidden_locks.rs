//! Nobody can lock an approval that they may not see. These tests hold the log's lock, so a command
//! that reached a batch would time out.

use approval_client::proto::{Decision, OperationResult};
use test_support::{
    fixture::Fixture,
    harness::{Caller, assert_error},
    held_lock::HeldLock,
    requests::delete_workspace,
};
use tonic::Code;

async fn assert_report_is_not_found(requester: &Caller, id: &str) {
    let report = requester.report(id, OperationResult::Succeeded, "").await;
    assert_error(report, Code::NotFound, "APPROVAL_NOT_FOUND");
}

#[tokio::test]
async fn another_requester_is_refused_without_a_lock() {
    let Fixture { database, server, backend, .. } = Fixture::new().await;
    let other_backend = server.caller("backend-2").await;
    let id = backend.require_pending(delete_workspace("w1")).await.id;
    let _lock = HeldLock::on_log(&database, "default").await;

    assert_error(other_backend.withdraw(&id).await, Code::NotFound, "APPROVAL_NOT_FOUND");
    assert_report_is_not_found(&other_backend, &id).await;
}

#[tokio::test]
async fn approver_of_a_former_parent_is_refused_without_a_lock() {
    let Fixture { database, server, backend, admin, .. } = Fixture::new().await;
    let lead = server.caller("tree-approver").await;
    admin.put_tree(&[("tree", ""), ("branch", "tree")]).await;
    let id = backend.require_pending(delete_workspace("branch")).await.id;
    admin.put_workspace("branch", "").await.unwrap();
    let _lock = HeldLock::on_log(&database, "default").await;

    for decision in [Decision::Approve, Decision::Deny] {
        assert_error(lead.decide(&id, decision).await, Code::NotFound, "APPROVAL_NOT_FOUND");
    }
}

/// The server learns of the deletion from the first report's batch.
#[tokio::test]
async fn repeated_report_on_a_deleted_approval_is_refused_without_a_lock() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let id = backend.obtain_approval(&alice, delete_workspace("w1")).await;
    backend.require_approved(delete_workspace("w1")).await;
    let delete = "SET session_replication_role = replica;
        DELETE FROM approval_authority.approvals WHERE namespace = 'default'";
    database.execute(delete).await;
    assert_report_is_not_found(&backend, &id).await;

    let _lock = HeldLock::on_log(&database, "default").await;

    assert_report_is_not_found(&backend, &id).await;
}

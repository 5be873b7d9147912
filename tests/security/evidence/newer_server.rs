//! During a rolling upgrade, this server reads values that only a newer one knows.

use approval_client::proto::{
    ApprovalState, Cancellation, Outcome, RequireApprovalRequest, WatchApprovalsRequest, WatchStart,
};
use test_support::{
    harness::{assert_error, request},
    watch::{events, from},
};
use tonic::Code;

use super::SigningDeployment;

const NEWER_CAUSE: &str = r#"'{"cause": "QUOTA", "id": "eu-1", "limit": 3}'"#;

/// Leaves an approval in `w1` that was cancelled for [`NEWER_CAUSE`], followed by a pending one in
/// `w2`. Returns their ids.
async fn cancel_for_newer_cause(site: &SigningDeployment) -> (String, String) {
    let server = site.server().await;
    let backend = server.caller("backend").await;
    let admin = server.caller("admin").await;
    admin.put_workspace("parent", "").await.unwrap();
    admin.put_workspace("w1", "").await.unwrap();
    let cancelled = backend.require_pending_id("w1", "delete_workspace").await;
    admin.put_workspace("w1", "parent").await.unwrap();
    let pending = backend.require_pending_id("w2", "delete_workspace").await;
    site.until_signed().await;
    let replace = format!(
        "SET session_replication_role = replica;
        UPDATE approval_authority.approvals SET cancellation = {NEWER_CAUSE} WHERE state = 'CANCELLED';
        UPDATE approval_authority.events SET cancellation = {NEWER_CAUSE} WHERE state = 'CANCELLED'"
    );
    site.database.execute(&replace).await;
    (cancelled, pending)
}

#[tokio::test]
async fn unknown_cancellation_cause_is_shown_as_unspecified() {
    let site = SigningDeployment::new().await;
    let (cancelled, pending) = cancel_for_newer_cause(&site).await;
    let server = site.server().await;
    let viewer = server.caller("viewer").await;

    let read = viewer.get(&cancelled).await.unwrap();
    let listed = viewer.listed().await;
    let streamed = events(&viewer, from(WatchStart::Oldest), 3).await;
    for approval in [&read, &listed[1], streamed[1].approval().unwrap()] {
        assert_eq!(approval.state(), ApprovalState::Cancelled);
        assert_eq!(approval.cancellation, Some(Cancellation::default()));
    }
    let other =
        WatchApprovalsRequest { workspace_ids: vec!["w2".to_owned()], ..from(WatchStart::Oldest) };
    assert_eq!(events(&viewer, other, 1).await[0].approval().unwrap().id, pending);

    let backend = server.caller("backend").await;
    let named =
        RequireApprovalRequest { approval_id: cancelled, ..request("w1", "delete_workspace") };
    assert_error(backend.ask(named).await, Code::FailedPrecondition, "NOT_APPROVED");
    assert_eq!(backend.require("w1", "delete_workspace").await.outcome(), Outcome::Pending);
    let kept = format!(
        "SELECT count(*) FROM approval_authority.approvals WHERE cancellation = {NEWER_CAUSE}"
    );
    assert_eq!(site.database.count(&kept).await, 1);
}

#[tokio::test]
async fn audit_and_receipt_ask_for_a_newer_version() {
    let site = SigningDeployment::new().await;
    let (cancelled, pending) = cancel_for_newer_cause(&site).await;

    let audit = site.run(&["audit"]).await;
    assert_eq!(audit.status.code(), Some(2), "{audit:?}");
    assert!(String::from_utf8_lossy(&audit.stdout).contains("use a newer version"), "{audit:?}");

    let receipt = site.run(&["receipt", &cancelled]).await;
    assert!(!receipt.status.success());
    assert!(
        String::from_utf8_lossy(&receipt.stderr).contains("use a newer version"),
        "{receipt:?}"
    );
    assert!(site.run(&["receipt", &pending]).await.status.success());

    let store = site.database.owners_store();
    let tree = site.until_signed().await;
    let erased = store.erase(&tree.namespace, cancelled.parse().unwrap()).await;
    assert!(erased.unwrap_err().to_string().contains("use a newer version"));
}

#[tokio::test]
async fn unknown_state_fails_closed() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let backend = server.caller("backend").await;
    let approved = backend.require_pending_id("w1", "delete_workspace").await;
    server.caller("alice").await.approve(&approved).await;
    let suspend = "SET session_replication_role = replica;
        DO $$ DECLARE name text; BEGIN
            FOR name IN SELECT conname FROM pg_constraint
                WHERE conrelid = 'approval_authority.approvals'::regclass AND contype = 'c'
            LOOP
                EXECUTE format('ALTER TABLE approval_authority.approvals DROP CONSTRAINT %I', name);
            END LOOP;
        END $$;
        UPDATE approval_authority.approvals SET state = 'SUSPENDED'";
    site.database.execute(suspend).await;

    let asked = backend.ask(request("w1", "delete_workspace")).await;
    assert_eq!(asked.unwrap_err().code(), Code::Internal);
    assert_eq!(backend.get(&approved).await.unwrap_err().code(), Code::Internal);
}

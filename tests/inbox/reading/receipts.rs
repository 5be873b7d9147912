//! Who may download a receipt.

use super::*;

/// A receipt's proofs have the names of all workspaces that were asked.
#[tokio::test]
#[ignore = "slow"]
async fn receipt_requires_access_to_every_workspace_that_was_asked() {
    let key = tempfile::tempdir().unwrap();
    new_key(key.path()).await;
    let payments = r#"
        [[bindings]]
        role = "approver"
        principals = ["corp:carol"]
        workspaces = ["payments"]
        actions = ["*"]
"#;
    let site = OidcInbox::with(payments, &config_with_key_in(key.path())).await;
    let admin = site.process.caller("admin").await;
    for (workspace, parent) in [("org", ""), ("payments", "org"), ("w1", "payments")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }

    let held = site.request("w1", "delete_workspace").await;
    let page = format!("/approvals/{held}");
    let link = ["Download the receipt"];
    let bob = site.process.caller("bob").await;
    let denied = bob.deny(&site.request("w1", "secret_write").await).await.id;

    let carol = Reader::new(&site, "carol", &[]).await;
    check(&carol.read(&format!("/approvals/{denied}")).await, &link, &[]);
    check(&carol.read(&page).await, &["Approve once"], &link);

    site.database.set_clock_offset("2 hours").await;
    let escalated =
        "SELECT count(*) FROM approval_authority.approvals AS a WHERE a.escalated_to = 'org'";
    site.database.until_count(escalated, 1..).await;

    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    bob.deny(&held).await;
    check(&alice.read(&page).await, &link, &[]);

    let carol = Reader::new(&site, "carol", &[]).await;
    check(&carol.read(&page).await, &["Delete workspace <bdi>w1</bdi>"], &link);
    let receipt = carol.client.get(site.url(&format!("{page}/receipt")));
    assert_eq!(carol.send(receipt).await.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
#[ignore = "slow"]
async fn receipt_of_a_moved_workspace_requires_access_to_its_former_parent() {
    let key = tempfile::tempdir().unwrap();
    new_key(key.path()).await;
    let lead = "
        [[bindings]]
        role = 'viewer'
        principals = ['corp:carol']
        workspaces = ['org']
";
    let site = OidcInbox::with(lead, &config_with_key_in(key.path())).await;
    let admin = site.process.caller("admin").await;
    for (workspace, parent) in [("org", ""), ("staging", "org"), ("w1", "staging")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }
    let page = format!("/approvals/{}", site.request("w1", "delete_workspace").await);
    admin.put_workspace("w1", "org").await.unwrap();
    let signed = "SELECT count(*) FROM approval_authority.trees WHERE signed_size = 6";
    site.database.until_count(signed, 1..).await;
    let carol = Reader::new(&site, "carol", &[]).await;
    let receipt = || carol.client.get(site.url(&format!("{page}/receipt")));
    check(&carol.read(&page).await, &["Download the receipt"], &[]);
    assert_eq!(carol.send(receipt()).await.0, StatusCode::OK);

    admin.put_workspace("staging", "").await.unwrap();
    assert_eq!(carol.send(receipt()).await.0, StatusCode::NOT_FOUND);
}

/// A receipt has the approvers' aliases.
#[tokio::test]
async fn requester_who_sees_only_their_own_requests_gets_no_receipt() {
    let key = tempfile::tempdir().unwrap();
    new_key(key.path()).await;
    let roles = r#"
        [[bindings]]
        role = 'requester'
        principals = ['corp:carol']
        workspaces = ['*']
        [[bindings]]
        role = 'viewer'
        principals = ['corp:carol']
        workspaces = ['own']
"#;
    let site = OidcInbox::with(roles, &config_with_key_in(key.path())).await;
    let token = site.provider.api_token(json!({ "sub": "carol" }));
    let requester = test_support::harness::Caller::with_token(site.process.address, &token).await;
    let carol = Reader::new(&site, "carol", &[]).await;

    for (workspace, has_receipt) in [("own", true), ("other", false)] {
        let held = requester.require_pending_id(workspace, "delete_workspace").await;
        site.process.caller("bob").await.deny(&held).await;
        let page = carol.read(&format!("/approvals/{held}")).await;
        assert_eq!(page.contains("Download the receipt"), has_receipt, "{page}");
    }
}

//! A session keeps the names from its login, to recognise the person behind an opaque subject.

use serde_json::json;
use test_support::{
    database::Database,
    edit::Edit,
    oidc_inbox::{APPROVERS, OidcInbox},
    page_reader::{Reader, check},
    requests::{delete_workspace, for_person},
    server::policy_text,
};

#[tokio::test]
async fn address_from_the_userinfo_prevents_a_self_approval() {
    let site = OidcInbox::new().await;
    let own = site.backend.require_pending(for_person("sam", delete_workspace("w1"))).await.id;
    let other = site.backend.require_pending(for_person("kim", delete_workspace("w2"))).await.id;
    // A name that Sam has chosen doesn't take the place of his address.
    let claims = json!({ "preferred_username": "zorro", "email": null });
    *site.provider.userinfo.lock() = json!({ "sub": "00u1", "email": "sam@example.com" });

    let sam = Reader::with_claims(&site, "00u1", &claims).await;

    let page = sam.read(&format!("/approvals/{own}")).await;
    check(&page, &["requested for you", "list you both"], &["Approve once", "sam@example.com"]);
    let page = sam.read(&format!("/approvals/{other}")).await;
    check(&page, &["Approve once"], &["sam@example.com"]);
}

#[tokio::test]
async fn page_explains_to_an_approver_without_a_name() {
    let site = OidcInbox::new().await;
    let id = site.backend.require_pending(for_person("kim", delete_workspace("w1"))).await.id;
    let nameless = Reader::with_claims(&site, "00u1", &json!({ "email": null })).await;

    let page = nameless.read(&format!("/approvals/{id}")).await;

    check(&page, &["add the claim email", "alias_claim", "[[people]]"], &["Approve once"]);
    check(&page, &["Deny"], &[]);
}

#[tokio::test]
async fn userinfo_has_the_groups_if_the_principal_is_from_another_claim() {
    let configure = |config: String| config.add_key("auth.jwt.corp.subject_claim", "oid");
    let site =
        OidcInbox::start(Database::new().await, &(policy_text() + APPROVERS), configure).await;
    site.request("w1", "delete_workspace").await;
    *site.provider.userinfo.lock() = json!({ "sub": "pairwise", "groups": ["approvers"] });

    let claims = json!({ "sub": "pairwise", "oid": "7", "groups": null });
    let reader = Reader::with_claims(&site, "7", &claims).await;

    check(&reader.read("/").await, &["1 request to review"], &[]);
}

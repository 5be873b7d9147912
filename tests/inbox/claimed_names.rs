//! A session keeps the names from its login, to recognise the person behind an opaque subject.

use reqwest::{StatusCode, header};
use serde_json::json;
use test_support::{
    database::Database,
    edit::Edit,
    oidc_inbox::{APPROVERS, OidcInbox},
    page_reader::{Reader, check, client, cookie},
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
async fn addresses_of_the_token_and_of_the_userinfo_both_count() {
    let site = OidcInbox::new().await;
    // More addresses than a session keeps.
    let addresses: Vec<_> = (1..9).map(|number| format!("paula{number}@corp.example")).collect();
    *site.provider.userinfo.lock() = json!({ "sub": "00u1", "email": addresses });

    let paula = Reader::with_claims(&site, "00u1", &json!({ "email": "e1@tenant.example" })).await;

    for address in ["paula1@corp.example", "e1@tenant.example"] {
        let own = site.backend.require_pending(for_person(address, delete_workspace("w1"))).await;
        let page = paula.read(&format!("/approvals/{}", own.id)).await;
        check(&page, &["requested for you"], &["Approve once"]);
    }
}

#[tokio::test]
async fn complete_token_signs_in_without_a_warning_if_the_userinfo_fails() {
    let site = OidcInbox::new().await;
    let id = site.request("w1", "delete_workspace").await;
    *site.provider.next_failure.lock() = Some(("/userinfo", StatusCode::BAD_GATEWAY, "away"));

    let response = Reader::logs_in(&site, "alice", &json!({})).await;

    assert!(site.provider.next_failure.lock().is_none(), "the userinfo was not requested");
    assert_eq!(response.status(), StatusCode::SEE_OTHER);
    let page = client().get(site.url(&format!("/approvals/{id}")));
    let page = page.header(header::COOKIE, cookie(&response)).send().await.unwrap();
    check(&page.text().await.unwrap(), &["Approve once"], &[]);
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

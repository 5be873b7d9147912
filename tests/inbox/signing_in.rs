//! Sign-ins that the provider refuses or leaves incomplete, and people who lack a role.

use reqwest::StatusCode;
use serde_json::json;
use test_support::{
    browser::{Browser, PHONE},
    metrics::until_failing,
    oidc_inbox::OidcInbox,
    page_reader::check,
};

/// Makes Alice an approver of one namespace and one workspace, whatever her groups.
fn alice_approves(namespace: &str, workspace: &str) -> String {
    format!(
        "[[bindings]]
        role = 'approver'
        principals = ['corp:alice']
        namespaces = ['{namespace}']
        workspaces = ['{workspace}']
        actions = ['*']"
    )
}

/// Alice follows a request's link. Her groups are only in the userinfo, which fails once.
async fn log_in_while_userinfo_fails(site: &OidcInbox, browser: &mut Browser) {
    *site.provider.forged.lock() = json!({ "groups": null, "email": null });
    *site.provider.userinfo.lock() = json!({ "sub": "alice", "groups": ["approvers"] });
    *site.provider.next_failure.lock() = Some(("/userinfo", StatusCode::BAD_GATEWAY, "away"));

    let id = site.request("w1", "delete_workspace").await;
    browser.open(&site.url(&format!("/approvals/{id}"))).await;
    browser.press("link", "Log in as alice").await;
}

async fn sessions(site: &OidcInbox) -> i64 {
    site.database.count("SELECT count(*) FROM approval_authority.sessions").await
}

async fn try_again(browser: &mut Browser, link: &str) {
    browser.press("link", link).await;
    browser.press("link", "Log in as alice").await;
    browser.see("Delete workspace w1?").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn sign_in_fails_if_her_only_role_is_in_the_unreadable_userinfo() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;

    log_in_while_userinfo_fails(&site, &mut browser).await;

    browser.see("Sign-in failed").await;
    assert_eq!(sessions(&site).await, 0);
    try_again(&mut browser, "Try again").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn person_with_a_role_is_told_that_her_groups_could_not_be_read() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(&alice_approves("default", "other")).await;

    log_in_while_userinfo_fails(&site, &mut browser).await;

    browser.see("Your groups could not be read").await;
    assert_eq!(sessions(&site).await, 1);
    try_again(&mut browser, "Try again").await;
}

/// Her address is only in the userinfo, so the request could be her own.
#[tokio::test]
#[ignore = "needs Chromium"]
async fn person_whose_address_could_not_be_read_cannot_approve() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(&alice_approves("default", "*")).await;

    log_in_while_userinfo_fails(&site, &mut browser).await;

    browser.see("you cannot approve until you sign in again").await;
    let approvers = "SELECT count(*) FROM approval_authority.sessions WHERE may_approve";
    assert_eq!(site.database.count(approvers).await, 0);
    try_again(&mut browser, "Try again").await;
    assert_eq!(site.database.count(approvers).await, 1);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn person_who_has_joined_a_group_can_sign_in_and_return_to_the_link() {
    let with_role = alice_approves("default", "other");
    for (policy, refusal) in
        [("", "Your groups are corp:staff"), (with_role.as_str(), "Request not found")]
    {
        let mut browser = Browser::new(PHONE).await;
        let site = OidcInbox::with_policy(policy).await;
        let id = site.request("w1", "delete_workspace").await;
        *site.provider.forged.lock() = json!({ "groups": ["staff"] });
        site.log_in(&mut browser, "alice", &format!("/approvals/{id}")).await;
        browser.see(refusal).await;

        *site.provider.forged.lock() = json!({ "groups": ["staff", "approvers"] });
        try_again(&mut browser, "Joined a group? Sign in again").await;
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn page_without_a_role_has_her_alias_her_groups_and_a_way_out() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::with_alias_claim().await;
    *site.provider.forged.lock() =
        json!({ "groups": ["staff"], "email": "ann@corp.example", "email_verified": true });
    site.log_in(&mut browser, "nobody", "/").await;

    check(&browser.text().await, &["corp:nobody", "ann@corp.example", "corp:staff"], &[]);
    browser.check().await;
    browser.press("button", "Sign out").await;
    browser.see("You are signed out").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn person_with_one_empty_namespace_lands_there_and_is_not_shown_its_name() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(&alice_approves("acme", "*")).await;
    *site.provider.forged.lock() = json!({ "groups": [] });

    site.log_in(&mut browser, "alice", "/").await;

    assert_eq!(browser.run("return page.url()").await, site.url("/?namespace=acme"));
    check(&browser.text().await, &["No requests to review"], &["acme"]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn login_without_auth_time_is_explained() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy("[actions.wipe]\nconfirm = 'login'").await;
    let id = site.request("w1", "wipe").await;
    *site.provider.forged.lock() = json!({ "auth_time": null });
    site.log_in(&mut browser, "alice", &format!("/approvals/{id}")).await;

    browser.press("link", "Sign in again to decide").await;
    browser.press("link", "Log in as alice").await;

    browser.see("The provider did not confirm your login").await;
    browser.see("Your operator can make the provider send the claim auth_time").await;
    browser.press("link", "Continue").await;
    check(&browser.text().await, &["Wipe in w1"], &["Approve once"]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn refusal_shows_the_description_of_the_provider_as_text() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    browser.open(&site.url("/login")).await;

    let refuse = "const asked = new URL(page.url()).searchParams;
        const error_description = 'User is not assigned to <b>the client</b>.';
        const answer = new URLSearchParams({ state: asked.get('state'), error: 'access_denied', error_description });
        await page.goto(`${asked.get('redirect_uri')}?${answer}`)";
    browser.run(refuse).await;

    browser.see("access_denied: User is not assigned to <b>the client</b>.").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn any_401_from_the_token_endpoint_is_logged_and_raises_an_alert() {
    let mut browser = Browser::new(PHONE).await;
    let mut site = OidcInbox::new().await;
    let admin = site.process.admin().await;
    *site.provider.next_failure.lock() =
        Some(("/token", StatusCode::UNAUTHORIZED, "unauthorized_client"));

    browser.open(&site.url("/")).await;
    browser.press("link", "Log in as alice").await;

    browser.see("unauthorized_client").await;
    site.process.logs("unauthorized_client").await;
    until_failing(admin, "oidc_client_secret").await;
}

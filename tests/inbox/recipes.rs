//! The recipes of `docs/guides/deployments.md`, as an approver meets them on a phone.

use approval_client::proto::{Decision, OperationResult, Outcome, RequireApprovalRequest};
use serde_json::json;
use test_support::{
    browser::{Browser, PHONE},
    documents::recipe,
    harness::{assert_error, request},
    notify::{Endpoint, until_followed},
    oidc_inbox::OidcInbox,
    receiver::Receiver,
    requests::with_reason,
    samples::{
        budgets::{refund, use_190},
        series::{HEADING, WARNING, deploy, execute},
    },
};
use tonic::Code;

/// A site that sends one type of event to a chat.
pub(super) async fn with_chat(policy: &str, event: &str) -> (OidcInbox, Receiver, Endpoint) {
    let chat = Receiver::new().await;
    let endpoint = Endpoint::new(
        "team",
        "slack",
        &format!("http://{}/", chat.address),
        &format!("events = [{event:?}]"),
    );
    let site = OidcInbox::with(policy, &endpoint.config).await;
    until_followed(&site.database, "team").await;
    (site, chat, endpoint)
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn page_says_first_that_a_request_is_stale_or_over_budget() {
    // Without scripts, a page stays as it was loaded.
    let mut browser = Browser::with(PHONE, json!({ "javaScriptEnabled": false })).await;
    let (site, mut chat, _endpoint) =
        with_chat(&(recipe(HEADING) + &recipe("Budgets")), "MARKED_STALE").await;
    let older = site.backend.require_pending(deploy("api", 41)).await.id;
    site.log_in(&mut browser, "bob", &format!("/approvals/{older}")).await;
    execute(&site.backend, &site.process.caller("alice").await, deploy("api", 42)).await;
    let message = chat.next().await.json().to_string();
    assert!(message.find(WARNING).expect(&message) < message.find("Requested by").expect(&message));
    let approve = "await page.getByRole('button', { name: 'Approve once' }).press('Enter')";
    browser.run(approve).await;
    browser.see("ran after you opened the page").await;
    browser.picture("replaced").await;
    let text = browser.text().await;
    assert!(text.find(WARNING).expect(&text) < text.find("Parameters").expect(&text));
    browser.run(approve).await;
    browser.see("Approved, not used yet").await;

    use_190(&site.backend).await;
    browser.open(&site.ask(refund("w1", 15.0)).await.url).await;
    browser.see("Over budget: 15 EUR requested, 10 of 200 left.").await;
    browser.picture("beyond-the-budget").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn page_that_refreshes_itself_does_not_confirm_a_run_for_the_approver() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::with(&recipe(HEADING), "").await;
    let older = site.backend.require_pending(deploy("api", 41)).await.id;
    site.log_in(&mut browser, "bob", &format!("/approvals/{older}")).await;
    execute(&site.backend, &site.process.caller("alice").await, deploy("api", 42)).await;
    browser.see(WARNING).await;
    browser.press("button", "Approve once").await;
    browser.see("ran after you opened the page").await;
    browser.press("button", "Approve once").await;
    browser.see("Approved, not used yet").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn message_about_a_fresh_request_says_that_the_last_run_failed() {
    let (site, mut chat, _endpoint) = with_chat(&recipe(HEADING), "REQUESTED").await;
    let alice = site.process.caller("alice").await;
    let approval_id = execute(&site.backend, &alice, deploy("api", 42)).await;
    site.backend.report(&approval_id, OperationResult::Failed, "").await.unwrap();
    site.ask(deploy("api", 7)).await;
    let message = loop {
        let message = chat.next().await.json().to_string();
        if message.contains("v7") {
            break message;
        }
    };
    let last_run = "Last run for this service: Deploy api v42 to prod";
    assert!(message.contains(last_run) && message.contains("It failed."), "{message}");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn break_glass_approval_is_visible_to_everybody() {
    let mut browser = Browser::new(PHONE).await;
    let (site, mut chat, _endpoint) = with_chat(&recipe("Emergency deployments"), "APPROVED").await;

    let asked = |reason| RequireApprovalRequest {
        on_behalf_of: "alice".to_owned(),
        context: deploy("api", 42).context,
        ..with_reason(reason, request("prod", "emergency_deploy"))
    };

    assert_error(site.backend.ask(asked("")).await, Code::InvalidArgument, "FIELD_INVALID");

    let held = site.backend.require_pending(asked("checkout is down")).await.id;
    let by_token = site.process.caller("alice").await.decide(&held, Decision::Approve).await;
    assert_error(by_token, Code::PermissionDenied, "LOGIN_REQUIRED");

    site.log_in(&mut browser, "alice", "/").await;
    browser.open(&site.url(&format!("/approvals/{held}"))).await;
    browser.see("High severity").await;
    browser.press("link", "Sign in again to decide").await;
    browser.press("link", "Log in as alice").await;
    browser.press("button", "Approve once").await;
    browser.see("Approved, not used yet").await;

    assert!(chat.next().await.json().to_string().contains("without a second person"));
    assert_eq!(site.ask(asked("checkout is down")).await.outcome(), Outcome::Approved);
}

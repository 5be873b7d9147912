//! Text that somebody is typing while the request changes.

use approval_client::proto::ApprovalState;
use test_support::{
    browser::{Browser, DESKTOP},
    oidc_inbox::OidcInbox,
};

const OBJECTION: &str = "No, we have no backup!";

/// Alice starts an objection, with the caret before its last character. Returns the request's id.
async fn start_typing(site: &OidcInbox, browser: &mut Browser, action: &str) -> String {
    // As a shortcut, "k" would open one of the neighbours.
    site.request("before", "secret_write").await;
    let id = site.request("w1", action).await;
    site.request("after", "secret_write").await;

    site.log_in(browser, "alice", &format!("/approvals/{id}")).await;
    browser.start_denial("No, we have no!").await;
    browser.run("await page.keyboard.press('ArrowLeft')").await;
    id
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn objection_survives_approvals_and_revokes_them() {
    let mut browser = Browser::new(DESKTOP).await;
    let site = OidcInbox::with_policy("[actions.wipe]\napprovals_required = 2").await;
    let id = start_typing(&site, &mut browser, "wipe").await;

    site.process.caller("bob").await.approve(&id).await;
    browser.see("as discussed").await;
    browser.run("await page.keyboard.type(' bac')").await;
    site.process.caller("carol").await.approve(&id).await;
    browser.see("Revoke this approval").await;
    browser.run("await page.keyboard.type('kup')").await;
    browser.picture("overtaken-objection").await;
    browser.press("button", "Revoke").await;

    let revoked = site.backend.until_state(&id, ApprovalState::Revoked).await;
    assert_eq!(revoked.close_reason, OBJECTION);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn objection_is_kept_but_never_becomes_a_reason_to_lift_a_denial() {
    let mut browser = Browser::new(DESKTOP).await;
    let site = OidcInbox::new().await;
    let id = start_typing(&site, &mut browser, "delete_workspace").await;
    let bob = site.process.caller("bob").await;

    bob.deny(&id).await;
    browser.see("Lift this denial").await;
    browser.run("await page.keyboard.type(' bac')").await;
    assert_eq!(browser.run("return await page.inputValue('#change-reason')").await, "");
    bob.lift(&id).await.unwrap();
    browser.see("a mistake").await;
    browser.run("await page.keyboard.type('kup')").await;

    let unsent = "return await page.getByLabel('the form is gone').inputValue()";
    assert_eq!(browser.run(unsent).await, OBJECTION);
    browser.picture("unsent-objection").await;
    browser.check().await;
}

//! The result of a group's form, and the way back from it.

use approval_client::proto::Decision;
use serde_json::json;
use test_support::{oidc_inbox::OidcInbox, page_reader::check};

use super::{
    GROUP, POLICY, all, request_previews,
    tab::{Tab, without_script},
    verdicts,
};

/// Opens a row, presses Back, and reloads. The browser must never need the form for that.
async fn check_result_stays(tab: &mut Tab, id: &str, shown: &[&str]) {
    check(&tab.browser.text().await, shown, &[]);
    assert_eq!(tab.evaluate("location.pathname").await, "/decided");
    tab.open_request(id).await;
    tab.back().await;
    check(&tab.browser.text().await, shown, &[]);
    tab.go("location.reload()").await;
    check(&tab.browser.text().await, shown, &[]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn result_has_an_address_even_without_a_script() {
    let mut tab = Tab::new(without_script()).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let ids = request_previews(&site, 140).await;
    tab.log_in(&site, GROUP).await;

    for id in &ids[..3] {
        tab.toggle(id).await;
    }
    site.process.caller("bob").await.approve(&ids[1]).await;
    tab.deny().await;
    let shown = ["2 of 3 decisions recorded", "preview-1002", "was already approved", "Your text"];
    check_result_stays(&mut tab, &ids[0], &shown).await;
    assert_eq!(tab.evaluate("document.querySelector('textarea').value").await, "no");

    // This address is too long for a header.
    tab.browser.open(&site.url(GROUP)).await;
    tab.start_denial("none of them").await;
    tab.press(".deny-all").await;
    tab.browser.run("await page.waitForURL(/decided/)").await;
    check_result_stays(&mut tab, &ids[3], &["137 of 137 decisions recorded"]).await;
    tab.back().await;
    assert_eq!(tab.evaluate("location.pathname").await, "/");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn back_warns_only_about_the_decisions_of_others() {
    const WARNING: &str = "that you selected";
    let mut tab = Tab::new(json!({})).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let ids = request_previews(&site, 9).await;
    let bob = site.process.caller("bob").await;
    tab.log_in(&site, GROUP).await;

    for id in &ids[..2] {
        tab.toggle(id).await;
    }
    tab.deny().await;
    tab.back().await;
    check(&tab.browser.text().await, &["7 requests"], &[WARNING]);
    assert_eq!(tab.reason().await, "", "the server has this text");

    // She decides one of her selection on its own page, and Bob decides the other.
    for id in &ids[2..4] {
        tab.toggle(id).await;
    }
    tab.open_request(&ids[2]).await;
    tab.deny().await;
    bob.deny(&ids[3]).await;
    tab.go("history.go(-2)").await;
    check(&tab.browser.text().await, &["1 request that you selected is no longer"], &[]);

    // A form of which nothing was recorded keeps its result and its text, too.
    for id in &ids[4..6] {
        tab.toggle(id).await;
        bob.deny(id).await;
    }
    tab.deny().await;
    check_result_stays(&mut tab, &ids[4], &["0 of 2 decisions recorded", "Your text"]).await;
    assert_eq!(verdicts(&site).await, all(Decision::Deny, &ids[..3]));
}

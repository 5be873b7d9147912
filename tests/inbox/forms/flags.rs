//! Neither a search nor the approval of its neighbours lets "Select all" tick an outlier.

use serde_json::json;
use test_support::{
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
};

use super::{GROUP, POLICY, request_previews, set, tab::Tab};

const FLAG: &str = "Unlike the rest: workspace orders-prod";

#[tokio::test]
#[ignore = "needs Chromium"]
async fn outlier_keeps_its_flag_after_a_search_and_after_approvals() {
    let mut tab = Tab::new(json!({})).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let previews = request_previews(&site, 25).await;
    let odd = site.request("orders-prod", "wipe").await;
    tab.log_in(&site, "/").await;

    for narrowed in ["words=prod", "workspace=orders-prod"] {
        for list in [format!("/?{narrowed}"), format!("{GROUP}&{narrowed}")] {
            tab.browser.open(&site.url(&list)).await;
            check(&tab.browser.text().await, &[FLAG], &["preview-", "Select all"]);
        }
    }

    tab.browser.open(&site.url(GROUP)).await;
    tab.press(".select-all").await;
    assert_eq!(tab.ticked().await, set(&previews));
    tab.approve().await;

    let later = [site.request("preview-2000", "wipe").await];
    tab.browser.open(&site.url(GROUP)).await;
    tab.press(".select-all").await;
    assert_eq!(tab.ticked().await, set(&later));
    check(&tab.browser.text().await, &[FLAG], &[]);
    tab.browser.picture("flag-after-approvals").await;

    tab.open_request(&odd).await;
    check(&tab.browser.text().await, &[FLAG, "recently approved"], &[]);
}

#[tokio::test]
async fn only_visible_approvals_of_the_last_hour_are_compared() {
    let only_orders = "
        [[bindings]]
        role = 'approver'
        principals = ['corp:noor']
        workspaces = ['orders-prod']
        actions = ['*']";
    let site = OidcInbox::with_policy(&format!("{POLICY}{only_orders}")).await;
    let bob = site.process.caller("bob").await;
    site.request("orders-prod", "wipe").await;
    let previews = request_previews(&site, 3).await;

    // What counts is the time of the approval, not that of the request.
    site.database.set_clock_offset("5 hours").await;
    for id in &previews {
        bob.approve(id).await;
    }
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let noor = Reader::new(&site, "noor", &[]).await;
    let outlast_the_clock = "UPDATE approval_authority.sessions
        SET create_time = now() + interval '1 year', use_time = now() + interval '1 year'";
    site.database.execute(outlast_the_clock).await;
    check(&alice.read("/").await, &[FLAG], &[]);
    check(&noor.read("/").await, &["orders-prod"], &["Unlike the rest"]);

    site.database.set_clock_offset("6 hours 5 minutes").await;
    check(&alice.read("/").await, &["orders-prod"], &["Unlike the rest"]);
}

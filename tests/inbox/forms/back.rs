//! The Back button never moves a tick to another request.

use approval_client::proto::Decision;
use serde_json::{Value, json};
use test_support::oidc_inbox::OidcInbox;

use super::{
    GROUP, POLICY, all, request_previews, set,
    tab::{Tab, without_script},
    verdicts,
};

/// Without a script, a page that was loaded again has no ticks, and she sets them again.
async fn check_selection(tab: &mut Tab, chosen: &[String], is_restored: bool) {
    if !tab.has_script && !is_restored {
        assert_eq!(tab.ticked().await, set(&[]));
        for id in chosen {
            tab.toggle(id).await;
        }
    }
    assert_eq!(tab.ticked().await, set(chosen));
}

pub async fn arrival_in_a_group(settings: Value) {
    let mut tab = Tab::new(settings).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let ids = request_previews(&site, 8).await;
    tab.log_in(&site, GROUP).await;
    for id in &ids[..5] {
        tab.toggle(id).await;
    }

    tab.open_request(&ids[0]).await;
    site.request("customers-prod", "wipe").await;
    let is_restored = tab.back().await;

    check_selection(&mut tab, &ids[..5], is_restored).await;
    tab.approve().await;
    assert_eq!(verdicts(&site).await, all(Decision::Approve, &ids[..5]));

    // From the result page, the other requests have moved up to where the ticks were.
    if !tab.back().await {
        assert_eq!(tab.ticked().await, set(&[]));
    }
}

pub async fn decision_in_the_inbox(settings: Value) {
    let mut tab = Tab::new(settings).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let mut ids = request_previews(&site, 2).await;
    for workspace in ["w1", "w2"] {
        ids.push(site.request(workspace, "secret_write").await);
    }
    tab.log_in(&site, "/").await;
    for id in &ids[1..3] {
        tab.toggle(id).await;
    }

    tab.open_request(&ids[0]).await;
    site.process.caller("bob").await.deny(&ids[0]).await;
    let is_restored = tab.back().await;

    check_selection(&mut tab, &ids[1..3], is_restored).await;
    tab.follow(".bar button").await;
    tab.approve().await;
    assert_eq!(verdicts(&site).await, all(Decision::Approve, &ids[1..3]));
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn ticks_stay_with_their_requests_in_a_group() {
    arrival_in_a_group(json!({})).await;
    arrival_in_a_group(without_script()).await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn ticks_stay_with_their_requests_in_the_inbox() {
    decision_in_the_inbox(json!({})).await;
    decision_in_the_inbox(without_script()).await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn denial_comes_back_with_its_reason_but_never_covers_more() {
    let mut tab = Tab::new(json!({})).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let mut ids = request_previews(&site, 4).await;
    tab.log_in(&site, GROUP).await;
    tab.start_denial("all four").await;
    assert!(tab.is_visible(".deny-all").await);

    tab.open_request(&ids[0]).await;
    ids.push(site.request("customers-prod", "wipe").await);
    tab.back().await;

    assert_eq!(tab.evaluate("document.querySelector('#reason').value").await, "all four");
    assert!(tab.is_visible("#reason").await);
    assert!(!tab.is_visible(".deny-all").await);
}

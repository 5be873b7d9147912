//! What an approver types reaches the server, and a click that is ignored says why.

use approval_client::proto::{ApprovalState, Decision};
use serde_json::{Value, json};
use test_support::{oidc_inbox::OidcInbox, page_reader::check};

use super::{GROUP, POLICY, all, request_previews, tab::Tab, verdicts};

const STOP: &str = "/stop/check?requester=tokens:backend";

async fn fill(tab: &mut Tab, selector: &str, text: &str) {
    tab.browser.run(&format!("await page.fill('{selector}', {})", Value::from(text))).await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn text_is_kept_until_the_server_has_it() {
    let mut tab = Tab::new(json!({})).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let id = site.request("w1", "wipe").await;
    tab.log_in(&site, &format!("/approvals/{id}")).await;

    tab.start_denial("w1 has the only backup").await;
    tab.send_without_network("button[value=deny]").await;
    assert_eq!(tab.reason().await, "w1 has the only backup");

    // She presses Back before the network has returned, and reloads afterwards.
    tab.browser.run("await context.setOffline(true)").await;
    tab.follow("button[value=deny]").await;
    tab.back().await;
    tab.browser.run("await context.setOffline(false); await page.reload()").await;
    assert_eq!(tab.reason().await, "w1 has the only backup");

    tab.follow("button[value=deny]").await;
    assert_eq!(site.backend.get(&id).await.unwrap().close_reason, "w1 has the only backup");
    tab.back().await;
    check(&tab.browser.text().await, &[], &["Your text"]);

    tab.browser.open(&site.url(STOP)).await;
    fill(&mut tab, "#reason", "it is looping").await;
    tab.send_without_network("main form button").await;
    assert_eq!(tab.reason().await, "it is looping");

    tab.follow("main form button").await;
    assert_eq!(tab.evaluate("location.pathname").await, "/stopped");
    tab.back().await;
    assert_eq!(tab.reason().await, "");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn common_reason_keeps_the_typed_one() {
    let mut tab = Tab::new(json!({})).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let id = site.request("w1", "wipe").await;
    tab.log_in(&site, &format!("/approvals/{id}")).await;
    tab.set_denial_open(true).await;

    for (typed, expected) in [("", "Too risky"), ("No backup.", "No backup.\nToo risky")] {
        fill(&mut tab, "#reason", typed).await;
        tab.browser.press("button", "Not now").await;
        tab.browser.press("button", "Too risky").await;
        assert_eq!(tab.reason().await, expected);
    }

    tab.follow("button[value=deny]").await;
    assert_eq!(site.backend.get(&id).await.unwrap().close_reason, "No backup.\nToo risky");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn line_break_counts_once_in_every_form() {
    let mut tab = Tab::new(json!({})).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let reason = "a line\n".repeat(20) + &"x".repeat(1_855);
    assert_eq!(reason.len(), 1_995);
    let id = site.request("w1", "wipe").await;
    site.process.caller("bob").await.approve(&id).await;

    tab.log_in(&site, &format!("/approvals/{id}")).await;
    tab.press("form[action='/change'] summary").await;
    fill(&mut tab, "#change-reason", &reason).await;
    tab.follow("button[name=change]").await;
    let revoked = site.backend.get(&id).await.unwrap();
    assert_eq!(revoked.state(), ApprovalState::Revoked);
    assert_eq!(revoked.close_reason, reason);

    tab.browser.open(&site.url(STOP)).await;
    fill(&mut tab, "#reason", &reason).await;
    tab.follow("main form button").await;
    assert_eq!(tab.evaluate("location.pathname").await, "/stopped");

    let query = tab.evaluate("location.search").await;
    tab.browser.open(&site.url(&format!("/resume{}", query.as_str().unwrap()))).await;
    fill(&mut tab, "#reason", &reason).await;
    tab.follow("main form button").await;
    check(&tab.browser.text().await, &["This stop has ended"], &[]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn pause_after_a_click_is_visible() {
    let mut tab = Tab::new(json!({})).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let ids = request_previews(&site, 3).await;
    tab.log_in(&site, GROUP).await;

    // Both clicks come from one script, so that a slow machine cannot outlast the pause.
    let tick_and_approve = format!(
        "(() => {{
            document.querySelector('[type=checkbox][value^=\"{}\"]').click();
            const isRunning = document.getAnimations().some((one) => one.id === 'pause');
            const button = document.querySelector('[value=approve]');
            const {{ x, y }} = button.getBoundingClientRect();
            const click = {{ bubbles: true, cancelable: true, detail: 1, clientX: x + 9, clientY: y + 9 }};
            button.dispatchEvent(new MouseEvent('click', click));
            return [isRunning, button.getBoundingClientRect().y === y];
        }})()",
        ids[0]
    );
    assert_eq!(tab.evaluate(&tick_and_approve).await, json!([true, true]));
    tab.browser.see("Too soon after your last click").await;
    tab.browser.picture("too-soon").await;
    tab.browser.check().await;
    assert_eq!(verdicts(&site).await, all(Decision::Approve, &[]));

    tab.browser
        .run("await page.waitForFunction(() => document.getAnimations().length === 0)")
        .await;
    tab.browser.press("button", "Approve").await;
    site.backend.until_state(&ids[0], ApprovalState::Approved).await;
}

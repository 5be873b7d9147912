//! What a reader needs to find a request, and to read its page on any screen.

use approval_client::proto::OperationResult;
use serde_json::json;
use test_support::{
    browser::{Browser, DESKTOP, PHONE},
    harness::request,
    oidc_inbox::OidcInbox,
    page_reader::check,
};

async fn search(browser: &mut Browser, site: &OidcInbox, path: &str, words: &str) -> String {
    let query =
        form_urlencoded::Serializer::new(String::new()).append_pair("words", words).finish();
    browser.open(&site.url(&format!("{path}?{query}"))).await;
    browser.text().await
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn search_finds_links_and_results_and_suggests_workspaces() {
    let site = OidcInbox::new().await;
    let bob = site.process.caller("bob").await;
    let call = request("payments", "delete_workspace");
    let used = site.backend.obtain_approval(&bob, call.clone()).await;
    site.backend.require_approved(call).await;
    site.backend.report(&used, OperationResult::Failed, "quota exhausted").await.unwrap();
    bob.deny(&site.request("legal", "delete_workspace").await).await;
    let pending = site.request("payments", "secret_write").await;
    site.request("search", "delete_workspace").await;
    let mut browser = Browser::new(PHONE).await;
    site.log_in(&mut browser, "alice", "/history").await;

    let link = site.url(&format!("/approvals/{used}?namespace=default"));
    for words in [link.clone(), format!("<{link}>."), "quota".to_owned()] {
        let text = search(&mut browser, &site, "/history", &words).await;
        check(&text, &["Delete workspace payments"], &["legal"]);
    }
    let link = site.url(&format!("/approvals/{pending}"));
    check(&search(&mut browser, &site, "/", &link).await, &["payments"], &["Delete workspace"]);

    for path in ["/", "/insights", "/history"] {
        browser.open(&site.url(&format!("{path}?workspace=paymnets"))).await;
        check(&browser.text().await, &["No such workspace", "Did you mean payments?"], &[]);
    }
    browser.picture("history-similar-workspace").await;
    browser.check().await;
    browser.press("link", "Did you mean").await;
    browser.see("Delete workspace payments").await;
    browser.open(&site.url("/history?workspace=search")).await;
    check(&browser.text().await, &["No matching decisions"], &["No such workspace"]);

    // Saved links still work, although the form no longer offers their filter.
    let options = "return [await page.locator('[name=state] option').count(),
        await page.locator('[name=state] :checked').textContent()]";
    assert_eq!(browser.run(options).await, json!([15, "All but pending"]));
    browser.open(&site.url("/history?state=EVER_APPROVED")).await;
    assert_eq!(browser.run(options).await, json!([16, "Approved"]));
    check(&browser.text().await, &["Delete workspace payments"], &["legal"]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn denial_names_the_end_of_its_cooldown_and_the_zone() {
    let site = OidcInbox::new().await;
    let bob = site.process.caller("bob").await;
    let denied = site.request("w1", "delete_workspace").await;
    let end = bob.deny(&denied).await.cooldown_end_time.unwrap();
    let sent_back = site.request("w2", "delete_workspace").await;
    bob.ask_for_change(&sent_back, "Why?").await;
    let mut browser = Browser::with(PHONE, json!({ "timezoneId": "Asia/Tokyo" })).await;

    site.log_in(&mut browser, "alice", &format!("/approvals/{denied}")).await;

    browser.see("GMT+9").await;
    browser.picture("denied-cooldown").await;
    let time = "const time = page.getByText('is refused until').locator('time');
        return Date.parse(await time.getAttribute('datetime')) / 1000";
    assert_eq!(browser.run(time).await, end.seconds);
    check(&browser.text().await, &["Denied", "GMT+9", "is refused until", "GMT+9"], &[]);

    bob.lift(&denied).await.unwrap();
    for id in [denied, sent_back] {
        browser.open(&site.url(&format!("/approvals/{id}"))).await;
        check(&browser.text().await, &[], &["refused until"]);
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn controls_fit_a_desktop_and_a_phone_and_labels_agree() {
    let policy = "[actions.prj_rm]\ntitle = 'Remove project {workspace}'";
    let site = OidcInbox::with_policy(policy).await;
    site.process.caller("admin").await.put_named("search", "", "Search").await;
    let id = site.request("search", "delete_workspace").await;
    site.request("search", "org_token_mint").await;
    for workspace in ["w1", "w2", "w3", "w4"] {
        site.request(workspace, "prj_rm").await;
    }
    let mut browser = Browser::new(DESKTOP).await;
    site.log_in(&mut browser, "alice", "/").await;

    let text = browser.text().await;
    for shown in ["Remove project", "4 requests", "0 of 2 approvals"] {
        check(&text, &[shown], &["Prj rm", "(Search)"]);
    }

    browser.open(&site.url(&format!("/approvals/{id}"))).await;
    browser.picture("request-desktop").await;
    let lines =
        "return await page.getByRole('button', { name: 'Approve once' }).evaluate((button) => {
        const range = document.createRange();
        range.selectNodeContents(button);
        return new Set([...range.getClientRects()].map((line) => line.top)).size;
    })";
    assert_eq!(browser.run(lines).await, 1);

    browser.run("await page.setViewportSize({ width: 390, height: 600 })").await;
    browser.press("button", "Approve once").await;
    browser.see("Next request").await;
    browser.picture("request-approved-phone").await;
    let layout = "const box = (selector) => page.locator(selector).boundingBox();
        const next = await box('.next a');
        return [(await box('.top a.no')).height >= 44, next.y + next.height <= (await box('main')).y]";
    assert_eq!(browser.run(layout).await, json!([true, true]));
    browser.check().await;
}

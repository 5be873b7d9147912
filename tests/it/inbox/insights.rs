//! The Insights page.

use serde_json::json;

use super::OidcInbox;
use crate::{
    browser::{Browser, DESKTOP, PHONE},
    samples::history::fill,
};

#[tokio::test]
#[ignore = "needs Chromium"]
async fn insights_are_accessible_on_a_phone_and_a_desktop_in_light_and_dark() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    site.log_in(&mut browser, "alice", "/insights").await;
    browser.see("No requests in this period.").await;
    browser.check().await;

    fill(&site.database, 90).await;
    site.request("w1", "secret_write").await;
    browser.press("link", "Insights").await;
    browser.see("412 of 412 approved, median 4 s. Consider a case or a budget.").await;

    for (width, height) in [PHONE, DESKTOP] {
        for scheme in ["light", "dark"] {
            browser
                .run(&format!(
                    "await page.setViewportSize({{ width: {width}, height: {height} }});
                    await page.emulateMedia({{ colorScheme: '{scheme}' }}); await page.reload()"
                ))
                .await;
            browser.picture(&format!("insights-{width}-{scheme}")).await;
            let overflow = "return await page.evaluate(() => {
                document.querySelectorAll('main details').forEach((details) => details.open = true);
                return document.documentElement.scrollWidth - innerWidth > 0;
            })";
            assert_eq!(browser.run(overflow).await, false, "{width}");
            browser.check().await;
        }
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn insights_work_without_javascript() {
    let mut browser = Browser::with(PHONE, json!({"javaScriptEnabled": false})).await;
    let site = OidcInbox::new().await;
    fill(&site.database, 90).await;

    site.log_in(&mut browser, "alice", "/insights").await;
    browser.see("30 % expire undecided").await;

    browser.press("link", "90 days").await;
    browser.see("Requests per day").await;

    browser
        .run(
            "await page.getByText('Choose dates or a workspace').click();
            await page.getByLabel('Workspace').fill('tree')",
        )
        .await;
    browser.press("button", "Apply").await;
    browser.see("· tree").await;
    assert!(!browser.text().await.contains("deploy"));

    let figures = browser
        .run(
            "await page.getByText('Show as a table').first().click();
            const table = page.getByRole('region', { name: 'Figures of requests per day' });
            const requests = await table.locator('tbody td:nth-child(2)').allInnerTexts();
            const bars = await page.getByRole('img', { name: 'Bar chart' }).locator('rect').count();
            const busyDays = requests.filter((count) => count !== '0').length;
            return [requests.length, requests.reduce((sum, count) => sum + Number(count), 0), bars === busyDays]",
        )
        .await;
    assert_eq!(figures, json!([90, 412, true]));

    browser.open(&site.url("/insights?from=2001-01-01")).await;
    browser.see("at most 400 days").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn insights_count_decided_requests_and_use_the_colours_of_the_inbox() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let bob = site.process.caller("bob").await;
    bob.approve(&site.request("w1", "delete_workspace").await).await;
    bob.deny(&site.request("w2", "delete_workspace").await).await;
    site.request("w3", "delete_workspace").await;
    site.log_in(&mut browser, "alice", "/insights").await;
    let totals = "return (await page.locator('.totals strong').allInnerTexts()).slice(0, 2)";
    assert_eq!(browser.run(totals).await, json!(["3", "50 %"]));

    let mut colour = async |path: &str, selector: &str, property: &str| {
        browser.open(&site.url(path)).await;
        let style = format!("(element) => getComputedStyle(element).{property}");
        browser.run(&format!("return await page.locator('{selector}').evaluate({style})")).await
    };
    for (series, path, selector, property) in [
        ("approved", "/history", ".state.yes", "color"),
        ("denied", "/history", ".state.no", "color"),
        ("pending", "/", ".dot", "borderTopColor"),
    ] {
        let bar = colour("/insights", &format!("rect.series-{series}"), "fill").await;
        assert_eq!(bar, colour(path, selector, property).await, "{series}");
    }
}

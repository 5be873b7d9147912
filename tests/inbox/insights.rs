//! The Insights page.

use approval_client::proto::{ApprovalState, OperationResult};
use serde_json::{Value, json};
use test_support::{
    browser::{Browser, DESKTOP, PHONE},
    export::csv_ids,
    harness::request,
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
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
    browser.see("412 approved and none denied, median 4 s. Consider a case or a budget.").await;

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
    browser.see("30 expired undecided").await;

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
    browser.see("1 of 2 decided").await;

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

/// The figures in a table's last row, by their headings.
async fn last_row(browser: &mut Browser, table: &str) -> Value {
    let script = format!(
        "return await page.locator('[aria-label=\"{table}\"] table').evaluate(({{ rows }}) => {{
            const cells = [...rows[rows.length - 1].cells];
            return Object.fromEntries(cells.map((cell, at) => [rows[0].cells[at].textContent, cell.textContent]));
        }})"
    );
    browser.run(&script).await
}

const LISTED_WORKSPACES: &str = "await page.waitForURL(/history/);
    return await page.locator('.history .line a bdi').allInnerTexts()";

#[tokio::test]
#[ignore = "needs Chromium"]
async fn every_request_of_a_day_has_an_outcome_in_the_chart() {
    let mut browser = Browser::new(DESKTOP).await;
    let site = OidcInbox::new().await;
    let bob = site.process.caller("bob").await;
    bob.approve(&site.request("w1", "delete_workspace").await).await;
    bob.deny(&site.request("w2", "delete_workspace").await).await;
    site.backend.withdraw(&site.request("w3", "delete_workspace").await).await.unwrap();

    site.log_in(&mut browser, "alice", "/insights").await;

    let colours = "return await page.locator('.chart rect').evaluateAll((bars) =>
        new Set(bars.map((bar) => getComputedStyle(bar).fill).filter((fill) => fill !== 'rgb(0, 0, 0)')).size)";
    assert_eq!(browser.run(colours).await, 3);
    let today = last_row(&mut browser, "Figures of requests per day").await;
    assert_eq!(today["Withdrawn undecided"], "1");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn approval_that_was_stopped_counts_as_approved_everywhere() {
    let mut browser = Browser::new(DESKTOP).await;
    let site = OidcInbox::new().await;
    let bob = site.process.caller("bob").await;
    let id = site.request("w1", "org_token_mint").await;
    bob.approve(&id).await;
    site.process.caller("carol").await.approve(&id).await;
    let stop = bob.stop("w1", "").await.unwrap();
    bob.until_state(&id, ApprovalState::Cancelled).await;
    bob.resume(&stop).await.unwrap();
    site.request("w1", "org_token_mint").await;
    bob.approve(&site.request("w2", "secret_write").await).await;

    site.log_in(&mut browser, "alice", "/insights").await;

    browser.see("2 requests, 1 approved").await;
    assert_eq!(last_row(&mut browser, "Outcomes by action").await["Approved"], "2");
    browser.run("await page.locator('.subtitle a').last().click()").await;
    assert_eq!(browser.run(LISTED_WORKSPACES).await, json!(["w1"]));
    check(&browser.text().await, &["most frequent operations", "Stopped by bob"], &[]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn figure_links_to_its_rows_with_a_filter_of_the_same_name() {
    let mut browser = Browser::new(DESKTOP).await;
    let site = OidcInbox::new().await;
    let bob = site.process.caller("bob").await;
    site.database.set_clock_offset("-2 days").await;
    let undecided = site.request("w1", "delete_workspace").await;
    let unused = site.backend.obtain_approval(&bob, request("w2", "delete_workspace")).await;
    site.database.set_clock_offset("0 days").await;
    for id in [undecided, unused] {
        bob.until_state(&id, ApprovalState::Expired).await;
    }
    site.log_in(&mut browser, "alice", "/insights").await;
    assert_eq!(last_row(&mut browser, "Outcomes by action").await["Expired undecided"], "1");

    browser
        .run("await page.locator('[aria-label=\"Outcomes by action\"] td:nth-child(5) a').click()")
        .await;

    assert_eq!(browser.run(LISTED_WORKSPACES).await, json!(["w1"]));
    let filters = "const box = page.getByLabel('Leave out earlier requests');
        const result = await page.locator('[name=state] :checked').textContent();
        return [result, await box.isVisible() && await box.isChecked()]";
    assert_eq!(browser.run(filters).await, json!(["Expired undecided", true]));

    browser.run("await page.locator('[name=state]').selectOption({ label: 'Expired' })").await;
    browser.press("button", "Apply").await;
    browser.see("Delete workspace w2").await;
    assert_eq!(browser.run(LISTED_WORKSPACES).await, json!(["w2", "w1"]));
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn every_run_has_a_linked_result_in_a_table_that_fits_a_phone() {
    const ACTION: &str = "rotate_production_signing_keys";
    let site = OidcInbox::with_policy(&format!("[actions.{ACTION}]")).await;
    let bob = site.process.caller("bob").await;
    let mut ids = Vec::new();
    for workspace in ["w1", "w2", "w3", "w4", "w5"] {
        ids.push(site.backend.obtain_approval(&bob, request(workspace, ACTION)).await);
        site.backend.require_approved(request(workspace, ACTION)).await;
    }
    site.backend.report(&ids[0], OperationResult::Succeeded, "").await.unwrap();
    site.backend.report(&ids[1], OperationResult::Failed, "").await.unwrap();
    let mut browser = Browser::new(DESKTOP).await;
    site.log_in(&mut browser, "alice", "/insights").await;

    let row = last_row(&mut browser, "What ran, by action").await;
    for (heading, count) in [
        ("Approved and used", "5"),
        ("Used and succeeded", "1"),
        ("Used and failed", "1"),
        ("Result unknown", "0"),
        ("Result not reported", "3"),
    ] {
        assert_eq!(row[heading], count, "{heading}");
    }

    let layout = "const table = page.getByRole('region', { name: 'What ran' });
        const lines = await table.locator('tbody th span').evaluate((name) =>
            Math.round(name.offsetHeight / parseFloat(getComputedStyle(name).lineHeight)));
        const scrolls = await table.evaluate((it) => it.scrollWidth > it.clientWidth);
        return [lines, scrolls, await page.getByText('Scroll sideways').last().isVisible()]";
    browser.picture("insights-results-desktop").await;
    assert_eq!(browser.run(layout).await, json!([1, false, false]));
    browser.run("await page.setViewportSize({ width: 430, height: 844 })").await;
    browser.picture("insights-results-phone").await;
    assert_eq!(browser.run(layout).await, json!([1, true, true]));

    for (column, expected) in [(3, json!(["w1"])), (6, json!(["w5", "w4", "w3"]))] {
        browser.open(&site.url("/insights")).await;
        let link = format!("[aria-label^=\"What ran\"] td:nth-child({column}) a");
        browser.run(&format!("await page.locator('{link}').dispatchEvent('click')")).await;
        assert_eq!(browser.run(LISTED_WORKSPACES).await, expected);
    }
}

#[tokio::test]
async fn link_of_a_frequent_request_lists_only_the_sample() {
    let site = OidcInbox::new().await;
    fill(&site.database, 100).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;

    let page = alice.read("/insights").await;

    let link = regex::Regex::new(r#"href="/history(\?[^"]*topic=[^"]*)">([0-9]+)<"#).unwrap();
    let [query, count] = link.captures(&page).unwrap().extract().1;
    let exported = alice.download(&format!("/history.csv{}", query.replace("&amp;", "&"))).await;
    assert_eq!(count, "500");
    assert_eq!(csv_ids(exported).len(), 500);
}

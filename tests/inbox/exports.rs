//! An export has the rows of the history's form.

use approval_client::proto::RequireApprovalRequest;
use regex::Regex;
use serde_json::json;
use test_support::{
    browser::{Browser, DESKTOP, PHONE},
    export::{csv_ids, json_ids, sheet, workbook_ids},
    harness::request_with,
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::Person,
    requests::{for_person, with_reason},
    samples::{
        history::fill,
        orders::{REFUNDS, refund, use_budget},
    },
    tool::tool,
};
use tokio::process::Command;

/// A history with a request in each of three states, and a browser that shows it.
struct Scene {
    site: OidcInbox,
    browser: Browser,
    denied: String,
    approved: String,
    pending: String,
}

impl Scene {
    async fn new() -> Self {
        let mut browser = Browser::new(DESKTOP).await;
        let site = OidcInbox::with_policy(REFUNDS).await;
        let bob = site.process.caller("bob").await;
        bob.deny(&site.request("elsewhere", "secret_write").await).await;
        let denied = bob.deny(&site.request("w1", "delete_workspace").await).await.id;
        let approved = bob.approve(&site.request("w2", "delete_workspace").await).await.id;
        let pending = site.request("w3", "delete_workspace").await;

        site.log_in(&mut browser, "alice", "/history?action=delete_workspace").await;
        Self { site, browser, denied, approved, pending }
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn export_has_pending_requests_only_if_the_page_has_them() {
    let Scene { site: _site, mut browser, denied, approved, pending } = Scene::new().await;
    browser.picture("history-with-exports").await;
    browser.check().await;
    assert_eq!(csv_ids(browser.download("Export as CSV").await), [&*approved, &denied]);

    browser.press("link", "Include them").await;

    browser.see("Delete workspace w3").await;
    assert_eq!(csv_ids(browser.download("Export as CSV").await), [pending, approved, denied]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn enter_searches_and_the_export_has_the_row_that_was_found() {
    let Scene { site: _site, mut browser, approved, .. } = Scene::new().await;

    browser
        .run(
            "await page.getByRole('searchbox').fill('w2');
            await page.keyboard.press('Enter');
            await page.waitForURL(/history\\?.*words=w2/)",
        )
        .await;

    assert_eq!(csv_ids(browser.download("Export as CSV").await), [approved]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn export_has_a_filter_that_was_not_applied_yet() {
    let Scene { site: _site, mut browser, denied, .. } = Scene::new().await;

    browser.run("await page.locator('[name=state]').selectOption({ label: 'Denied' })").await;

    assert_eq!(csv_ids(browser.download("Export as CSV").await), [&*denied]);
    assert_eq!(json_ids(browser.download("Export as JSON").await), [&*denied]);
    assert_eq!(workbook_ids(&browser.download("Export as Excel").await), [denied]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn json_of_the_page_is_that_of_the_terminal() {
    let Scene { site, mut browser, .. } = Scene::new().await;
    use_budget(&site.backend, with_reason("=1+1\n\u{202e}", refund("w1", "A-1", 15))).await;
    site.request("w4", "secret_write").await;
    browser.open(&site.url("/history?state=ALL")).await;

    let exported = String::from_utf8(browser.download("Export as JSON").await).unwrap();

    let terminal = Person::of("alice", site.process.address).runs(&["list", "-o", "json"]).await;
    assert_eq!(exported, terminal.out);
    assert_eq!(json_ids(exported).len(), 6);
}

#[tokio::test]
async fn export_of_a_search_continues_after_batches_without_a_match() {
    let site = OidcInbox::new().await;
    fill(&site.database, 600).await;
    let query = "SELECT id::text FROM approval_authority.approvals
        WHERE namespace = 'default' ORDER BY id LIMIT 1";
    let oldest: String = site.database.connect().await.query_one(query, &[]).await.unwrap().get(0);
    let alice = Reader::new(&site, "alice", &["approvers"]).await;

    let exported = alice.download(&format!("/history.xlsx?words=%22{oldest}%22")).await;

    assert_eq!(workbook_ids(&exported), [oldest]);
}

/// A budget use of 14.99, with text that looks like numbers and a date.
fn looks_like_values() -> RequireApprovalRequest {
    let call = request_with("1e5", "refund", json!({ "order": "A-1", "amount": 14.99 }));
    for_person("007", with_reason("3/4", call))
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn workbook_stores_text_as_text_and_amounts_and_times_as_numbers() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(REFUNDS).await;
    use_budget(&site.backend, looks_like_values()).await;
    site.log_in(&mut phone, "alice", "/history").await;

    let sheet = sheet(&phone.download("Export as Excel").await);

    check(&sheet, &["<t>1e5</t>", "<t>007</t>", "<t>3/4</t>", "<v>14.99</v>"], &["<f>"]);
    let request_time = Regex::new(r#"<c r="B2" s="[0-9]+"><v>[0-9.]+</v>"#).unwrap();
    assert!(request_time.is_match(&sheet), "{sheet}");
}

#[tokio::test]
#[ignore = "needs LibreOffice"]
async fn libreoffice_reads_text_as_text_and_amounts_and_times_as_values() {
    let site = OidcInbox::with_policy(REFUNDS).await;
    use_budget(&site.backend, looks_like_values()).await;
    let long_order = format!("{}-end", "x".repeat(40_000));
    use_budget(&site.backend, with_reason("=1+1 \u{ffff}", refund("w1", &long_order, 1))).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("export.xlsx"), alice.download("/history.xlsx").await).unwrap();

    let converted = Command::new(tool("libreoffice"))
        .arg(format!("-env:UserInstallation=file://{}/profile", dir.path().display()))
        .args(["--headless", "--convert-to", "fods", "export.xlsx"])
        .current_dir(dir.path())
        .output()
        .await
        .unwrap();

    assert!(converted.status.success(), "{converted:?}");
    let document = std::fs::read_to_string(dir.path().join("export.fods")).unwrap();
    let cell = Regex::new(r#"office:value-type="(\w+)"[^>]*>\s*<text:p>([^<]*)"#).unwrap();
    let cells: Vec<[&str; 2]> = cell.captures_iter(&document).map(|it| it.extract().1).collect();
    for expected in [["string", "007"], ["string", "1e5"], ["string", "3/4"], ["float", "14.99"]] {
        assert!(cells.contains(&expected), "{expected:?}");
    }
    assert_eq!(cells.iter().filter(|[kind, _]| *kind == "date").count(), 4);
    assert!(cells.iter().any(|[kind, text]| *kind == "string" && text.starts_with("=1+1")));
    assert!(
        cells
            .iter()
            .any(|[_, text]| text.starts_with("context, continued") && text.contains("-end"))
    );
}

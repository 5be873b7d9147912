//! Browsers keep the static files, and nothing else.

use reqwest::{StatusCode, header::CACHE_CONTROL};
use serde_json::json;
use test_support::{
    browser::{Browser, PHONE},
    edit::Edit,
    oidc_inbox::OidcInbox,
    page_reader::Reader,
};

#[tokio::test]
async fn file_is_cacheable_only_under_the_current_hash() {
    let site = OidcInbox::new().await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let page = alice.read("/insights").await;
    let paths: Vec<&str> = page.split('"').filter(|text| text.starts_with("/static/")).collect();
    assert!(paths.len() > 5, "{page}");
    for path in paths {
        let other_hash = path.must_replace("/static/", "/static/0");
        for (path, caching) in [(path, "max-age=31536000, immutable"), (&other_hash, "no-store")] {
            let response = alice.client.get(site.url(path)).send().await.unwrap();
            assert_eq!(response.status(), StatusCode::OK, "{path}");
            assert_eq!(response.headers()[CACHE_CONTROL], caching, "{path}");
        }
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn repeated_view_loads_only_the_html() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let page = format!("/approvals/{}", site.request("w1", "delete_workspace").await);
    site.log_in(&mut phone, "alice", &page).await;
    phone.open(&site.url("/history")).await;
    phone.open(&site.url(&page)).await;
    let distinct_sizes = "return await page.evaluate(() => [...new Set(
        performance.getEntriesByType('resource')
            .filter((file) => /[.](css|js)$/.test(file.name))
            .map((file) => file.transferSize))])";
    assert_eq!(phone.run(distinct_sizes).await, json!([0]));
}

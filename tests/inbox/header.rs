//! The header keeps Stop in its first row, on every screen.

use serde_json::json;
use test_support::{
    browser::{Browser, PHONE},
    oidc_inbox::OidcInbox,
};

/// Adds the namespace's name to the header.
const SECOND_NAMESPACE: &str = r#"
[[bindings]]
role = "viewer"
groups = ["corp:approvers"]
namespaces = ["acme"]
workspaces = ["*"]
"#;

/// The room is smallest at the start of each of the stylesheet's ranges of widths.
const WIDTHS_WITH_A_BROKEN_HEADER: &str = "
    const broken = [];
    for (const [first, last] of [[320, 430], [636, 660]]) {
        for (let width = first; width <= last; width++) {
            await page.setViewportSize({ width, height: 200 });
            const isInFirstRow = await page.evaluate(() => [...document.querySelectorAll('.top :is(img, a.no, summary)')]
                .map((one) => one.getBoundingClientRect())
                .every(({ bottom, right }) => bottom <= 53 && right <= innerWidth));
            if (!isInFirstRow) broken.push(width);
        }
    }
    return broken";

#[tokio::test]
#[ignore = "needs Chromium"]
async fn stop_stays_in_the_first_row_from_320_pixels() {
    let site = OidcInbox::with_policy(SECOND_NAMESPACE).await;
    let mut phone = Browser::new(PHONE).await;

    site.log_in(&mut phone, "alice", "/").await;

    phone.picture("header").await;
    assert_eq!(phone.run(WIDTHS_WITH_A_BROKEN_HEADER).await, json!([]));
}

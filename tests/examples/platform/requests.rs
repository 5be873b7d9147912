//! A request's page and its rows, on a phone.

use approval_api::digest::sha256_hex;
use serde_json::json;
use test_support::requests::for_person;

use super::fixture::{LIDAR, Platform, User, VISION, assert_text};

#[tokio::test]
#[ignore = "needs Chromium"]
async fn approvers_are_named_by_the_workspaces_that_the_reader_may_see() {
    let platform = Platform::new().await;
    let id = platform.hold(User::Member.deletes(LIDAR)).await;
    let mut phone = platform.phone(User::Lead, &platform.request_url(&id)).await;
    phone.picture("platform-request").await;
    phone.check().await;
    assert_text(
        &phone.text_on_screen().await,
        &["an approver of lidar-training or Perception", "0 of 2", "24 h left", "Deny…"],
        &["approver/", "any approver", "Northwind"],
    );
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn only_the_readers_exact_name_reads_for_you() {
    let platform = Platform::new().await;
    let own = platform.hold(User::Lead.deletes(LIDAR)).await;
    let mut phone = platform.phone(User::Lead, &platform.tenant_url("/")).await;
    for url in [platform.tenant_url("/"), platform.request_url(&own)] {
        phone.open(&url).await;
        assert_text(&phone.text_on_screen().await, &["for you"], &[&User::Lead.id()]);
    }
    phone.picture("platform-own-request").await;

    // The rule against self-approval matches the first name, too.
    for name in [&format!("agent of {}", User::Lead.id()), "you"] {
        let id = platform.hold(for_person(name, User::Lead.deletes(VISION))).await;
        phone.open(&platform.request_url(&id)).await;
        assert_text(&phone.text().await, &["workspace-server for"], &["workspace-server for you"]);
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn next_request_is_offered_only_after_the_readers_decision() {
    let platform = Platform::new().await;
    let denied = platform.hold(User::Member.deletes(LIDAR)).await;
    platform.caller(User::Owner).await.deny(&denied).await;
    let pending = platform.hold(User::Member.deletes(VISION)).await;
    platform.hold(User::Owner.deletes(VISION)).await;
    let mut phone = platform.phone(User::Lead, &platform.request_url(&denied)).await;
    assert_text(&phone.text().await, &["Denied"], &["Next request"]);

    phone.open(&platform.request_url(&pending)).await;
    phone.press("button", "Approve").await;
    phone.see("Next request").await;
    phone.picture("platform-approved").await;
    platform.database.set_clock_offset("10 minutes").await;
    phone.open(&platform.request_url(&pending)).await;
    assert_text(&phone.text().await, &["1 of 2"], &["Next request"]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn rotated_secret_shows_one_digest() {
    let platform = Platform::new().await;
    let digests = ["old", "new"].map(sha256_hex);
    let mut id = String::new();
    for digest in &digests {
        let context = json!({ "name": "DB_PASSWORD", "value_digest": digest });
        id = platform.run(User::Member.asks("secret_write", VISION, context), &[User::Lead]).await;
    }
    let [old, new] = &digests;
    let mut phone = platform.phone(User::Owner, &platform.request_url(&id)).await;
    phone.picture("platform-secret").await;
    assert_text(&phone.text().await, &[new, "Differs in value_digest"], &[old]);
    phone.open(&platform.tenant_url("/history")).await;
    assert_text(&phone.text().await, &[&old[..12], &new[..12]], &[&old[..13], &new[..13]]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn long_retry_links_to_its_changed_line() {
    let platform = Platform::new().await;
    let sql: String = (0..200).map(|number| format!("ANALYZE frames_{number};\n")).collect();
    platform.run(User::Member.asks("migrate", VISION, json!({ "sql": sql })), &[User::Lead]).await;
    let corrected = json!({ "sql": sql.replace("frames_150", "labels") });
    let id = platform.hold(User::Member.asks("migrate", VISION, corrected)).await;
    let mut phone = platform.phone(User::Lead, &platform.request_url(&id)).await;
    phone.picture("platform-retry").await;
    assert_text(&phone.text_on_screen().await, &["1 line removed, 1 added"], &["labels"]);
    phone.press("link", "1 line removed, 1 added").await;
    assert_text(&phone.text_on_screen().await, &["frames_150", "labels"], &[]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn history_row_has_the_outcome_first_and_everybody_in_full() {
    let platform = Platform::new().await;
    platform.caller(User::Owner).await.deny(&platform.hold(User::Lead.deletes(VISION)).await).await;
    platform.run(User::Member.deletes(LIDAR), &[User::Lead, User::Owner]).await;
    let mut phone = platform.phone(User::Lead, &platform.tenant_url("/history")).await;
    phone.picture("platform-history").await;
    phone.check().await;
    let script = "const [outcome, title, requester, approvers] = await Promise.all(
            ['.state', '.line', '.requester', 'p.quiet'].map((part) => page.locator(`.history ${part}`).first().boundingBox()));
        const isWhole = await page.locator('.history :is(.requester, .approved-by)').evaluateAll((lines) =>
            lines.every((line) => line.scrollWidth <= line.clientWidth));
        return [outcome.y < title.y, requester.y < approvers.y, isWhole]";
    assert_eq!(phone.run(script).await, json!([true, true, true]));
}

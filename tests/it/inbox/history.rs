//! The history's times and budget uses, and its export.

use approval_api::names::Namespace;
use approval_client::proto::{ApprovalState, OperationResult};
use jiff::{SignedDuration, Timestamp, ToSpan, tz::TimeZone};
use reqwest::StatusCode;
use serde_json::json;

use super::{
    OidcInbox,
    reading::{Reader, check},
};
use crate::{
    browser::{Browser, PHONE},
    evidence::{config_with_key_in, new_key},
    export::orders,
    harness::request,
    poll::eventually,
    program::Person,
    samples::orders::{REFUNDS, refund, use_budget, uses},
};

const CAROL: &str = r#"
[[bindings]]
role = "viewer"
principals = ["corp:carol"]
workspaces = ["w2"]
"#;

#[tokio::test]
#[ignore = "slow"]
async fn history_and_export_show_the_uses_that_the_person_may_see() {
    let keys = tempfile::tempdir().unwrap();
    new_key(keys.path()).await;
    let config = config_with_key_in(keys.path());
    let site = OidcInbox::with(&format!("{REFUNDS}{CAROL}"), &config).await;
    let approver = site.process.caller("alice").await;
    use_budget(&site.backend, refund("w1", "<A-1>", 15)).await;
    approver.deny(&site.backend.require_pending(refund("w1", "A-2", 500)).await.id).await;
    use_budget(&site.backend, refund("w2", "A-3", 5)).await;
    site.ask(refund("w1", "A-4", 500)).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let carol = Reader::new(&site, "carol", &[]).await;

    let shown = ["A-3", "arrived broken", "within the budget", "A-2", "A-1"];
    check(&alice.read("/history").await, &shown, &["A-4", "<A-1>", "incomplete"]);
    let link = "/history.csv?state=BUDGET_USED";
    check(&alice.read("/history?state=BUDGET_USED").await, &[link, "A-3", "A-1"], &["A-2"]);
    check(&alice.read("/history?state=DENIED").await, &["A-2"], &["A-1", "A-3"]);
    check(&alice.read("/history?words=a-3+broken").await, &["A-3"], &["A-1", "A-2"]);
    check(&carol.read("/history").await, &["A-3"], &["A-1", "A-2"]);

    let terminal = Person::of("alice", site.process.address).runs(&["list", "-o", "csv"]).await;
    assert_eq!(orders(&terminal.out), ["A-4", "A-3", "A-2", "<A-1>"]);
    assert_eq!(alice.read("/history.csv").await.trim_start_matches('\u{feff}'), terminal.out);
    assert_eq!(orders(&alice.read(link).await), ["A-3", "<A-1>"]);
    assert_eq!(orders(&carol.read("/history.csv").await), ["A-3"]);
    let today = Timestamp::now().to_zoned_datetime(TimeZone::UTC).date();
    let later = today + 2.days();
    assert_eq!(orders(&alice.read(&format!("/history.csv?since={later}")).await), [""; 0]);

    let receipt = site.url(&format!("/approvals/{}/receipt", uses(&approver).await[1].id));
    eventually("the receipt is available", async || {
        alice.send(alice.client.get(&receipt)).await.0 == StatusCode::OK
    })
    .await;
    assert_eq!(carol.send(carol.client.get(&receipt)).await.0, StatusCode::NOT_FOUND);

    site.database.set_clock_offset("3 days").await;
    let day = SignedDuration::from_hours(24);
    site.database.store().prune_log(&Namespace::default_namespace(), day).await.unwrap();
    site.database.set_clock_offset("0 days").await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    check(&alice.read("/history").await, &["This period is incomplete"], &["A-1"]);
    check(&alice.read(&format!("/history?since={later}")).await, &[], &["incomplete"]);
    check(&alice.read("/history.csv").await, &["A-4"], &["incomplete"]);
}

/// Large contexts make several pages out of a few rows.
#[tokio::test]
#[ignore = "needs Chromium"]
async fn browser_downloads_an_export_of_several_pages() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(REFUNDS).await;
    for n in 0..20 {
        use_budget(&site.backend, refund("w1", &format!("{n}-{}", "x".repeat(60_000)), 1)).await;
    }
    use_budget(&site.backend, refund("w1", "A-17", 15)).await;

    site.log_in(&mut phone, "alice", "/history").await;
    phone.run("await page.getByText('Context and id').first().click()").await;
    phone.see("\"amount\":15").await;
    phone.picture("history-with-budget-uses").await;

    let download = "
        const started = page.waitForEvent('download');
        await page.getByRole('link', { name: 'Export as CSV' }).click();
        let text = '';
        for await (const chunk of await (await started).createReadStream()) text += chunk;
        return text.trimEnd().split('\\n').length";
    assert_eq!(phone.run(download).await, 22);
}

/// The browser is in Berlin, where 23:30 UTC is already the next day.
#[tokio::test]
#[ignore = "needs Chromium"]
async fn browser_groups_the_history_by_the_readers_days() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let bob = site.process.caller("bob").await;
    let first = Timestamp::now().to_zoned_datetime(TimeZone::UTC).date() - 3.days();
    let second = first + 1.days();
    for (workspace, time) in [
        ("w1", first.at(12, 0, 0, 0)),
        ("w2", first.at(23, 30, 0, 0)),
        ("w3", second.at(12, 0, 0, 0)),
    ] {
        let time = TimeZone::UTC.to_timestamp(time).unwrap();
        let seconds = time.duration_since(Timestamp::now()).as_secs();
        site.database.set_clock_offset(&format!("{seconds} seconds")).await;
        bob.deny(&site.request(workspace, "delete_workspace").await).await;
    }
    site.database.set_clock_offset("0 days").await;

    let [older, newer] = [first, second].map(|day| day.strftime("%-d %b %Y, UTC").to_string());
    let page = Reader::new(&site, "alice", &["approvers"]).await.read("/history").await;
    check(&page, &[&newer, "<bdi>w3", &older, "<bdi>w2", "<bdi>w1"], &[]);
    assert_eq!(page.matches("rowgroup").count(), 2, "{page}");

    site.log_in(&mut phone, "alice", "/history").await;
    phone.picture("history-of-several-days").await;
    let days = "return await page.locator('.history tbody').evaluateAll((days) =>
        days.map((day) => [...day.querySelectorAll('.line bdi')].map((name) => name.textContent)))";
    assert_eq!(phone.run(days).await, json!([["w3", "w2"], ["w1"]]));
}

const LONG_LIVED: &str = "[actions.migrate]\npending_ttl = '3d'";

/// Requests a migration, and lets two days pass.
async fn request_two_days_ago(site: &OidcInbox, workspace: &str) -> String {
    site.database.set_clock_offset("-2 days").await;
    let pending = site.backend.require_pending(request(workspace, "migrate")).await;
    site.database.set_clock_offset("0 days").await;
    pending.id
}

#[tokio::test]
async fn late_run_denial_and_stop_show_when_they_happened() {
    let site = OidcInbox::with_policy(LONG_LIVED).await;
    let bob = site.process.caller("bob").await;
    let run_id = request_two_days_ago(&site, "w1").await;
    let denial_id = request_two_days_ago(&site, "w2").await;
    let stopped_id = request_two_days_ago(&site, "w3").await;

    bob.approve(&run_id).await;
    site.backend.require_approved(request("w1", "migrate")).await;
    let ran = site.backend.report(&run_id, OperationResult::Succeeded, "").await.unwrap();
    let denied = bob.deny(&denial_id).await;
    bob.stop("w3", "").await.unwrap();
    let stopped = bob.until_state(&stopped_id, ApprovalState::Cancelled).await;

    let page = Reader::new(&site, "alice", &["approvers"]).await.read("/history").await;
    check(&page, &["<th scope=\"col\">Requested</th>"], &[]);
    for (approval, outcome) in [(ran, "Succeeded"), (denied, "Denied"), (stopped, "Stopped")] {
        let row = page.split("<tr>").find(|row| row.contains(&approval.id)).unwrap();
        let time = Timestamp::from_second(approval.close_time.unwrap().seconds).unwrap();
        check(row, &[outcome, &time.strftime("%-d %b %Y, %H:%M UTC").to_string()], &[]);
    }
}

#[tokio::test]
async fn prompt_outcome_has_no_time_of_its_own() {
    let site = OidcInbox::new().await;
    site.process.caller("bob").await.deny(&site.request("w1", "delete_workspace").await).await;

    let page = Reader::new(&site, "alice", &["approvers"]).await.read("/history").await;

    assert_eq!(page.matches("<time").count(), 1, "{page}");
}

/// A phone has no column headings, and the script rewrites every time.
#[tokio::test]
#[ignore = "needs Chromium"]
async fn phone_labels_the_time_of_the_request_and_keeps_the_day_of_a_late_outcome() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(LONG_LIVED).await;
    let request_id = request_two_days_ago(&site, "w1").await;
    site.database.set_clock_offset("-1 day").await;
    let denial = site.process.caller("bob").await.deny(&request_id).await;
    site.database.set_clock_offset("0 days").await;

    site.log_in(&mut phone, "alice", "/history").await;

    phone.picture("history-with-a-late-outcome").await;
    let requested = phone.run("return await page.locator('.history .age').innerText()").await;
    assert!(requested.as_str().unwrap().starts_with("Requested "), "{requested}");
    let denied = phone.run("return await page.locator('.outcome time').innerText()").await;
    let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
    let close_time = Timestamp::from_second(denial.close_time.unwrap().seconds).unwrap();
    let year = close_time.to_zoned_datetime(berlin).year().to_string();
    check(denied.as_str().unwrap(), &[&year], &["UTC"]);
}

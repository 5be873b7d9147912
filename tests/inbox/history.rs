//! The history's times and budget uses, and its export.

use approval_api::names::Namespace;
use approval_client::proto::{ApprovalState, OperationResult};
use jiff::{SignedDuration, Timestamp, ToSpan, tz::TimeZone};
use nix::sys::signal::Signal;
use reqwest::StatusCode;
use serde_json::json;
use test_support::{
    browser::{Browser, DESKTOP, PHONE},
    edit::Edit,
    evidence::{config_with_key_in, new_key},
    export::{csv_ids, orders},
    harness::request,
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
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
    check(&alice.read("/history?state=BUDGET_USED").await, &["A-3", "A-1"], &["A-2"]);
    check(&alice.read("/history?state=DENIED").await, &["A-2"], &["A-1", "A-3"]);
    check(&alice.read("/history?words=a-3+broken").await, &["A-3"], &["A-1", "A-2"]);
    check(&carol.read("/history").await, &["A-3"], &["A-1", "A-2"]);

    let terminal = Person::of("alice", site.process.address).runs(&["list", "-o", "csv"]).await;
    assert_eq!(orders(&terminal.out), ["A-4", "A-3", "A-2", "<A-1>"]);
    assert_eq!(
        alice.read("/history.csv?state=ALL").await.trim_start_matches('\u{feff}'),
        terminal.out
    );
    assert_eq!(orders(&alice.read("/history.csv?state=BUDGET_USED").await), ["A-3", "<A-1>"]);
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
    check(&alice.read("/history.csv?state=ALL").await, &["A-4"], &["incomplete"]);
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

    assert_eq!(csv_ids(phone.download("Export as CSV").await).len(), 21);
}

/// In Tokyo, 23:30 UTC is already the next day.
#[tokio::test]
#[ignore = "needs Chromium"]
async fn headings_times_and_filter_use_utc_but_a_requests_page_does_not() {
    let settings = json!({ "timezoneId": "Asia/Tokyo", "locale": "en-GB" });
    let mut phone = Browser::with(PHONE, settings).await;
    let site = OidcInbox::new().await;
    let bob = site.process.caller("bob").await;
    let first = Timestamp::now().to_zoned_datetime(TimeZone::UTC).date() - 3.days();
    let second = first + 1.days();
    for (workspace, time) in [
        ("w1", first.at(12, 0, 5, 0)),
        ("w2", first.at(23, 30, 5, 0)),
        ("w3", second.at(12, 0, 5, 0)),
    ] {
        let time = TimeZone::UTC.to_timestamp(time).unwrap();
        let seconds = time.duration_since(Timestamp::now()).as_secs();
        site.database.set_clock_offset(&format!("{seconds} seconds")).await;
        bob.deny(&site.request(workspace, "delete_workspace").await).await;
    }
    site.database.set_clock_offset("0 days").await;
    let [older, newer] = [first, second].map(|day| day.strftime("%-d %b %Y, UTC").to_string());

    site.log_in(&mut phone, "alice", "/history").await;
    phone.picture("history-of-several-days").await;
    check(
        &phone.text().await,
        &["times are in UTC", &newer, "w3", &older, "23:30", "w2", "w1"],
        &[],
    );

    phone.open(&site.url(&format!("/history?since={first}&until={first}"))).await;
    check(&phone.text().await, &["Last day (UTC, included)", &older, "w2", "w1"], &[&newer, "w3"]);

    phone.press("link", "Delete workspace w2").await;
    phone.see("8:30").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn reversed_days_keep_the_form() {
    let mut browser = Browser::new(DESKTOP).await;
    let site = OidcInbox::new().await;
    site.log_in(&mut browser, "alice", "/").await;

    for (path, button) in [
        ("/history?workspace=w1", "Apply"),
        ("/history?workspace=w1", "Export as CSV"),
        ("/?workspace=w1", "Apply"),
        ("/insights?workspace=w1", "Apply"),
    ] {
        browser.open(&site.url(path)).await;
        browser
            .run(
                "await page.locator('main details').first().evaluate((form) => form.open = true);
                await page.getByLabel('First day').fill('2027-01-03');
                await page.getByLabel('Last day').fill('2027-01-02')",
            )
            .await;
        browser.press("button", button).await;

        browser.see("The last day is before the first day").await;
        let values =
            "return await page.locator('.filters :is([type=date], [name=workspace]):visible')
            .evaluateAll((fields) => fields.map((field) => field.value).sort())";
        assert_eq!(browser.run(values).await, json!(["2027-01-02", "2027-01-03", "w1"]), "{path}");
        check(&browser.text().await, &[], &["end_time", "No matching", "No requests", "caught up"]);
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn deleted_workspace_is_found_by_its_name() {
    let mut browser = Browser::new(DESKTOP).await;
    let site = OidcInbox::with_policy(CAROL).await;
    let admin = site.process.caller("admin").await;
    let bob = site.process.caller("bob").await;
    admin.put_named("w2", "", "Payments").await;
    let mut denied = Vec::new();
    for (id, parent) in [("ws-17", "w2"), ("ws-18", "")] {
        admin.put_named(id, parent, "Ledger").await;
        denied.push(bob.deny(&site.request(id, "secret_write").await).await.id);
        admin.delete_workspace(id, false).await.unwrap();
    }
    site.log_in(&mut browser, "alice", "/history?workspace=ledger").await;

    browser.press("button", "Ledger in Payments (deleted)").await;

    browser.see("Write a secret in ws-17").await;
    assert_eq!(csv_ids(browser.download("Export as CSV").await), denied[..1]);

    let carol = Reader::new(&site, "carol", &[]).await;
    for path in ["/history", "/history.csv", "/insights"] {
        check(&carol.read(&format!("{path}?workspace=ledger")).await, &["ws-17"], &["ws-18"]);
    }
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    check(&alice.read("/stop/check?workspace=ledger").await, &[], &["ws-17"]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn search_finds_the_text_of_each_row() {
    let mut browser = Browser::new(DESKTOP).await;
    let mut site = OidcInbox::with_policy(&format!("{REFUNDS}[actions.wipe]")).await;
    let bob = site.process.caller("bob").await;
    site.process.caller("admin").await.put_named("w1", "", "Shop").await;
    use_budget(&site.backend, refund("w1", "A-1", 15)).await;
    let carol = site.process.caller("carol").await;
    let used = site.backend.obtain_approval(&carol, request("w2", "secret_write")).await;
    site.backend.require_approved(request("w2", "secret_write")).await;
    site.backend.report(&used, OperationResult::Succeeded, "").await.unwrap();
    bob.ask_for_change(&site.request("w3", "secret_write").await, "Wrong vault").await;
    let stopped = site.request("w4", "secret_write").await;
    let stop = bob.stop("w4", "").await.unwrap();
    bob.until_state(&stopped, ApprovalState::Cancelled).await;
    bob.resume(&stop).await.unwrap();

    let alice = site.process.caller("alice").await;
    alice.approve(&site.request("w5", "secret_write").await).await;
    alice.approve(&site.request("w6", "wipe").await).await;
    let policy = std::fs::read_to_string(site.process.file("policy.toml")).unwrap();
    site.process.write("policy.toml", &policy.add_key("actions.wipe.approvals_required", 2));
    site.process.signal(Signal::SIGHUP);
    site.process.logs("reloaded the policy").await;
    site.log_in(&mut browser, "alice", "/history").await;
    check(&browser.text().await, &["but cannot be used", "not used yet"], &[]);

    for (words, workspaces) in [
        ("shop", json!(["w1"])),
        ("budget+refunds", json!(["w1"])),
        ("carol", json!(["w2"])),
        ("succeeded", json!(["w2"])),
        ("wrong+vault", json!(["w3"])),
        ("change+requested", json!(["w3"])),
        ("stopped+wild", json!(["w4"])),
        ("bob", json!(["w4", "w3"])),
        ("not+used+yet", json!(["w5"])),
        ("cannot", json!(["w6"])),
    ] {
        browser.open(&site.url(&format!("/history?words={words}"))).await;
        let found = "const titles = await page.locator('.history .line').allInnerTexts();
            return titles.map((title) => title.match(/w[0-9]/)[0])";
        assert_eq!(browser.run(found).await, workspaces, "{words}");
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn result_has_the_time_of_its_report() {
    let mut browser = Browser::new(DESKTOP).await;
    let site = OidcInbox::new().await;
    let bob = site.process.caller("bob").await;
    site.database.set_clock_offset("-40 minutes").await;
    let used_at_once = site.backend.obtain_approval(&bob, request("w1", "secret_write")).await;
    let used_later = site.backend.obtain_approval(&bob, request("w2", "secret_write")).await;
    site.backend.require_approved(request("w1", "secret_write")).await;
    site.database.set_clock_offset("-15 minutes").await;
    site.backend.require_approved(request("w2", "secret_write")).await;
    site.database.set_clock_offset("0 minutes").await;
    for id in [&used_at_once, &used_later] {
        site.backend.report(id, OperationResult::Failed, "").await.unwrap();
    }

    site.log_in(&mut browser, "alice", "/history").await;

    browser.picture("history-with-late-reports").await;
    let first = bob.get(&used_at_once).await.unwrap();
    let second = bob.get(&used_later).await.unwrap();
    let expected = [
        format!(
            "Failed, {} (used {})",
            in_utc(second.follow_up.unwrap().time),
            in_utc(second.consume_time)
        ),
        format!("Failed, {}", in_utc(first.follow_up.unwrap().time)),
    ];
    let outcomes = "const texts = await page.locator('.history .outcome').allTextContents();
        return texts.map((text) => text.trim().replace(/\\s+/g, ' '))";
    assert_eq!(browser.run(outcomes).await, json!(expected));

    let terminal = Person::of("alice", site.process.address);
    assert_eq!(terminal.runs(&["list"]).await.out.matches("result reported").count(), 2);
    check(&terminal.runs(&["show", &used_at_once]).await.out, &["failed", "\nreported"], &[]);
}

fn in_utc(time: Option<prost_types::Timestamp>) -> String {
    let time = Timestamp::from_second(time.unwrap().seconds).unwrap();
    time.strftime("%-d %b %Y, %H:%M UTC").to_string()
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
    site.backend.report(&run_id, OperationResult::Succeeded, "").await.unwrap();
    let ran = bob.get(&run_id).await.unwrap();
    let denied = bob.deny(&denial_id).await;
    bob.stop("w3", "").await.unwrap();
    let stopped = bob.until_state(&stopped_id, ApprovalState::Cancelled).await;

    let page = Reader::new(&site, "alice", &["approvers"]).await.read("/history").await;
    check(&page, &["<th scope=\"col\">Requested (UTC)</th>"], &[]);
    for (approval, outcome) in [(ran, "Succeeded"), (denied, "Denied"), (stopped, "Stopped")] {
        let row = page.split("<tr>").find(|row| row.contains(&approval.id)).unwrap();
        let report_time = approval.follow_up.and_then(|report| report.time);
        check(row, &[outcome, &in_utc(report_time.or(approval.close_time))], &[]);
    }
}

#[tokio::test]
async fn prompt_outcome_has_no_time_of_its_own() {
    let site = OidcInbox::new().await;
    site.process.caller("bob").await.deny(&site.request("w1", "delete_workspace").await).await;

    let page = Reader::new(&site, "alice", &["approvers"]).await.read("/history").await;

    assert_eq!(page.matches("<time").count(), 1, "{page}");
}

/// A phone has no column headings.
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
    assert_eq!(denied, in_utc(denial.close_time));
}

//! A bad night: 196 requests, long parameters, several scripts, and two stops.

use approval_api::digest::Context;
use approval_client::proto::{ApprovalState, RequireApprovalRequest, context::object};
use futures_util::future::join_all;
use serde_json::{Value, json};
use test_support::{
    browser::{Browser, DESKTOP, PHONE},
    harness::request,
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    poll::eventually,
    requests::{for_person, in_namespace, with_reason},
};

const ACTIONS: &str = r#"
[[bindings]]
role = "approver"
groups = ["corp:approvers"]
namespaces = ["an-organisation-with-a-long-name"]
workspaces = ["*"]
actions = ["*"]

[[bindings]]
role = "requester"
principals = ["tokens:backend"]
namespaces = ["an-organisation-with-a-long-name"]
workspaces = ["*"]

[actions.migrate]
title = "Migrate {database} in {workspace}"
fields = { database = "string" }

[actions.apply_plan]
required_context = ["plan.summary"]

[actions.refund]
title = "Refund {amount} in {workspace}"
money.amount = { currency = "currency", decimals = { EUR = 2 } }
description = "Sends money back to a customer"
approvals_required = 2
approvers_from = ["corp:finance", "corp:security"]
fields = { amount = "number", currency = "string" }

[actions.drop_database]
severity = "high"
"#;

fn with(workspace: &str, action: &str, context: &Value) -> RequireApprovalRequest {
    let context = object(&Context::from_canonical(&context.to_string())).unwrap();
    RequireApprovalRequest { context: Some(context), ..request(workspace, action) }
}

/// A plan with 120 changes. One of them matters.
fn plan() -> Value {
    let change = |number| match number {
        87 => "DESTROY  aws_db_instance.orders".to_owned(),
        number => format!("update   aws_instance.worker[{number}] (tags)"),
    };
    let changes: Vec<String> = (0..120).map(change).collect();
    let summary = "0 to add, 119 to change, 1 to destroy: aws_db_instance.orders";
    let diff = "https://git.example.com/infra/pull/812";
    json!({ "plan": { "changes": changes, "summary": summary }, "diff": diff })
}

fn migration() -> Value {
    let step = |number| match number {
        1 => "BEGIN;".to_owned(),
        60 => "COMMIT;".to_owned(),
        number => format!("ALTER TABLE orders ADD COLUMN note_{number} text;"),
    };
    let sql: Vec<String> = (1..=60).map(step).collect();
    json!({ "database": "orders", "sql": sql.join("\n"), "lock_timeout": "5s" })
}

/// Fills a site, and returns the pages of some requests.
async fn bad_night(site: &OidcInbox) -> Vec<String> {
    let ask = async |asked: RequireApprovalRequest| {
        format!("/approvals/{}", site.backend.require_pending(asked).await.id)
    };
    let refund = |workspace, amount| {
        let context = json!({ "amount": amount, "currency": "EUR" });
        for_person("support-agent", with(workspace, "refund", &context))
    };
    let cleanup = async |number: u32| {
        let context = json!({ "id": number, "force": number == 70 });
        let workspace = format!("preview-{number}");
        let on_behalf_of = "cleanup-agent".to_owned();
        let asked = with(&workspace, "delete_workspace", &context);
        ask(RequireApprovalRequest { on_behalf_of, ..asked }).await
    };
    join_all((0..187).map(cleanup)).await;
    let persian = for_person(
        "دستیار ۷",
        with_reason(
            "کلید قدیمی لو رفته است؛ باید همین امشب عوض شود (key-7).",
            request("پروژه-۱۲", "secret_write"),
        ),
    );
    let arabic = with_reason(
        "لم يعد أحد يستخدمه منذ مايو.\nراجع TICKET-88.",
        request("مشروع 3", "delete_workspace"),
    );
    let japanese = with_reason("夜間バッチの鍵を更新します。", request("決済", "org_token_mint"));
    let mut pages = Vec::new();
    for asked in [
        with("prod", "apply_plan", &plan()),
        with("prod", "migrate", &migration()),
        refund("shop-1", 1_900),
        refund("shop-2", 20),
        with_reason("The agent says that nobody needs it.", request("prod", "drop_database")),
        persian,
        arabic,
        japanese,
        with("prod", "secret_write", &json!({ "name": "CI_TOKEN ", "body": "a\r\nb\r\n" })),
    ] {
        pages.push(ask(asked).await);
    }
    let alice = site.process.caller("alice").await;
    for (workspace_id, requester) in [("legacy", ""), ("", "infra-bot")] {
        alice.stop(workspace_id, requester).await.unwrap();
    }
    pages
}

/// How far the page is wider than the screen, and the words of the header that are broken.
const FIND_LAYOUT_PROBLEMS: &str = "
    const wide = document.documentElement.scrollWidth - innerWidth;
    const parts = [...document.querySelectorAll('.top a, .top button')];
    const broken = parts.filter((one) => { const range = document.createRange(); range.selectNodeContents(one); return range.getClientRects().length > 1; });
    return [Math.max(0, wide), broken.map((one) => one.textContent)]";

async fn assert_fits_screen(browser: &mut Browser, what: &str) {
    let find_problems = format!("return await page.evaluate(() => {{ {FIND_LAYOUT_PROBLEMS} }})");
    assert_eq!(browser.run(&find_problems).await, json!([0, []]), "{what}");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn every_page_fits_its_screen() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(ACTIONS).await;
    let mut pages = bad_night(&site).await;
    let namespace = "an-organisation-with-a-long-name";
    pages.extend([
        "/".to_owned(),
        "/history".to_owned(),
        "/stop".to_owned(),
        "/stops".to_owned(),
        "/stop/check?requester=cleanup-agent".to_owned(),
        format!("/?namespace={namespace}"),
        format!("/review?approval={}", pages[..3].join("&approval=").replace("/approvals/", "")),
    ]);
    site.log_in(&mut browser, "alice", "/").await;

    for (number, page) in pages.iter().enumerate() {
        browser.open(&site.url(page)).await;
        for ((width, height), scheme) in
            [(PHONE, "light"), (PHONE, "dark"), (DESKTOP, "light"), (DESKTOP, "dark")]
        {
            let screen = format!(
                "await page.setViewportSize({{ width: {width}, height: {height} }});
                await page.emulateMedia({{ colorScheme: '{scheme}' }});
                await page.evaluate(() => {{ document.documentElement.style.fontSize = '' }})"
            );
            browser.run(&screen).await;
            browser.picture(&format!("{width}-{scheme}-{number}")).await;
            assert_fits_screen(&mut browser, page).await;
            browser.check().await;
            browser.run("await page.evaluate(() => { document.documentElement.style.fontSize = '200%' })").await;
            assert_fits_screen(&mut browser, &format!("{page} at 200 %")).await;
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn request_page_shows_the_summary_before_the_details() {
    let site = OidcInbox::with_policy(ACTIONS).await;
    let pages = bad_night(&site).await;
    let alice = Reader::new(&site, "alice", &["approvers", "finance"]).await;
    let link = "<a href=\"https://git.example.com/infra/pull/812\"";
    let plan = [
        "Apply plan in <bdi>prod</bdi>?",
        "plan.summary",
        "1 to destroy",
        link,
        "worker[0]",
        "worker[60]",
        "worker[119]",
        "Approve once",
        "run once, within an hour of the last approval",
    ];
    check(&alice.read(&pages[0]).await, &plan, &[]);
    let migration =
        ["Migrate <bdi>orders</bdi> in", "lock_timeout", "BEGIN;", "note_30", "COMMIT;"];
    check(&alice.read(&pages[1]).await, &migration, &[]);
    let refund =
        ["Refund 19.00 EUR in", "someone in <bdi>finance</bdi>", "someone in <bdi>security</bdi>"];
    check(&alice.read(&pages[2]).await, &refund, &["One more"]);
    check(&alice.read(&pages[8]).await, &["CI_TOKEN<i>·</i>", "a<i>␍</i>"], &["u{20}", "u{d}"]);
    // The severe one comes first, although others expire earlier.
    let list =
        ["Drop database in", "High severity", "187 requests from", "preview-70", "Unlike the rest"];
    check(&alice.read("/").await, &list, &["preview-71"]);
    check(&alice.read("/?action=refund").await, &["2 requests to review"], &["Drop database in"]);
    let several = format!("/review?approval={}&approval={}", pages[3], pages[4]);
    let titles = [
        "action=\"/decide\"",
        "Refund 0.20 EUR",
        "High severity",
        "Drop database",
        "Approve all 2",
    ];
    check(&alice.read(&several.replace("/approvals/", "")).await, &titles, &[]);
    check(&alice.read("/stops").await, &["Active stops", "Resume"], &[]);
    site.ask(in_namespace("an-organisation-with-a-long-name", request("w1", "delete_workspace")))
        .await;
    check(
        &alice.read("/").await,
        &["1 other namespace has pending", "with-a-long-name", "High severity"],
        &[],
    );

    let id = pages[2].trim_start_matches("/approvals/");
    let approval = site.backend.get(id).await.unwrap();
    let mut form = form_urlencoded::Serializer::new("decision=approve".to_owned());
    form.append_pair("approval", &format!("{id} {}", approval.request_hash));
    alice.send(alice.client.post(site.url("/decide")).body(form.finish())).await;
    let missing = "someone in <bdi>security</bdi>";
    check(&alice.read(&pages[2]).await, &["You approved. Waiting for 1 more", missing], &[]);
}

/// Counts the taps from the message to the decision, and from the list.
#[tokio::test]
#[ignore = "needs Chromium"]
async fn the_right_request_among_196_is_three_taps_away() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(ACTIONS).await;
    bad_night(&site).await;
    site.log_in(&mut phone, "alice", "/").await;
    phone.see("194 requests to review").await;
    phone.press("link", "187 requests").await;
    phone.see("Skips 1 flagged").await;
    phone.press("link", "Delete workspace preview-70").await;
    phone.press("button", "Approve once").await;
    phone.see("Approved, not used yet").await;
    // A search finds one, too.
    phone.open(&site.url("/?words=nobody+drop")).await;
    phone.see("1 request to review").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn refresh_does_not_move_tap_targets() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let first = site.request("w1", "delete_workspace").await;
    site.request("w2", "secret_write").await;
    site.log_in(&mut phone, "alice", "/").await;

    let rows = "return JSON.stringify(await page.locator('.requests a').evaluateAll((all) => all.map((one) => [one.textContent, one.getBoundingClientRect()])))";
    phone.see("Up to date").await;
    let before = phone.run(rows).await;
    phone.run("globalThis.loads = 0; page.on('request', (request) => { globalThis.loads += request.url().endsWith('/') })").await;

    site.process.caller("bob").await.deny(&first).await;
    phone.see("Show 1 update").await;
    site.request("w3", "secret_write").await;
    phone.see("Show 2 updates").await;
    assert_eq!(phone.run(rows).await, before);
    assert_eq!(phone.run("return globalThis.loads").await, json!(0), "a change costs no download");

    phone.run("await page.getByRole('checkbox').last().check()").await;
    phone.press("link", "Show 2 updates").await;
    phone.see("Write a secret in w3").await;

    let kept = "return [await page.getByText('Delete workspace w1').count(), await page.locator('input:checked').count()]";
    assert_eq!(phone.run(kept).await, json!([0, 1]));
    phone.see("Up to date").await;
}

/// Some pairs differ only by the direction of their parts, or by a space that looks like another.
#[tokio::test]
#[ignore = "needs Chromium"]
async fn two_workspaces_never_look_the_same() {
    let mut browser = Browser::new(DESKTOP).await;
    let site = OidcInbox::new().await;
    site.log_in(&mut browser, "alice", "/").await;

    for pair in [["1א", "א1"], ["a א", "א a"], ["a\u{a0}b", "a b"], ["می\u{200c}رود", "میرود"]]
    {
        let mut pictures = Vec::new();
        for workspace in pair {
            let approval = site.request(workspace, "delete_workspace").await;
            browser.open(&site.url(&format!("/approvals/{approval}"))).await;
            let picture =
                "return (await page.locator('.question').screenshot()).toString('base64')";
            pictures.push(browser.run(picture).await);
        }

        assert_ne!(pictures[0], pictures[1], "{pair:?}");
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn stop_targets_the_requester_shown_in_the_form() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let for_bot = for_person("infra-bot", request("w1", "delete_workspace"));
    let own = site.backend.require_pending(for_bot.clone()).await.id;
    let other = site.request("w2", "delete_workspace").await;

    site.log_in(&mut phone, "alice", "/stop").await;
    phone.run("await page.getByText('One requester').click()").await;
    phone.run("await page.getByLabel('Type a requester').fill('infra-bot')").await;
    phone.press("button", "Continue").await;
    phone.see("Stop infra-bot?").await;
    phone.see_one_request_end().await;

    phone.run("await page.getByLabel('Reason for stopping').fill('it runs wild')").await;
    phone.press("button", "Stop infra-bot").await;
    phone.see("Stopped: infra-bot").await;
    check(&phone.text().await, &["Stop something else"], &["Reason for stopping"]);

    site.backend.ask(for_bot).await.unwrap_err();
    let state = async |id: &str| site.backend.state(id).await;
    eventually("the stop has cancelled the request", async || {
        state(&own).await != ApprovalState::Pending
    })
    .await;
    assert_eq!(state(&other).await, ApprovalState::Pending);

    // The same page, from a request.
    phone.open(&site.url(&format!("/approvals/{other}"))).await;
    phone.press("link", "Stop backend").await;
    phone.see("Stop tokens:backend?").await;
    phone.run("await page.getByLabel('Reason').fill('this one, too')").await;
    phone.press("button", "Stop tokens:backend").await;
    phone.see("Show all 2 stops").await;
}

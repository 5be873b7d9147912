//! An inbox with 200 requests, of which 183 form a group with one odd name.

use approval_client::proto::{ApprovalState, RequireApprovalRequest};
use futures_util::future::join_all;
use serde_json::{Value, json};
use test_support::{
    browser::{Browser, DESKTOP, PHONE},
    harness::{id, request, request_with},
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    requests::{for_person, with_reason},
};

use super::reading::routine_ids;

const ACTIONS: &str = r#"
[actions.deploy]
title = "Deploy {service} {version} to {workspace}"
description = "Replaces the running version of a service"
fields = { service = "string", version = "string" }
diff = ["before", "after"]

[actions.drop_database]
title = "Drop database {database} in {workspace}"
description = "Deletes a database and all of its data"
fields = { database = "string" }
severity = "high"

[actions.rotate_key]
title = "Rotate {key} in {workspace}"
fields = { key = "string" }
"#;

const GROUP: &str = "Delete workspace 183 requests from cleanup-agent";

async fn ask(site: &OidcInbox, agent: &str, reason: &str, asked: RequireApprovalRequest) -> String {
    site.backend.require_pending(for_person(agent, with_reason(reason, asked))).await.id
}

async fn clean_up(site: &OidcInbox, workspace: &str) -> String {
    let asked = request_with(workspace, "delete_workspace", json!({ "keep_backups": true }));
    ask(site, "cleanup-agent", "Its pull request was closed more than 30 days ago.", asked).await
}

/// Returns the id of the request for `payments-prod`.
async fn fill(site: &OidcInbox) -> String {
    let previews = async |numbers: std::ops::Range<u32>| {
        join_all(numbers.map(async |number| clean_up(site, &format!("preview-{number}")).await))
            .await
    };
    previews(1_001..1_140).await;
    let odd = clean_up(site, "payments-prod").await;
    previews(1_140..1_183).await;
    site.database.set_clock_offset("25 minutes").await;
    let deploy = json!({
        "service": "checkout",
        "version": "v42",
        "before": { "image": "checkout:v41", "port": 8080, "replicas": 12 },
        "after": { "image": "checkout:v42", "port": 8080, "replicas": 0 },
    });
    for (agent, reason, workspace, action, context) in [
        (
            "db-agent",
            "The data was migrated to orders_v2 last week.",
            "prod-eu",
            "drop_database",
            json!({ "database": "orders", "final_snapshot": false }),
        ),
        (
            "release-bot",
            "Fixes the double charge on retried payments.",
            "prod-eu",
            "deploy",
            deploy,
        ),
        (
            "sam",
            "The old Stripe key expires tonight.",
            "billing",
            "secret_write",
            json!({ "name": "STRIPE_KEY" }),
        ),
        (
            "agent-7",
            "Nobody has used it since May.",
            "payments-staging",
            "delete_workspace",
            json!({}),
        ),
        (
            "ci",
            "The nightly export needs read access.",
            "acme",
            "org_token_mint",
            json!({ "scope": "read" }),
        ),
    ] {
        ask(site, agent, reason, request_with(workspace, action, context)).await;
    }
    for number in 1..=12 {
        let asked = request_with("edge", "rotate_key", json!({ "key": format!("tls-{number}") }));
        ask(site, "cert-bot", "The certificate expires in 7 days.", asked).await;
    }
    site.database.set_clock_offset("28 minutes").await;
    odd
}

/// The distances of the first match from the top and the left of the window, and of its bottom.
async fn position(browser: &mut Browser, locator: &str) -> [f64; 3] {
    let script = format!(
        "const box = await page.{locator}.first().boundingBox(); return [box.y, box.x, box.y + box.height]"
    );
    serde_json::from_value(browser.run(&script).await).unwrap()
}

async fn count(site: &OidcInbox, state: &str) -> i64 {
    let query =
        format!("SELECT count(*) FROM approval_authority.approvals WHERE state = '{state}'");
    site.database.count(&query).await
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn odd_name_among_200_requests_is_visible_without_a_tap() {
    let mut browser = Browser::with(PHONE, json!({ "deviceScaleFactor": 2 })).await;
    let site = OidcInbox::with_policy(ACTIONS).await;
    fill(&site).await;
    site.log_in(&mut browser, "alice", "/").await;
    browser.see("200 requests to review").await;
    for (name, link) in [("list", None), ("group", Some(GROUP)), ("request", Some("payments-prod"))]
    {
        if let Some(link) = link {
            browser.press("link", link).await;
        }
        for (width, height) in [PHONE, DESKTOP] {
            for scheme in ["dark", "light"] {
                let screen = format!(
                    "await page.setViewportSize({{ width: {width}, height: {height} }});
                    await page.emulateMedia({{ colorScheme: '{scheme}' }})"
                );
                browser.run(&screen).await;
                browser.picture(&format!("{name}-{width}-{scheme}")).await;
                let [.., bottom] = position(&mut browser, "getByText('payments-prod')").await;
                assert!(bottom < f64::from(height), "{name} at {width}: {bottom}");
                // The 183 lines are alike, and checking them takes seconds.
                browser.run("await page.evaluate(() => document.querySelectorAll('li:nth-child(n + 12)').forEach((one) => one.remove()))").await;
                browser.check().await;
            }
            let [.., header] = position(&mut browser, "locator('.top')").await;
            assert!(header < 60.0, "the header has one row: {header}");
            if name == "list" {
                let [top, ..] = position(&mut browser, "locator('.requests > li')").await;
                assert!(top < f64::from(height) / 4.0, "{top}");
            }
        }
        if name != "request" {
            browser.see("Unlike the rest").await;
        }
    }

    // The list is beside the request, and keys move through it without deciding.
    let [_, list, _] = position(&mut browser, "locator('.queue')").await;
    let [_, question, _] = position(&mut browser, "locator('.question')").await;
    assert!(list + 300.0 < question);
    let keys = "
        await page.keyboard.press('k');
        await page.getByRole('heading', { name: 'Drop database orders in prod-eu?' }).waitFor();
        await page.waitForLoadState();
        for (const key of [...'abcdefghilmnopqrstuvwxyz', 'Enter', 'Space', 'j']) await page.keyboard.press(key);
        await page.getByRole('heading', { name: 'Delete workspace payments-prod?' }).waitFor()";
    browser.run(keys).await;
    assert_eq!(count(&site, "PENDING").await, 200);
    browser.press("button", "Approve once").await;
    browser.see("Next request").await;
    browser.picture("decided").await;
    browser.press("link", "Next request").await;
    browser
        .run("await page.getByRole('heading', { name: /workspace preview-11[4-8]/ }).waitFor()")
        .await;
    browser.press("link", "Drop database orders").await;
    browser.see("Drop database orders in prod-eu?").await;
    browser.press("link", "Deploy checkout").await;
    browser.see("Deploy checkout v42 to prod-eu?").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn group_is_decided_in_one_step() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(ACTIONS).await;
    let odd = fill(&site).await;
    let state = async |id: &str| site.backend.state(id).await;
    site.log_in(&mut phone, "alice", "/").await;
    phone.press("link", GROUP).await;
    phone.press("button", "Select all 182").await;
    phone.see("Clear selection").await;
    let unseen = clean_up(&site, "preview-2000").await;
    phone.run("await page.getByRole('button', { name: 'Approve' }).press('Enter')").await;
    phone.see("182 of 182 decisions recorded").await;
    assert_eq!(count(&site, "APPROVED").await, 182);
    assert_eq!([state(&odd).await, state(&unseen).await], [ApprovalState::Pending; 2]);

    // "Deny all" includes the flagged requests, and still only those that were displayed.
    clean_up(&site, "preview-2001").await;
    phone.open(&site.url("/")).await;
    phone.press("link", "Delete workspace 3 requests").await;
    phone.see("Skips 1 flagged").await;
    let unseen = clean_up(&site, "preview-2002").await;
    phone.start_denial("check the names first").await;
    phone.run("await page.getByRole('button', { name: 'Deny all 3' }).press('Enter')").await;
    phone.see("3 of 3 decisions recorded").await;
    assert_eq!(
        [state(&odd).await, state(&unseen).await],
        [ApprovalState::Denied, ApprovalState::Pending]
    );
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn enter_on_a_checkbox_decides_nothing() {
    let mut browser = Browser::new(DESKTOP).await;
    let site = OidcInbox::with_policy(ACTIONS).await;
    for workspace in ["preview-1", "preview-2", "preview-3"] {
        clean_up(&site, workspace).await;
    }

    site.log_in(&mut browser, "alice", "/").await;
    browser.press("link", "Delete workspace 3 requests").await;

    let keys = "
        await page.locator('.deny > summary').press('Enter');
        await page.getByLabel('Reason').fill('looks wrong');
        await page.getByLabel('Select: Delete workspace preview-1').check();
        await page.keyboard.press('Enter');
        await page.getByLabel('Select: Delete workspace preview-2').check();
        await page.locator('.deny > summary').press('Enter');
        await page.getByRole('button', { name: 'Approve' }).press('Enter')";
    browser.run(keys).await;

    browser.see("2 of 2 decisions recorded").await;
    assert_eq!([count(&site, "APPROVED").await, count(&site, "DENIED").await], [2, 0]);

    browser.open(&site.url("/history")).await;
    browser.press("link", "preview-1").await;
    check(&browser.text().await, &["You approved"], &["looks wrong"]);
}

#[tokio::test]
async fn select_all_skips_requests_that_need_a_closer_look() {
    let rules = r#"
        [actions.run]
        series_key = []
        highlight = ["sudo"]
        [actions.wipe]
        severity = "high"
        [actions.guarded]
        confirm = "login"
"#;
    let site = OidcInbox::with_policy(rules).await;

    let run = async |workspace: &str, command: &str| {
        site.ask(request_with(workspace, "run", json!({ "command": command }))).await
    };
    let bob = site.process.caller("bob").await;

    let routine = [id(&run("w1", "alpha").await), id(&run("w2", "bravo").await)];
    run("w3", "stale").await;
    bob.approve(&id(&run("w3", "newer").await)).await;
    run("w3", "newer").await;
    bob.deny(&id(&run("w4", "denied").await)).await;
    run("w4", "again").await;
    run("w6", "sudo make").await;
    run("w5", &"long".repeat(50)).await;
    for workspace in ["w1", "w2", "w3"] {
        site.ask(request(workspace, "wipe")).await;
    }

    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let selected = async |action: &str| {
        let page = alice.read(&format!("/?action={action}&requester=tokens:backend")).await;
        (routine_ids(&page).into_iter().map(Value::from).collect::<Value>(), page)
    };

    let (ids, page) = selected("run").await;
    assert_eq!(ids, json!(routine), "{page}");
    check(
        &page,
        &[
            "Stale",
            "Highlighted",
            "Open to read",
            "denied a different request",
            "alpha",
            "Deny all 6",
        ],
        &[],
    );

    assert_eq!(selected("wipe").await.0, json!([]));

    // A fresh sign-in counts only for the review page.
    site.ask(request("w1", "guarded")).await;
    check(&selected("guarded").await.1, &["action=\"/review\""], &["Deny all", "Select all"]);
}

#[tokio::test]
async fn select_all_skips_large_amounts_and_amounts_that_the_title_cuts_off() {
    let rules = r#"
        [actions.refund]
        title = "Refund {amount} in {workspace}"
        fields = { amount = "string", currency = "string" }
        money.amount = { currency = "currency", major_units = true }
"#;
    let site = OidcInbox::with_policy(rules).await;
    let padded = format!("{}19.00", "0".repeat(24));
    let mut ids = Vec::new();
    for amount in ["10.00", "11.00", "12.00", "90000.00", &padded] {
        let context = json!({ "amount": amount, "currency": "EUR" });
        ids.push(site.backend.require_pending(request_with("w1", "refund", context)).await.id);
    }

    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let page = alice.read("/?action=refund&requester=tokens:backend").await;

    let is_selected = |id: &String| routine_ids(&page).contains(&id.as_str());
    assert_eq!(ids.iter().map(is_selected).collect::<Vec<_>>(), [true, true, true, false, false]);
    check(&page, &[&padded], &[]);
}

#[tokio::test]
async fn group_shows_the_commands_that_a_title_leaves_out() {
    let rules = "
        [actions.run]
        title = '{command} in {workspace}'
        fields = { command = 'shell' }
";
    let site = OidcInbox::with_policy(rules).await;
    for command in ["rm -r notes", "rm -r old", "rm -r drafts && rm -rf Documents"] {
        site.ask(request_with("w1", "run", json!({ "command": command }))).await;
    }
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let page = alice.read("/?action=run&requester=tokens:backend").await;
    check(&page, &["drafts", "Documents"], &[]);
}

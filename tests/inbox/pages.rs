//! What people do on the pages.

use approval_api::names::{Namespace, Principal, Text};
use approval_client::proto::{
    ApprovalState, Decision, OperationResult, Outcome, RequireApprovalRequest,
};
use serde_json::json;
use test_support::{
    browser::{Browser, DESKTOP, PHONE},
    evidence::{config_with_key_in, new_key},
    harness::{context, request},
    oidc_inbox::OidcInbox,
    requests::with_reason,
};

#[tokio::test]
#[ignore = "needs Chromium"]
async fn an_approver_decides_on_a_phone() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let asked = RequireApprovalRequest {
        context: Some(context(&[("replicas", 3.0)])),
        on_behalf_of: "agent-7".to_owned(),
        ..with_reason("Nobody has used it since May.", request("w1", "delete_workspace"))
    };
    let approval = site.backend.require_pending(asked.clone()).await.id;

    site.log_in(&mut phone, "alice", &format!("/approvals/{approval}")).await;
    let text = phone.text().await;
    for shown in [
        "Delete workspace w1?",
        "Nobody has used it since May.",
        "agent-7",
        "replicas",
        "24 h left",
    ] {
        assert!(text.contains(shown), "{shown}: {text}");
    }

    // The times are those of the reader, who is in Berlin.
    let times = "
        const hour = new Intl.DateTimeFormat('en-US', { timeStyle: 'short', timeZone: 'Europe/Berlin' });
        const times = await page.locator('time').evaluateAll((all) => all.map((one) => [one.dateTime, one.textContent]));
        return times.length > 0 && times.every(([iso, text]) => text.includes(hour.format(new Date(iso))))";
    assert_eq!(phone.run(times).await, json!(true));

    phone.press("button", "Approve once").await;
    phone.see("Approved, not used yet").await;
    let decided = site.backend.get(&approval).await.unwrap();
    assert_eq!(decided.verdicts[0].approver, "corp:alice", "as with a bearer token of that issuer");

    assert_eq!(site.ask(asked.clone()).await.outcome(), Outcome::Approved);

    // The next request shows what is different now.
    let changed = RequireApprovalRequest { context: Some(context(&[("replicas", 4.0)])), ..asked };
    let next = site.backend.require_pending(changed).await.id;
    phone.open(&site.url(&format!("/approvals/{next}"))).await;
    phone.see("Compared with the last approved request").await;
    let changes = "return await page.locator('.comparison :is(del, ins)').allInnerTexts()";
    assert_eq!(phone.run(changes).await, json!(["replicas: 3", "replicas: 4"]));
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn list_names_the_backends_that_are_only_observed() {
    let mut phone = Browser::new(PHONE).await;
    let observed_backend = r#"
        [backends.shop]
        mode = "observe"
"#;
    let site = OidcInbox::with_policy(observed_backend).await;
    site.log_in(&mut phone, "alice", "/").await;
    phone.see("Only observed: shop").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn several_are_decided_at_once_and_each_has_its_own_result() {
    let mut browser = Browser::new(DESKTOP).await;
    let site = OidcInbox::new().await;
    let mut ids = Vec::new();
    for workspace in ["w1", "w2", "w3"] {
        ids.push(site.request(workspace, "secret_write").await);
    }

    site.log_in(&mut browser, "alice", "/").await;
    browser.see("3 requests to review").await;
    browser.press("link", "Write a secret 3 requests from backend").await;
    browser.press("button", "Select all 3").await;

    site.process.caller("bob").await.deny(&ids[1]).await;
    browser.run("await page.getByRole('button', { name: 'Approve' }).press('Enter')").await;
    browser.see("2 of 3 decisions recorded").await;
    browser.see("This request was already decided. Your decision was not recorded.").await;
    browser.check().await;

    let mut states = Vec::new();
    for id in &ids {
        states.push(site.backend.state(id).await);
    }
    assert_eq!(states, [ApprovalState::Approved, ApprovalState::Denied, ApprovalState::Approved]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn open_page_updates_live() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    site.log_in(&mut browser, "alice", "/").await;

    // It listens again after a proxy has failed.
    let failure = "
        await page.route('**/changes?*', (route) => route.fulfill({ status: 502 }), { times: 1 });
        const listens = page.waitForResponse((response) => response.url().includes('/changes') && response.ok());
        await page.reload();
        await listens";
    browser.run(failure).await;
    browser.see("No requests to review").await;

    let approval = site.request("w1", "delete_workspace").await;
    browser.press("link", "Show 1 update").await;
    browser.press("link", "Delete workspace w1").await;

    browser.start_denial("half a sentence").await;
    // More people are asked, but nothing changes for this one.
    site.request("w2", "delete_workspace").await;
    site.process.caller("bob").await.deny(&approval).await;
    browser.see("Denied by bob").await;
    let buttons = "return await page.getByRole('button', { name: 'Approve once' }).count()";
    assert_eq!(browser.run(buttons).await, json!(0), "the outcome replaces the buttons");

    // An open page does not keep its session alive.
    let idle = "UPDATE approval_authority.sessions SET use_time = use_time - interval '31 minutes'";
    site.database.execute(idle).await;
    site.request("w3", "delete_workspace").await;
    browser.see("Your sign-in has expired").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn everything_works_without_scripts_and_with_the_keyboard() {
    let settings = json!({ "javaScriptEnabled": false });
    let mut browser = Browser::with(DESKTOP, settings).await;
    let site = OidcInbox::new().await;
    let approval = site.request("w1", "delete_workspace").await;
    site.log_in(&mut browser, "alice", "/").await;

    let tab_to = |selector: &str| {
        format!(
            "for (let i = 0; i < 20 && !await page.locator('{selector}:focus').count(); i++) await page.keyboard.press('Tab')"
        )
    };

    browser.run(&tab_to(".line a")).await;
    browser.run("await page.keyboard.press('Enter')").await;
    browser.see("Delete workspace w1?").await;

    browser.run(&tab_to(".deny > summary")).await;
    browser.run("await page.keyboard.press('Enter')").await;
    browser.run(&tab_to("textarea")).await;
    browser
        .run("await page.keyboard.type('we still need it'); await page.keyboard.press('Tab')")
        .await;
    browser.run("await page.keyboard.press('Enter')").await;
    browser.see("Denied by alice").await;

    let denied = site.backend.get(&approval).await.unwrap();
    assert_eq!(denied.close_reason, "we still need it");

    // Another approver decides first, and no script updates the page.
    let approval = site.request("w2", "delete_workspace").await;
    browser.open(&site.url(&format!("/approvals/{approval}"))).await;
    site.process.caller("bob").await.deny(&approval).await;
    browser.press("button", "Approve once").await;
    browser.see("This request was already decided. Your decision was not recorded.").await;

    // After the end of the session, a selection leads to the login and back.
    site.request("w3", "delete_workspace").await;
    site.request("w4", "delete_workspace").await;
    browser.open(&site.url("/")).await;
    browser
        .run("for (const box of await page.getByRole('checkbox').all()) await box.check()")
        .await;
    let end = "DELETE FROM approval_authority.sessions";
    site.database.execute(end).await;
    browser.press("button", "Review together").await;
    browser.press("link", "Log in as alice").await;
    browser.see("Review 2 requests").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn the_history_says_who_decided_what_when_and_why() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let bob = site.process.caller("bob").await;
    let denied = site.request("w1", "delete_workspace").await;
    bob.decide(&denied, Decision::Deny).await.unwrap();
    bob.approve(&site.request("w2", "secret_write").await).await;

    site.log_in(&mut browser, "alice", "/history").await;
    let text = browser.text().await;
    for shown in ["Delete workspace w1", "Denied by bob", "as discussed", "Write a secret in w2"] {
        assert!(text.contains(shown), "{shown}: {text}");
    }
    browser.check().await;

    browser.run("await page.getByText('Filter').click()").await;
    browser.run("await page.getByLabel('Result').selectOption('DENIED')").await;
    browser.picture("history").await;
    browser.press("button", "Apply").await;
    let titles =
        "await page.waitForURL(/DENIED/); return await page.locator('.line a').allInnerTexts()";
    assert_eq!(browser.run(titles).await, json!(["Delete workspace w1"]));
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn approver_revokes_an_approval() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let approval = site.request("w1", "delete_workspace").await;
    site.log_in(&mut browser, "alice", &format!("/approvals/{approval}")).await;
    browser.press("button", "Approve once").await;
    browser.run("await page.getByText('Revoke this approval').click()").await;
    browser.run("await page.getByLabel('Reason').fill('the wrong one')").await;
    browser.press("button", "Revoke").await;
    browser.see("Revoked by alice").await;
    let revoked = site.backend.get(&approval).await.unwrap();
    assert_eq!(revoked.state(), ApprovalState::Revoked);
    assert_eq!(&revoked.close_reason[..], "the wrong one");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn an_approver_lifts_a_denial_and_settles_an_unknown_result() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let denied = site.request("w1", "delete_workspace").await;
    site.log_in(&mut browser, "alice", &format!("/approvals/{denied}")).await;
    browser.start_denial("the wrong one").await;
    browser.press("button", "Deny").await;
    browser.run("await page.getByText('Lift this denial').click()").await;
    browser.run("await page.getByLabel('Reason').fill('meant w2')").await;
    browser.press("button", "Lift denial").await;
    browser.run("await page.getByText('Lift this denial').waitFor({ state: 'detached' })").await;

    let approval = site.request("w1", "delete_workspace").await;
    assert_ne!(approval, denied);
    site.process.caller("bob").await.approve(&approval).await;
    let used = site.backend.require("w1", "delete_workspace").await;
    assert_eq!(used.outcome(), Outcome::Approved);
    site.backend.report(&approval, OperationResult::Unknown, "").await.unwrap();
    browser.open(&site.url(&format!("/approvals/{approval}"))).await;
    // Two clicks within a second would count as one.
    browser
        .run("await page.locator('.decide details').evaluate((one) => { one.open = true })")
        .await;
    browser.run("await page.getByLabel('How do you know?').fill('w1 is still there')").await;
    browser.check().await;
    browser.press("button", "It failed").await;
    browser.see("Reported by").await;
    let settled = site.backend.get(&approval).await.unwrap();
    assert_eq!(settled.result(), OperationResult::Failed);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn every_page_is_accessible() {
    for scheme in ["light", "dark"] {
        let settings = json!({ "colorScheme": scheme });
        let mut browser = Browser::with(PHONE, settings).await;
        let site = OidcInbox::new().await;
        let bob = site.process.caller("bob").await;

        let old = RequireApprovalRequest {
            context: Some(context(&[("a", 1.0)])),
            ..request("w1", "delete_workspace")
        };
        bob.approve(&site.backend.require_pending(old.clone()).await.id).await;
        let new = RequireApprovalRequest { context: Some(context(&[("a", 2.0)])), ..old };
        let first = site.backend.require_pending(new).await.id;
        let second = site.request("w2", "org_token_mint").await;
        bob.approve(&second).await;

        site.log_in(&mut browser, "alice", "/").await;
        browser.run("await page.getByRole('checkbox').first().check()").await;
        browser.check().await;

        let summary = format!("/review?approval={first}&approval={second}");
        for path in [&format!("/approvals/{first}"), &summary, "/history", "/approvals/1"] {
            browser.open(&site.url(path)).await;
            browser.check().await;
        }
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn a_person_downloads_the_receipt_of_an_approval() {
    let mut browser = Browser::new(DESKTOP).await;
    let key = tempfile::tempdir().unwrap();
    new_key(key.path()).await;
    let site = OidcInbox::with("", &config_with_key_in(key.path())).await;
    let approval = site.request("w1", "delete_workspace").await;

    site.log_in(&mut browser, "alice", &format!("/approvals/{approval}")).await;
    browser.press("button", "Approve once").await;
    browser.see("Approved, not used yet").await;

    let download = "
        const link = await page.getByRole('link', { name: 'Download the receipt' }).evaluate((link) => link.href);
        for (;;) {
            const response = await page.request.get(link);
            const events = response.ok() ? (await response.json()).events : [];
            if (events.length === 2) return events.map(({ leaf }) => JSON.parse(leaf).type);
        }";
    assert_eq!(browser.run(download).await, json!(["REQUESTED", "APPROVED"]));
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn approver_stops_and_resumes_everything() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    site.request("w1", "delete_workspace").await;
    site.log_in(&mut phone, "alice", "/").await;
    phone.press("link", "Stop").await;
    phone.press("link", "Everything that I can stop").await;
    phone.see("Stop everything?").await;
    phone.see_one_request_end().await;
    phone.check().await;
    phone.run("await page.getByLabel('Reason for stopping').fill('an agent runs wild')").await;
    phone.press("button", "Stop everything").await;
    phone.see("Stopped: everything").await;
    phone.check().await;
    let refused = site.backend.ask(request("w1", "unlisted")).await.unwrap_err();
    assert!(refused.message().contains("corp:alice: an agent runs wild"), "{refused:?}");

    // Every page says so, also one that is open when it ends.
    let approval = site.database.connect().await;
    let approval = approval.query_one("SELECT id::text FROM approval_authority.approvals", &[]);
    let approval: String = approval.await.unwrap().get(0);
    phone.open(&site.url("/history")).await;
    phone.see("an agent runs wild").await;
    phone.open(&site.url(&format!("/approvals/{approval}"))).await;
    phone.see("Stopped: everything").await;
    let mut desk = Browser::new(DESKTOP).await;
    site.log_in(&mut desk, "bob", "/stops").await;
    desk.press("link", "Resume everything").await;
    desk.run("await page.getByLabel('Reason for resuming').fill('it is off')").await;
    desk.press("button", "Resume everything").await;
    desk.see("Resumed: everything").await;
    phone.run("await page.getByText('Stopped: ').waitFor({ state: 'detached' })").await;
    site.backend.ask(request("w1", "unlisted")).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn page_offers_no_resume_during_a_restore() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let owner = Principal::parse("database:authority").unwrap();
    let reason = Text::parse("restored").unwrap();
    let store = site.database.owners_store();
    store.stop_namespaces(&[Namespace::default_namespace()], &owner, &reason).await.unwrap();
    site.backend.until_refused().await;
    site.log_in(&mut phone, "alice", "/stops").await;
    phone.see("once the operator has completed the restore").await;
    assert!(!phone.text().await.contains("Resume"));
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn long_title_of_a_row_starts_on_the_line_of_its_first_words() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    site.request("a-workspace-whose-name-needs-more-than-one-line-on-a-phone", "delete_workspace")
        .await;
    site.log_in(&mut phone, "alice", "/").await;
    let lines = "return await page.locator('.requests .line a').evaluate((link) => {
        const [words, name] = [link, link.querySelector('bdi')].map((part) => part.getClientRects());
        return [name.length > 1, name[0].top === words[0].top];
    })";
    assert_eq!(phone.run(lines).await, json!([true, true]));
}

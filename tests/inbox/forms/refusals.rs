//! If the requests, the decision or the name may have changed, nothing is recorded, and the page
//! keeps the text.

use approval_client::proto::{ApprovalState, Decision};
use nix::sys::signal::Signal;
use reqwest::{StatusCode, header};
use serde_json::json;
use test_support::{
    browser::{Browser, PHONE},
    oidc_inbox::OidcInbox,
    page_reader::check,
    server::policy_text,
};

use super::{
    GROUP, POLICY, all, request_previews, set,
    tab::{Tab, without_script},
    verdicts,
};

/// Opens the link "Sign in" in its new tab, and logs in there.
async fn sign_in_beside(browser: &mut Browser, name: &str) {
    let script = format!(
        "const opened = context.waitForEvent('page');
        await page.getByRole('link', {{ name: 'Sign in' }}).click();
        const other = await opened;
        await other.getByRole('link', {{ name: 'Log in as {name}' }}).click();
        await other.getByText('Account').waitFor();
        await other.close()"
    );
    browser.run(&script).await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn emptied_selection_never_becomes_deny_all() {
    let mut tab = Tab::new(json!({})).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let ids = request_previews(&site, 5).await;
    tab.log_in(&site, GROUP).await;
    tab.toggle(&ids[0]).await;
    tab.start_denial("not this one").await;

    site.process.caller("bob").await.approve(&ids[0]).await;
    tab.refresh(&set(&ids[1..])).await;

    let text = tab.browser.text().await;
    check(
        &text,
        &["1 request that you selected is no longer", "Nothing is selected"],
        &["Deny all"],
    );
    tab.browser.picture("emptied-selection").await;
    tab.browser.check().await;

    // She can still choose it, and her text is kept.
    tab.set_denial_open(false).await;
    tab.browser.run("await page.locator('.is-narrowed').waitFor({ state: 'detached' })").await;
    tab.set_denial_open(true).await;
    tab.follow(".deny-all").await;
    assert_eq!(verdicts(&site).await, all(Decision::Deny, &ids[1..]));
    assert_eq!(site.backend.get(&ids[1]).await.unwrap().close_reason, "not this one");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn form_is_refused_after_somebody_else_has_signed_in() {
    let mut tab = Tab::new(json!({})).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let id = site.request("w1", "wipe").await;
    tab.log_in(&site, &format!("/approvals/{id}")).await;

    let bob_signs_in = format!(
        "const other = await context.newPage();
        await other.goto('{}');
        await other.getByRole('link', {{ name: 'Log in as bob' }}).click();
        await other.getByText('Account').waitFor();
        await other.close();
        await page.evaluate(() => document.dispatchEvent(new Event('visibilitychange')))",
        site.url("/login?again=1")
    );
    tab.browser.run(&bob_signs_in).await;
    // The update must not put Bob's name into Alice's form.
    tab.browser.see("Somebody else has signed in").await;
    tab.approve().await;

    let refusal = "opened as corp:alice, but this browser is now signed in as bob";
    check(&tab.browser.text().await, &["Nothing was changed", refusal, "Wipe in w1"], &[]);
    tab.follow("main button.main").await;
    assert_eq!(verdicts(&site).await, all(Decision::Approve, &[]));

    sign_in_beside(&mut tab.browser, "alice").await;
    tab.follow("main button.main").await;
    assert_eq!(site.backend.get(&id).await.unwrap().verdicts[0].approver, "corp:alice");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn every_form_needs_the_name_of_the_session() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let id = site.request("w1", "wipe").await;
    let hash = site.backend.get(&id).await.unwrap().request_hash;
    site.log_in(&mut browser, "bob", "/").await;
    let cookie = "return (await context.cookies()).find((one) => one.name === 'session').value";
    let cookie = format!("session={}", browser.run(cookie).await.as_str().unwrap());
    let client = reqwest::Client::builder().no_proxy().build().unwrap();

    for path in ["/decide", "/change", "/stop", "/resume", "/challenge/decide"] {
        for name in ["", "&signed_in_as=corp:alice", "&signed_in_as=corp:bob&signed_in_as=x"] {
            let form = format!("approval={id}+{hash}&decision=deny&reason=my+text{name}");
            let request = client.post(site.url(path)).header(header::COOKIE, &cookie).body(form);
            let response = request.send().await.unwrap();

            assert_eq!(response.status(), StatusCode::UNAUTHORIZED, "{path} {name}");
            check(&response.text().await.unwrap(), &["Nothing was changed", "my text"], &[]);
        }
    }
    assert_eq!(site.backend.state(&id).await, ApprovalState::Pending);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn session_ends_at_the_reload_that_removes_its_last_role() {
    // Without a script, the page makes no request between the reloads.
    let mut tab = Tab::new(without_script()).await;
    let mut site = OidcInbox::with_policy(POLICY).await;
    let id = site.request("w1", "delete_workspace").await;
    tab.log_in(&site, &format!("/approvals/{id}")).await;

    let original = std::fs::read_to_string(site.process.file("policy.toml")).unwrap();
    site.process.write("policy.toml", &policy_text());
    site.process.signal(Signal::SIGHUP);
    site.process.logs("ended a session without a role").await;
    site.process.write("policy.toml", &original);
    site.process.signal(Signal::SIGHUP);
    site.process.logs("reloaded the policy").await;
    tab.approve().await;

    tab.browser.see("Your session has expired").await;
    assert_eq!(site.backend.state(&id).await, ApprovalState::Pending);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn empty_question_keeps_the_field_and_the_selection() {
    let site = OidcInbox::with_policy(POLICY).await;
    let ids = request_previews(&site, 26).await;
    let mut tab = Tab::new(without_script()).await;
    tab.log_in(&site, "/").await;

    // A request's page, the review page, and more than fit on that.
    for chosen in [&ids[..1], &ids[1..3], &ids[3..25]] {
        tab.browser.open(&site.url(GROUP)).await;
        for id in chosen {
            tab.toggle(id).await;
        }
        tab.press(".change-request > summary").await;
        tab.follow("button[value=retry]").await;

        tab.browser.see("Enter what should change").await;
        assert!(!tab.is_visible("button[value=approve]").await);
        tab.browser.run("await page.fill('textarea[name=question]', 'Why?')").await;
        tab.follow("main button.main").await;
    }

    assert_eq!(verdicts(&site).await, all(Decision::Deny, &ids[..25]));
    for id in [&ids[0], &ids[1], &ids[24]] {
        assert!(site.backend.get(id).await.unwrap().change_requested);
    }

    // With a script, the form is not even sent.
    let mut tab = Tab::new(json!({})).await;
    tab.log_in(&site, &format!("/approvals/{}", ids[25])).await;
    tab.press(".change-request > summary").await;
    tab.press("button[value=retry]").await;
    assert_eq!(
        tab.evaluate("document.activeElement.placeholder").await,
        "Enter what should change."
    );
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn denial_survives_the_end_of_a_fresh_login() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy("[actions.wipe]\nconfirm = 'login'").await;
    let id = site.request("w1", "wipe").await;
    site.log_in(&mut browser, "alice", &format!("/approvals/{id}")).await;
    browser.start_denial("w1 has the only backup").await;

    let age =
        "UPDATE approval_authority.sessions SET login_time = login_time - interval '6 minutes'";
    site.database.execute(age).await;
    // Any event updates the page.
    site.request("w2", "wipe").await;
    browser.see("Your sign-in has expired").await;
    browser.run("await page.press('button[value=deny]', 'Enter')").await;

    browser.see("Your denial was not recorded").await;
    browser.see("Wipe in w1").await;
    browser.picture("denial-not-recorded").await;
    browser.check().await;
    sign_in_beside(&mut browser, "alice").await;
    browser
        .run("await page.getByRole('button', { name: 'Try again to deny' }).press('Enter')")
        .await;

    let denied = site.backend.until_state(&id, ApprovalState::Denied).await;
    assert_eq!(denied.close_reason, "w1 has the only backup");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn form_that_is_offered_again_notices_a_colleagues_decision() {
    const NOTICE: &str = "no longer pending";
    let deny = "await page.press('button[value=deny]', 'Enter')";
    let read_form = "return await page.locator('main form')
        .evaluate((form) => [form.outerHTML, form.elements.reason.value])";

    for is_review in [false, true] {
        let mut alice = Browser::new(PHONE).await;
        let site = OidcInbox::with_policy("[actions.wipe]\nconfirm = 'login'").await;
        let ids = request_previews(&site, 2).await;
        let first = format!("/approvals/{}", ids[0]);
        let review = format!("/review?approval={}&approval={}", ids[0], ids[1]);
        site.log_in(&mut alice, "alice", if is_review { &review } else { &first }).await;
        alice.start_denial("not now").await;
        let age =
            "UPDATE approval_authority.sessions SET login_time = login_time - interval '6 minutes'";
        site.database.execute(age).await;
        alice.run(deny).await;
        alice.see("Your denial was not recorded").await;
        alice.run("await page.fill('#reason', 'not today')").await;
        let form = alice.run(read_form).await;

        let mut bob = Browser::new(PHONE).await;
        site.log_in(&mut bob, "bob", &first).await;
        bob.start_denial("never").await;
        check(&alice.text().await, &[], &[NOTICE]);
        bob.run(deny).await;

        alice.see(NOTICE).await;
        assert_eq!(alice.run(read_form).await, form);
        alice.check().await;
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn overtaken_objection_is_not_offered_as_the_reason_to_lift_a_denial() {
    let mut tab = Tab::new(without_script()).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let id = site.request("w1", "wipe").await;
    tab.log_in(&site, &format!("/approvals/{id}")).await;

    site.process.caller("bob").await.deny(&id).await;
    tab.deny().await;

    let texts = "[...document.querySelectorAll('textarea')].map((it) => [it.name, it.value])";
    assert_eq!(tab.evaluate(texts).await, json!([["", "no"], ["reason", ""]]));
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn request_for_a_change_is_offered_again_as_one() {
    let mut tab = Tab::new(without_script()).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let id = site.request("w1", "wipe").await;
    tab.log_in(&site, &format!("/approvals/{id}")).await;
    tab.press(".change-request > summary").await;
    tab.browser.run("await page.fill('#question', 'Why?')").await;

    site.database.execute("DELETE FROM approval_authority.sessions").await;
    tab.follow("button[value=retry]").await;

    check(&tab.browser.text().await, &["Wipe in w1", "Try again to ask for a change"], &["deny"]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn decision_from_a_group_is_offered_again_with_its_request() {
    let mut tab = Tab::new(json!({})).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let ids = request_previews(&site, 3).await;
    tab.log_in(&site, GROUP).await;
    tab.toggle(&ids[1]).await;

    site.database.execute("DELETE FROM approval_authority.sessions").await;
    tab.approve().await;

    let shown = ["Wipe in preview-1002", "From the group", "Try again to approve"];
    check(&tab.browser.text().await, &shown, &["preview-1001", "preview-1003", "Select:"]);
    sign_in_beside(&mut tab.browser, "alice").await;
    tab.follow("main button.main").await;
    assert_eq!(verdicts(&site).await, all(Decision::Approve, &ids[1..2]));
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn titles_of_a_full_group_fit_into_its_form() {
    let mut tab = Tab::new(json!({})).await;
    let site = OidcInbox::with_policy(POLICY).await;
    request_previews(&site, 250).await;
    let tick_all =
        "for (const box of document.querySelectorAll('[type=checkbox]')) box.checked = true";

    for (selection, button) in [(tick_all, "button[value=deny]"), ("null", ".deny-all")] {
        tab.log_in(&site, GROUP).await;
        tab.evaluate(selection).await;
        tab.set_denial_open(true).await;
        // Each of these characters takes nine bytes in a form.
        tab.browser.run("await page.fill('#reason', '語'.repeat(2000))").await;

        site.database.execute("DELETE FROM approval_authority.sessions").await;
        tab.follow(button).await;

        let text = tab.browser.text().await;
        check(&text, &["230 more", "Try again to deny 250 requests"], &[]);
        assert_eq!(text.matches("Wipe in preview-").count(), 20, "{text}");
    }
}

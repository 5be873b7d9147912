//! Logins and sessions.

use approval_client::proto::{ApprovalState, RequireApprovalRequest};
use nix::sys::signal::Signal;
use reqwest::{Client, StatusCode, Url, header, redirect::Policy};
use serde_json::json;
use sha2::{Digest, Sha256};
use test_support::{
    browser::{Browser, PHONE},
    documents::read,
    edit::Edit,
    harness::{Caller, assert_error, context, request},
    issuer::encoded,
    metrics::until_failing,
    oidc_inbox::{APPROVERS, OidcInbox},
    page_reader::{Reader, check},
    program::Dev,
    requests::{for_person, with_reason},
    server::policy_text,
};
use tonic::Code;

/// Replaces the policy, and waits until it is active.
async fn reload(site: &mut OidcInbox, policy: &str) {
    site.process.write("policy.toml", policy);
    site.process.signal(Signal::SIGHUP);
    site.process.logs("reloaded the policy").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn session_ends_when_a_reload_removes_its_roles() {
    let mut browser = Browser::new(PHONE).await;
    let mut site = OidcInbox::new().await;
    site.log_in(&mut browser, "alice", "/").await;
    let policy = policy_text();
    reload(&mut site, &policy).await;
    // The open page asks for changes by itself. If it was first, the session has ended by now, and
    // the next page leads to the login.
    browser.open_until(&site.url("/"), "have access|Log in as alice").await;
    reload(&mut site, &format!("{policy}{APPROVERS}")).await;
    browser.open_until(&site.url("/"), "Log in as alice").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn a_person_without_a_role_sees_nothing() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    *site.provider.forged.lock() = json!({ "groups": [] });
    browser.open(&site.url("/")).await;
    browser.press("link", "Log in as nobody").await;
    browser.see("You are signed in as corp:nobody, and the policy gives this name no role.").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn on_behalf_of_person_sees_only_the_state() {
    let mut browser = Browser::new(PHONE).await;
    let rules = r#"
        [actions.wipe]
        title = 'Wipe {disk} in {workspace}'
        fields = { disk = 'number' }
"#;
    let site = OidcInbox::with_policy(rules).await;
    *site.provider.forged.lock() = json!({ "groups": [] });

    let for_name = async |workspace: &str, name: &str| {
        let on_behalf_of = name.to_owned();
        let context = Some(context(&[("disk", 47.25)]));
        let asked = RequireApprovalRequest {
            on_behalf_of,
            context,
            ..with_reason("secret", request(workspace, "wipe"))
        };
        site.backend.require_pending(asked).await.id
    };
    let own = for_name("w1", "nobody").await;

    browser.open(&site.url(&format!("/approvals/{own}"))).await;
    browser.press("link", "Log in as nobody").await;
    browser.see("Wipe in w1").await;
    browser.see("pending, ").await;

    let texts =
        "return (await page.locator('body').innerText()) + await page.locator('button').count()";
    let shown = browser.run(texts).await.to_string();
    assert!(shown.ends_with("1\""), "one button, to sign out: {shown}");
    for hidden in ["secret", "47.25", "backend", "History"] {
        assert!(!shown.contains(hidden), "{hidden}: {shown}");
    }

    site.process.caller("alice").await.approve(&own).await;
    browser.open(&site.url(&format!("/approvals/{own}"))).await;
    browser.see("approved, ").await;

    for name in ["the agent of nobody", "alice"] {
        let other = for_name(&format!("for {name}"), name).await;
        browser.open(&site.url(&format!("/approvals/{other}"))).await;
        browser.see("the policy gives this name no role").await;
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn signing_out_ends_the_session() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    site.log_in(&mut browser, "alice", "/").await;
    let cookie =
        browser.run("return (await context.cookies()).find((one) => one.name === 'session')").await;
    assert_eq!(cookie["httpOnly"], json!(true));
    assert_eq!(cookie["sameSite"], json!("Lax"));
    browser.run("await page.locator('.account summary').click()").await;
    browser.press("button", "Sign out").await;
    browser.see("You are signed out").await;
    // The key is worthless, even for somebody who has copied it.
    browser.run(&format!("await context.addCookies([{cookie}])")).await;
    browser.open(&site.url("/")).await;
    browser.see("Log in as alice").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn an_action_can_need_a_fresh_login_for_each_decision() {
    let mut browser = Browser::new(PHONE).await;
    let rule = r#"
        [actions.wipe]
        confirm = "login"
"#;
    let site = OidcInbox::with_policy(rule).await;
    let first = site.request("w1", "wipe").await;
    let second = site.request("w2", "wipe").await;

    let refused = site
        .process
        .caller("alice")
        .await
        .decide(&first, approval_client::proto::Decision::Deny)
        .await;
    let refused = refused;
    assert_error(refused, Code::PermissionDenied, "LOGIN_REQUIRED");

    site.log_in(&mut browser, "alice", "/").await;
    browser.press("link", "Wipe in w1").await;
    browser.press("link", "Sign in again to decide").await;
    browser.press("link", "Log in as alice").await;
    browser.press("button", "Approve once").await;
    browser.see("Approved, not used yet").await;

    // One login is enough for a summary page.
    let [third, fourth] = [site.request("w3", "wipe").await, site.request("w4", "wipe").await];
    browser.open(&site.url(&format!("/review?approval={third}&approval={fourth}"))).await;
    browser.press("link", "Sign in again to decide").await;
    browser.press("link", "Log in as alice").await;
    browser.press("button", "Approve all 2").await;
    browser.see("2 of 2 decisions recorded").await;

    // Those logins were for those decisions.
    browser.open(&site.url(&format!("/approvals/{second}"))).await;
    browser.see("Sign in again to decide").await;

    // A denial needs a login, too.
    let own = for_person("alice", request("w5", "wipe"));
    let own = site.backend.require_pending(own).await.id;
    browser.open(&site.url(&format!("/approvals/{own}"))).await;
    browser.press("link", "Sign in again to deny").await;
    browser.press("link", "Log in as alice").await;
    browser.start_denial("a mistake").await;
    browser.press("button", "Deny").await;
    browser.see("Denied by alice").await;

    assert_eq!(site.backend.state(&second).await, ApprovalState::Pending);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn login_with_invalid_id_token_claims_is_rejected() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;

    for forged in [
        json!({ "nonce": "another" }),
        json!({ "aud": "approval-authority" }),
        json!({ "aud": ["approvals", "other"], "azp": "other" }),
        json!({ "iss": "https://elsewhere.example" }),
        json!({ "exp": 1 }),
    ] {
        *site.provider.forged.lock() = forged.clone();
        browser.open(&site.url("/")).await;
        browser.press("link", "Log in as alice").await;
        browser.see("Sign-in failed").await;

        let cookies = "return (await context.cookies()).map((one) => one.name)";
        let cookies = browser.run(cookies).await;
        let mut names = cookies.as_array().unwrap().iter().filter_map(|name| name.as_str());
        assert!(names.all(|name| name.starts_with("login-")), "{forged}: {cookies}");
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn a_client_secret_that_the_provider_refuses_raises_an_alert() {
    let mut browser = Browser::new(PHONE).await;
    let mut site = OidcInbox::new().await;
    site.process.write("client-secret", "expired\n");
    browser.open(&site.url("/")).await;
    browser.press("link", "Log in as alice").await;
    browser.see("invalid_client").await;
    let admin = site.process.admin().await;
    until_failing(admin, "oidc_client_secret").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_link_of_dev_signs_in_once() {
    let dev = Dev::start_fresh().await;
    let link = dev.output.lines().find_map(|line| line.strip_prefix("inbox ")).unwrap();
    let client = Client::builder().redirect(Policy::none()).no_proxy().build().unwrap();
    let opened = client.get(link).send().await.unwrap();
    let cookie = opened.headers()[header::SET_COOKIE].to_str().unwrap();
    let (session, _) = cookie.split_once(';').unwrap();
    let list = Url::parse(link).and_then(|link| link.join("/")).unwrap();
    let list = client.get(list).header(header::COOKIE, session).send().await.unwrap();
    assert!(list.text().await.unwrap().contains("alice"));
    let again = client.get(link).send().await.unwrap();
    assert_eq!(again.status(), StatusCode::UNAUTHORIZED);
    assert!(!again.headers().contains_key(header::SET_COOKIE));
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn resuming_a_stop_can_need_a_fresh_login() {
    let mut browser = Browser::new(PHONE).await;
    let rules = r#"
        [actions.wipe]
        confirm = "login"
"#;
    let site = OidcInbox::with_policy(rules).await;
    site.request("w1", "wipe").await;

    site.log_in(&mut browser, "alice", "/").await;
    browser.open(&site.url("/stop/check")).await;
    browser.run("await page.getByLabel('Reason for stopping').fill('an agent runs wild')").await;
    browser.press("button", "Stop everything").await;

    browser.press("link", "Show this stop").await;
    browser.press("link", "Resume everything").await;
    browser.press("link", "Sign in again to resume").await;
    browser.press("link", "Log in as bob").await;
    browser.run("await page.getByLabel('Reason for resuming').fill('it is off')").await;
    browser.press("button", "Resume everything").await;
    browser.see("Resumed: everything").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn a_silent_login_is_not_a_fresh_one() {
    let mut browser = Browser::new(PHONE).await;
    let rules = r#"
        [actions.wipe]
        confirm = "login"
"#;
    let site = OidcInbox::with_policy(rules).await;
    let approval = site.request("w1", "wipe").await;
    // The provider recognises the person, and asks for no password.
    let earlier = jiff::Timestamp::now().as_second() - 100;
    *site.provider.forged.lock() = json!({ "auth_time": earlier });
    site.log_in(&mut browser, "alice", &format!("/approvals/{approval}")).await;
    browser.see("Sign in again to decide").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn a_terminal_gets_a_token_only_after_the_person_has_agreed() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let verifier = "a-verifier-that-only-the-terminal-knows-0123456";
    let challenge = encoded(Sha256::digest(verifier));

    browser.open(&site.url(&format!("/terminal?port=9&challenge={challenge}"))).await;
    browser.press("link", "Log in as alice").await;
    browser.see("Sign in your terminal?").await;

    let link = browser.run("return await page.getByRole('link').getAttribute('href')").await;
    let link = Url::parse(link.as_str().unwrap()).unwrap();
    assert_eq!(link.host_str(), Some("127.0.0.1"));
    assert_eq!(link.port(), Some(9));
    let (_, code) = link.query_pairs().next().unwrap();

    // The code is in the address of the page, and so in logs. The seal is only in the link.
    let (seen_in_logs, _) = code.rsplit_once('.').unwrap();
    let client = Client::builder().no_proxy().build().unwrap();
    let token = async |code: &str, verifier: &str| {
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("code", code), ("verifier", verifier)])
            .finish();
        let answer = client.post(site.url("/token")).body(form).send().await.unwrap();
        (answer.status(), answer.text().await.unwrap())
    };

    assert_eq!(token(seen_in_logs, verifier).await.0, StatusCode::BAD_GATEWAY);

    let (status, token) = token(&code, verifier).await;
    assert_eq!(status, StatusCode::OK);

    let alice = Caller::with_token(site.process.address, &token).await;
    alice.approve(&site.request("w1", "delete_workspace").await).await;
}

/// The database is away, and then the session has ended.
#[tokio::test]
#[ignore = "needs Chromium"]
async fn failed_form_submission_keeps_the_typed_reason() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let approval = site.request("w1", "delete_workspace").await;
    site.log_in(&mut phone, "alice", &format!("/approvals/{approval}")).await;

    let database = site.database.connect().await;
    let rename = async |from: &str, to: &str| {
        let rename = format!("ALTER TABLE approval_authority.{from} RENAME TO {to}");
        database.batch_execute(&rename).await.unwrap();
    };

    rename("sessions", "away").await;
    phone.start_denial("w1 has the only backup").await;
    phone.press("button", "Deny").await;
    phone.see("Try again to deny").await;
    phone.check().await;

    rename("away", "sessions").await;
    database.batch_execute("DELETE FROM approval_authority.sessions").await.unwrap();
    phone.press("button", "Try again to deny").await;
    phone.see("Your session has expired").await;

    let log_in = "
        const [login] = await Promise.all([context.waitForEvent('page'), page.getByRole('link', { name: 'Sign in' }).click()]);
        await login.getByRole('link', { name: 'Log in as alice' }).click();
        await login.getByText('Delete workspace w1?').waitFor();
        await login.close()";
    phone.run(log_in).await;

    // The page ignores a second click within a second. It always accepts a key.
    phone.run("await page.getByRole('button', { name: 'Try again to deny' }).press('Enter')").await;
    phone.see("Denied by alice").await;
    let denied = site.backend.get(&approval).await.unwrap();
    assert_eq!(denied.close_reason, "w1 has the only backup");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn two_links_can_be_opened_before_the_login() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let mut urls = Vec::new();
    for workspace in ["w1", "w2", "w3"] {
        let id = site.request(workspace, "delete_workspace").await;
        urls.push(site.url(&format!("/approvals/{id}")));
    }

    let open = format!(
        "const urls = {};
        const pages = [];
        for (const url of urls) {{
            pages.push(await context.newPage());
            await pages.at(-1).goto(url);
            await pages.at(-1).getByRole('link', {{ name: 'Log in as alice' }}).waitFor();
        }}
        const refused = new URL(await pages[2].getByRole('link').first().evaluate((one) => one.href));
        for (const one of pages.slice(0, 2)) {{
            await one.getByRole('link', {{ name: 'Log in as alice' }}).click();
            await one.getByText('Delete workspace').first().waitFor();
        }}
        // Some providers refuse another login in the same browser.
        const back = new URL(refused.searchParams.get('redirect_uri'));
        back.searchParams.set('error', 'temporarily_unavailable');
        back.searchParams.set('state', refused.searchParams.get('state'));
        await pages[2].goto(back.href);
        await pages[2].getByText('Delete workspace').first().waitFor();
        return pages.map((one) => one.url())",
        json!(urls)
    );

    assert_eq!(phone.run(&open).await, json!(urls));
}

#[tokio::test]
async fn offboarding_guide_closes_only_the_leavers_sessions() {
    let site = OidcInbox::new().await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let bob = Reader::new(&site, "bob", &["approvers"]).await;
    check(&alice.read("/").await, &["Signed in as"], &[]);
    let guide = read("docs/guides/offboarding.md");
    let statement = guide.lines().find(|line| line.starts_with("DELETE FROM")).unwrap();
    site.database.execute(&statement.must_replace("SUBJECT", "alice")).await;
    check(&alice.send(alice.client.get(site.url("/"))).await.1, &[], &["Signed in as"]);
    check(&bob.read("/").await, &["Signed in as"], &[]);
}

//! Logins at a third-party OpenID provider.

use std::{net::SocketAddr, process::Stdio};

use serde_json::json;
use test_support::{
    browser::{Browser, PHONE},
    database::Database,
    edit::{Edit, inline},
    oidc_inbox::APPROVERS,
    port::unused_host,
    provider::{CLIENT, SECRET, config},
    requests::{delete_workspace, for_person},
    server::{Process, ServerBuilder, policy_text},
    tool::{listening, tool},
};
use tokio::process::{Child, Command};

const LOG_IN: &str = "
    await page.locator('[name=login]').fill('alice');
    await page.locator('[name=password]').fill('any');
    await page.locator('[type=submit]').click()";

/// A server whose page signs in at oidc-provider, and a request that needs a fresh login.
struct Site {
    inbox: SocketAddr,
    request_url: String,
    _provider: Child,
    server: Process,
}

impl Site {
    async fn start(claims_parameter: bool) -> Self {
        let inbox = unused_host();
        let provider = unused_host();
        let issuer = format!("http://{provider}");
        let back = format!("http://{inbox}/callback");
        let client =
            json!({ "client_id": CLIENT, "client_secret": SECRET, "redirect_uris": [back] });
        let settings =
            json!({ "issuer": issuer, "client": client, "claimsParameter": claims_parameter });
        let mut node = Command::new("node");
        node.arg(concat!(env!("CARGO_WORKSPACE_DIR"), "tests/inbox/provider.mjs"));
        node.args([tool("node-tests"), settings.to_string()]);
        let node = listening(node.stdout(Stdio::null()).stderr(Stdio::null()), provider).await;

        let database = Database::new().await;
        let policy =
            (policy_text() + APPROVERS).add_key("actions.wipe", inline("{ confirm = 'login' }"));
        let server = ServerBuilder::new(&database.url)
            .policy(&policy)
            .config(&config(&issuer, inbox))
            .spawn()
            .await;
        server.write("client-secret", SECRET);

        let id = server.caller("backend").await.require_pending_id("w1", "wipe").await;
        let request_url = format!("http://{inbox}/approvals/{id}");
        Self { inbox, request_url, _provider: node, server }
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn an_approver_gets_their_groups_and_logs_in_once_more_to_decide() {
    let mut phone = Browser::new(PHONE).await;
    for claims_parameter in [false, true] {
        let site = Site::start(claims_parameter).await;

        phone.open(&format!("http://{}/", site.inbox)).await;
        phone.run(LOG_IN).await;
        phone.press("button", "Continue").await;
        phone.press("link", "Wipe in w1").await;
        phone.press("link", "Sign in again to decide").await;
        phone.run(LOG_IN).await;
        phone.press("button", "Approve once").await;
        phone.see("Approved, not used yet").await;
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn one_login_from_a_link_confirms_its_decision_even_after_cancelling() {
    let mut phone = Browser::new(PHONE).await;
    let site = Site::start(false).await;

    phone.open(&format!("{}?utm_source=mail", site.request_url)).await;
    phone.press("link", "Cancel").await;
    phone.see("Sign-in was refused").await;
    phone.press("link", "Try again").await;
    phone.run(LOG_IN).await;
    phone.press("button", "Continue").await;

    phone.press("button", "Approve once").await;
    phone.see("Approved, not used yet").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn back_after_signing_out_prompts_although_the_provider_remembers_her() {
    let mut phone = Browser::new(PHONE).await;
    let site = Site::start(false).await;
    phone.open(&site.request_url).await;
    phone.run(LOG_IN).await;
    phone.press("button", "Continue").await;

    phone.run("await page.locator('.account summary').click()").await;
    phone.press("button", "Sign out").await;
    phone.see("You are signed out").await;
    phone.run("await page.goBack({ waitUntil: 'commit' })").await;
    phone.run(LOG_IN).await;
    phone.see("Wipe in w1").await;

    // Only that one sign-in prompts.
    phone.run("await context.clearCookies({ name: 'session' })").await;
    phone.open_until(&site.request_url, "Wipe in w1").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn page_without_access_can_be_reloaded() {
    let mut phone = Browser::new(PHONE).await;
    let site = Site::start(false).await;
    phone.open(&format!("http://{}/history", site.inbox)).await;
    phone.run(&LOG_IN.replace("alice", "nobody")).await;
    phone.press("button", "Continue").await;
    phone.see("You are signed in as corp:nobody").await;

    phone.run("await page.reload()").await;

    phone.see("You are signed in as corp:nobody").await;
    let address = format!("http://{}/no-access?next=%2Fhistory", site.inbox);
    assert_eq!(phone.run("return page.url()").await, address);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn address_that_is_only_in_the_userinfo_tells_her_request_from_others() {
    let mut phone = Browser::new(PHONE).await;
    let site = Site::start(false).await;
    let backend = site.server.caller("backend").await;
    let page_for = async |person: &str, workspace: &str| {
        let held = backend.require_pending(for_person(person, delete_workspace(workspace))).await;
        format!("http://{}/approvals/{}", site.inbox, held.id)
    };

    phone.open(&page_for("a.smith@corp.example", "w2").await).await;
    phone.run(LOG_IN).await;
    phone.press("button", "Continue").await;
    phone.see("this was requested for you").await;

    phone.open(&page_for("kim@corp.example", "w3").await).await;
    phone.press("button", "Approve once").await;
    phone.see("Approved, not used yet").await;
}

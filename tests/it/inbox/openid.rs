//! Logins at a third-party OpenID provider.

use std::process::Stdio;

use serde_json::json;
use tokio::process::Command;

use super::APPROVERS;
use crate::{
    browser::{Browser, PHONE},
    database::Database,
    edit::{Edit, inline},
    port::unused_host,
    provider::{CLIENT, SECRET, config},
    server::{ServerBuilder, policy_text},
    tool::{listening, tool},
};

const LOG_IN: &str = "
    await page.locator('[name=login]').fill('alice');
    await page.locator('[name=password]').fill('any');
    await page.locator('[type=submit]').click()";

#[tokio::test]
#[ignore = "needs Chromium"]
async fn an_approver_gets_their_groups_and_logs_in_once_more_to_decide() {
    let mut phone = Browser::new(PHONE).await;
    for claims_parameter in [false, true] {
        let inbox = unused_host();
        let provider = unused_host();
        let issuer = format!("http://{provider}");
        let back = format!("http://{inbox}/callback");
        let client =
            json!({ "client_id": CLIENT, "client_secret": SECRET, "redirect_uris": [back] });
        let settings =
            json!({ "issuer": issuer, "client": client, "claimsParameter": claims_parameter });
        let mut node = Command::new("node");
        node.arg(concat!(env!("CARGO_WORKSPACE_DIR"), "tests/it/inbox/provider.mjs"));
        node.args([tool("node-tests"), settings.to_string()]);
        let _node = listening(node.stdout(Stdio::null()).stderr(Stdio::null()), provider).await;
        let database = Database::new().await;
        let policy =
            (policy_text() + APPROVERS).add_key("actions.wipe", inline("{ confirm = 'login' }"));
        let server = ServerBuilder::new(&database.url)
            .policy(&policy)
            .config(&config(&issuer, inbox))
            .spawn()
            .await;
        server.write("client-secret", SECRET);
        server.caller("backend").await.require("w1", "wipe").await;

        phone.open(&format!("http://{inbox}/")).await;
        phone.run(LOG_IN).await;
        phone.press("button", "Continue").await;
        phone.press("link", "Wipe in w1").await;
        phone.press("link", "Sign in again to decide").await;
        phone.run(LOG_IN).await;
        phone.press("button", "Approve once").await;
        phone.see("Approved, not used yet").await;
    }
}

//! A server whose inbox page has people who log in at a real provider.

use std::{net::SocketAddr, sync::Arc};

use approval_client::proto::{RequireApprovalRequest, RequireApprovalResponse};

use crate::{
    browser::Browser,
    database::Database,
    edit::Edit,
    harness::Caller,
    port::unused_host,
    provider::{Provider, SECRET},
    server::{Process, ServerBuilder, policy_text},
};

/// Makes the approvers of the provider approvers of the service.
pub const APPROVERS: &str = r#"
[[bindings]]
role = "approver"
groups = ["corp:approvers"]
workspaces = ["*"]
actions = ["*"]
"#;

/// A server with the page, and the provider at which people log in.
pub struct OidcInbox {
    pub address: SocketAddr,
    pub process: Process,
    pub provider: Arc<Provider>,
    pub backend: Caller,
    pub database: Database,
}

impl OidcInbox {
    pub async fn new() -> Self {
        Self::with_policy("").await
    }

    /// Starts an inbox with `more` appended to its policy.
    pub async fn with_policy(more: &str) -> Self {
        Self::with(more, "").await
    }

    /// Starts an inbox with `more` appended to its policy, and `config` to its configuration.
    pub async fn with(more: &str, config: &str) -> Self {
        let hosts = "link_hosts = [\"git.example.com\"]";
        let policy = format!("{hosts}\n{}{APPROVERS}{more}\n", policy_text());
        Self::on(Database::new().await, &policy, config).await
    }

    pub async fn with_alias_claim() -> Self {
        let policy = policy_text() + APPROVERS;
        let configure = |config: String| config.add_key("auth.jwt.corp.alias_claim", "email");
        Self::start(Database::new().await, &policy, configure).await
    }

    pub async fn on(database: Database, policy: &str, config: &str) -> Self {
        Self::start(database, policy, |usual| usual + config).await
    }

    pub async fn start(
        database: Database,
        policy: &str,
        configure: impl Fn(String) -> String,
    ) -> Self {
        let address = unused_host();
        let provider = Provider::start().await;
        let config = configure(provider.config(address));
        let process =
            ServerBuilder::new(&database.url).policy(policy).config(&config).spawn().await;
        let backend = process.caller("backend").await;
        process.write("client-secret", &format!("{SECRET}\n"));
        Self { address, process, provider, backend, database }
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// The backend asks for something. Returns the approval's id.
    pub async fn request(&self, workspace: &str, action: &str) -> String {
        self.backend.require_pending_id(workspace, action).await
    }

    pub async fn ask(&self, asked: RequireApprovalRequest) -> RequireApprovalResponse {
        self.backend.ask(asked).await.unwrap()
    }

    /// Opens a page, and logs in on the way.
    pub async fn log_in(&self, browser: &mut Browser, name: &str, path: &str) {
        browser.open(&self.url(path)).await;
        browser.press("link", &format!("Log in as {name}")).await;
        browser.see("Account").await;
        browser.run("await page.waitForLoadState()").await;
    }
}

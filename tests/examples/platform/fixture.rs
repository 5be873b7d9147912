//! The platform's people, its server and its first tenant's tree.

use std::{net::SocketAddr, sync::Arc};

use approval_api::digest::sha256_hex;
use approval_client::proto::{OperationResult, Outcome, RequireApprovalRequest};
use approval_engine::auth::tokens;
use serde_json::{Value, json};
use test_support::{
    browser::{Browser, PHONE},
    database::Database,
    documents::read,
    edit::Edit,
    harness::{Caller, id, request_with},
    port::unused_host,
    program::Person,
    provider::{Provider, SECRET},
    requests::{for_person, in_namespace, with_reason},
    server::{Process, ServerBuilder},
};

pub const TENANT: &str = "org_2NxY7kQe";
const TENANT_COUNT: usize = 41;

pub const ROOT: &str = "9d1c42e7-55b0-4c8e-a3f1-60de7a90c214";
pub const PERCEPTION: &str = "37bddda6-0f4b-4d27-9e63-8c1a52e4f7d0";
pub const LIDAR: &str = "c5a80f31-92de-47b6-8a04-1e7fbb13c5af";
pub const VISION: &str = "6e24b9d8-3c71-4f05-b2ad-94c03d8e61b7";
pub const RESEARCH: &str = "f0783a5c-d6e9-41b3-87c2-2b5d4a19e8f3";
pub const RESEARCH_VISION: &str = "1b96c0e4-7a28-4e5f-9d31-e6f2075cda92";

/// Each workspace's id, parent and name. Two have the same name.
pub const TREE: [(&str, &str, &str); 6] = [
    (ROOT, "", "Northwind"),
    (PERCEPTION, ROOT, "Perception"),
    (LIDAR, PERCEPTION, "lidar-training"),
    (VISION, PERCEPTION, "vision-prod"),
    (RESEARCH, ROOT, "Research"),
    (RESEARCH_VISION, RESEARCH, "vision-prod"),
];

/// The staff's roles, and actions that the example lacks.
const MORE_POLICY: &str = r#"
[[bindings]]
role = "approver"
groups = ["corp:on-call"]
namespaces = ["*"]
workspaces = ["*"]
actions = ["*"]

[[bindings]]
role = "viewer"
groups = ["corp:support"]
namespaces = ["*"]
workspaces = ["*"]

[actions.migrate]
title = "Migrate {workspace}"

[[actions.restart.cases]]
when = "workspace != ''"
allow = true
budget = { name = "restarts", max_calls = 10, window = "24h" }
"#;

#[derive(Clone, Copy, Debug)]
pub enum User {
    Owner,
    /// Approves in [`PERCEPTION`].
    Lead,
    /// Has an agent, but no role.
    Member,
    OnCall,
    Support,
}

impl User {
    pub fn id(self) -> String {
        format!("user_{}", &sha256_hex(format!("{self:?}"))[..16])
    }

    fn claims(self) -> Value {
        let (email, group) = match self {
            Self::Owner => ("olivia@northwind.example", format!("approver/{TENANT}")),
            Self::Lead => ("lena@northwind.example", format!("approver/{TENANT}/{PERCEPTION}")),
            Self::Member => ("mateo@northwind.example", format!("member/{TENANT}")),
            Self::OnCall => ("omar@platform.example", "on-call".to_owned()),
            Self::Support => ("sue@platform.example", "support".to_owned()),
        };
        json!({ "sub": self.id(), "email": email, "groups": [group] })
    }

    /// A call of the user's agent.
    pub fn asks(self, action: &str, workspace: &str, context: Value) -> RequireApprovalRequest {
        let call =
            with_reason("Part of the quarterly cleanup", request_with(workspace, action, context));
        in_namespace(TENANT, for_person(&self.id(), call))
    }

    pub fn deletes(self, workspace: &str) -> RequireApprovalRequest {
        self.asks("delete_workspace", workspace, json!({}))
    }
}

pub struct Platform {
    /// The backend, in [`TENANT`].
    pub backend: Caller,
    pub database: Database,
    server: Process,
    provider: Arc<Provider>,
    inbox: SocketAddr,
}

impl Platform {
    /// The platform with one tenant's tree, but without any requests.
    pub async fn new() -> Self {
        let database = Database::new().await;
        let provider = Provider::start().await;
        let inbox = unused_host();
        let sign_on = provider.config(inbox).add_key("auth.jwt.corp.alias_claim", "email");
        let policy = read("examples/platform/policy.toml")
            .must_replace("\"app:", "\"corp:")
            .must_replace("\"5s\"", "\"1h\"");
        let token = tokens::entry("workspace-server", "workspace-server-token-for-tests", &[""; 0]);
        let server = ServerBuilder::new(&database.url)
            .policy(&(policy + MORE_POLICY))
            .tokens(&token.unwrap())
            .config(&sign_on)
            .spawn()
            .await;
        server.write("client-secret", SECRET);
        let backend = server.caller("workspace-server").await.in_namespace(TENANT);
        for (id, parent, name) in TREE {
            backend.put_named(id, parent, name).await;
        }
        Self { backend, database, server, provider, inbox }
    }

    /// Gives each of the 41 tenants a pending request.
    pub async fn fill_tenants(&self) {
        self.hold(User::Member.deletes(LIDAR)).await;
        for number in 1..TENANT_COUNT {
            let tenant = format!("org_{}", &sha256_hex(number.to_string())[..8]);
            self.hold(in_namespace(&tenant, User::Member.deletes(ROOT))).await;
        }
    }

    /// Returns the id of the pending request.
    pub async fn hold(&self, call: RequireApprovalRequest) -> String {
        let response = self.backend.ask(call).await.unwrap();
        assert_eq!(response.outcome(), Outcome::Pending);
        id(&response)
    }

    /// Requests, approves and runs an operation. Returns the approval's id.
    pub async fn run(&self, call: RequireApprovalRequest, approvers: &[User]) -> String {
        let id = self.hold(call.clone()).await;
        for approver in approvers {
            self.caller(*approver).await.approve(&id).await;
        }
        self.backend.ask(call).await.unwrap();
        self.backend.report(&id, OperationResult::Succeeded, "").await.unwrap();
        id
    }

    /// A user's client, in [`TENANT`].
    pub async fn caller(&self, user: User) -> Caller {
        let token = self.provider.api_token(user.claims());
        Caller::with_token(self.server.address, &token).await.in_namespace(TENANT)
    }

    pub fn terminal(&self, user: User) -> Person {
        let person = Person::of("", self.server.address);
        person.token.replace(&self.provider.api_token(user.claims()));
        person
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.inbox)
    }

    /// The URL of a page in [`TENANT`].
    pub fn tenant_url(&self, path: &str) -> String {
        let separator = if path.contains('?') { '&' } else { '?' };
        self.url(&format!("{path}{separator}namespace={TENANT}"))
    }

    pub fn request_url(&self, id: &str) -> String {
        self.tenant_url(&format!("/approvals/{id}"))
    }

    /// A phone on which the user has signed in and opened a URL.
    pub async fn phone(&self, user: User, url: &str) -> Browser {
        let mut browser = Browser::with(PHONE, json!({ "deviceScaleFactor": 2 })).await;
        *self.provider.forged.lock() = user.claims();
        browser.open(url).await;
        browser.press("link", "Log in as").await;
        browser.see("Account").await;
        browser.run("await page.waitForLoadState()").await;
        browser
    }
}

#[track_caller]
pub fn assert_text(text: &str, present: &[&str], absent: &[&str]) {
    for part in present {
        assert!(text.contains(part), "{part} is not in {text}");
    }
    for part in absent {
        assert!(!text.contains(part), "{part} is in {text}");
    }
}

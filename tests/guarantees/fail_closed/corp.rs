//! A company whose agents and approvers have JWTs, which can name an email address.

use std::sync::Arc;

use approval_engine::auth::{
    jwks::Keys,
    jwt::{Issuer, Issuers},
};
use jiff::Timestamp;
use serde_json::{Value, json};
use test_support::{
    database::Database,
    harness::{Caller, TestServer},
    issuer::{Key, issuer, key_set},
    server::{ServerBuilder, policy_text},
};

pub const CORP_BINDINGS: &str = r#"
[[bindings]]
role = "requester"
groups = ["corp:agents"]
workspaces = ["*"]

[[bindings]]
role = "approver"
groups = ["corp:approvers"]
workspaces = ["*"]
actions = ["*"]
"#;

/// The issuer `corp`, and a database for its servers.
pub struct Corp {
    pub database: Database,
    key: Key,
}

impl Corp {
    pub async fn new() -> Self {
        Self { database: Database::new().await, key: Key::ec() }
    }

    /// Starts a server that accepts the company's JWTs, and the tests' usual tokens.
    pub async fn start_server(&self) -> TestServer {
        self.start_server_with("").await
    }

    pub async fn start_server_with(&self, additional_policy: &str) -> TestServer {
        let keys = Keys::Static(Arc::new(key_set(&[self.key.jwk("k")])));
        let corp = Issuer { alias_claim: Some("email".to_owned()), ..issuer("corp", keys) };
        let issuers: Issuers = [corp].into_iter().collect();
        let policy = format!("{}{CORP_BINDINGS}{additional_policy}", policy_text());
        ServerBuilder::new(&self.database.url).policy(&policy).issuers(issuers).start().await
    }

    /// A caller whose JWT has this subject, and these claims besides the required ones.
    pub async fn caller(&self, server: &TestServer, subject: &str, mut claims: Value) -> Caller {
        claims["iss"] = json!("https://corp.example");
        claims["aud"] = json!("approval-authority");
        claims["sub"] = json!(subject);
        claims["exp"] = json!(Timestamp::now().as_second() + 3600);
        Caller::with_token(server.address, &self.key.token("k", &claims)).await
    }

    pub async fn agent(&self, server: &TestServer, subject: &str, email: Option<&str>) -> Caller {
        self.caller(server, subject, json!({ "groups": ["agents"], "email": email })).await
    }
}

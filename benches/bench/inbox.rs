//! The inbox page of a server, with one signed-in person.

use std::net::TcpListener;

use super::{Bench, Deployment};

const BINDING: &str = r#"
[[bindings]]
role = "approver"
principals = ["passkeys:carol"]
namespaces = ["*"]
workspaces = ["*"]
actions = ["*"]
"#;

/// Signs Carol in, as if with a passkey.
const INSERT_SESSION: &str = "WITH passkey AS (
        INSERT INTO approval_authority.passkeys (id, principal, user_handle, invitation_hash, invite_time, expire_time, credential_id,
            credential, register_time)
        VALUES (gen_random_uuid(), 'passkeys:carol', gen_random_uuid(), sha256(''), now(), now(), 'bench', '{}', now())
        RETURNING id, principal)
    INSERT INTO approval_authority.sessions (key_hash, principal, groups, may_approve, passkey, use_time)
    SELECT sha256('bench'), p.principal, '[]', true, p.id, now() FROM passkey AS p";

pub struct Inbox {
    url: String,
    browser: reqwest::Client,
}

impl Inbox {
    /// Adds the page to a deployment that has not started yet.
    pub fn add_to(deployment: &mut Deployment) -> Self {
        let free = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
        let address = free.expect("a free port");
        let url = format!("http://localhost:{}", address.port());
        deployment.policy += BINDING;
        deployment.config +=
            &format!("[inbox]\nlisten = '{address}'\npublic_url = '{url}'\nlogin = 'passkeys'\n");
        Self { url, browser: reqwest::Client::builder().no_proxy().build().expect("a client") }
    }

    pub async fn sign_in(&self, bench: &Bench) {
        bench.connect().await.batch_execute(INSERT_SESSION).await.expect("a session");
    }

    pub async fn get(&self, path: &str) -> reqwest::Response {
        let request = self.browser.get(format!("{}{path}", self.url));
        request.header("cookie", "session=bench").send().await.expect("a response")
    }

    pub async fn text(&self, path: &str) -> String {
        let response = self.get(path).await.error_for_status().expect("a success");
        response.text().await.expect("a page")
    }
}

//! The inbox page of a server, with one signed-in person.

use std::net::{SocketAddr, TcpListener};

use super::{Bench, Deployment};

const BINDING: &str = r#"
[[bindings]]
role = "approver"
principals = ["passkeys:carol"]
namespaces = ["*"]
workspaces = ["*"]
actions = ["*"]
"#;

/// Signs a person in, as if with a passkey. The name is also the key of the session.
const INSERT_SESSION: &str = "WITH passkey AS (
        INSERT INTO approval_authority.passkeys (id, principal, user_handle, invitation_hash, invite_time, expire_time, credential_id,
            credential, register_time)
        VALUES (gen_random_uuid(), 'passkeys:' || $1::text, gen_random_uuid(), sha256(''), now(), now(), $2::bytea, '{}', now())
        RETURNING id, principal)
    INSERT INTO approval_authority.sessions (key_hash, principal, groups, may_approve, passkey, use_time)
    SELECT sha256($2::bytea), p.principal, '[]', true, p.id, now() FROM passkey AS p";

pub struct Inbox {
    pub address: SocketAddr,
    person: &'static str,
    url: String,
    browser: reqwest::Client,
}

impl Inbox {
    /// Adds the page to a deployment that has not started yet.
    pub fn add_to(deployment: &mut Deployment) -> Self {
        let free = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
        let address = free.unwrap();
        let url = format!("http://localhost:{}", address.port());
        deployment.policy += BINDING;
        deployment.config +=
            &format!("[inbox]\nlisten = '{address}'\npublic_url = '{url}'\nlogin = 'passkeys'\n");
        Self { address, person: "carol", url, browser: browser() }
    }

    /// The same page in another person's browser. The policy must give that person a role.
    pub fn for_person(&self, person: &'static str) -> Self {
        Self { address: self.address, person, url: self.url.clone(), browser: browser() }
    }

    pub async fn sign_in(&self, bench: &Bench) {
        let database = bench.connect().await;
        database.execute(INSERT_SESSION, &[&self.person, &self.person.as_bytes()]).await.unwrap();
    }

    pub fn cookie(&self) -> String {
        format!("session={}", self.person)
    }

    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.url)
    }

    pub fn request(&self, path: &str) -> reqwest::RequestBuilder {
        self.browser.get(self.url(path)).header("cookie", self.cookie())
    }

    pub async fn get(&self, path: &str) -> reqwest::Response {
        self.request(path).send().await.unwrap()
    }

    pub async fn text(&self, path: &str) -> String {
        let response = self.get(path).await.error_for_status().unwrap();
        response.text().await.unwrap()
    }
}

fn browser() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().build().unwrap()
}

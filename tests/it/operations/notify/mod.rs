//! Notifications: programs get every event, and people few messages.

use std::{path::Path, time::Duration};

use approval_notify::Delays;
use tempfile::TempDir;

use crate::server::{Process, ServerBuilder, TestServer};

mod chats;
mod commands;
mod failures;
mod load;
mod mail;
mod ntfy;
mod people;
mod postfix;
pub mod programs;
pub mod receiver;
mod teams;
mod tenants;

use receiver::{Received, Receiver};

/// The keys of a rotation: both sign.
const KEYS: [&str; 2] =
    ["whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "whsec_b25lIG9mIHR3byBrZXlzIGluIGEgcm90YXRpb24="];

/// The interval between two digests is longer than any test, so a message that arrives has skipped
/// it.
const SHORT_DELAYS: Delays = Delays {
    poll_interval: Duration::from_millis(50),
    batch_window: Duration::from_millis(100),
    message_interval: Duration::from_hours(1),
    first_retry: Duration::from_millis(200),
};

/// An inbox page. Nobody logs in to it here.
const INBOX: &str = "
[auth.jwt.corp]
issuer = \"https://login.example.com\"
audience = \"approvals\"
jwks = \"http://127.0.0.1:1/keys\"
[inbox]
listen = \"127.0.0.1:0\"
public_url = \"https://approvals.example.com\"
login = \"corp\"
client_id = \"approvals\"
";

/// An endpoint of the configuration, with its secrets in a directory.
pub struct Endpoint {
    _secrets: TempDir,
    pub config: String,
}

impl Endpoint {
    /// `more` is the rest of the section.
    pub fn new(name: &str, kind: &str, url: &str, more: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("url"), format!("{url}\n")).unwrap();
        std::fs::write(dir.path().join("keys"), KEYS.join("\n")).unwrap();
        let file = |name: &str| toml::Value::from(path(&dir.path().join(name)));
        let keys = match kind {
            "webhook" => format!("keys_file = {}\n", file("keys")),
            _ => String::new(),
        };
        let url = file("url");
        let config = format!(
            "\n[[notify]]\nname = \"{name}\"\nkind = \"{kind}\"\nurl_file = {url}\n{keys}{more}\n"
        );
        Self { _secrets: dir, config }
    }

    /// A webhook for all events of all namespaces.
    pub fn audit(receiver: &Receiver) -> Self {
        let url = format!("http://{}/events", receiver.address);
        Self::new("audit", "webhook", &url, "events = [\"*\"]\nnamespaces = [\"*\"]")
    }

    /// A server in this process that notifies this endpoint, with [`SHORT_DELAYS`].
    pub async fn quick_server(&self, url: &str) -> TestServer {
        ServerBuilder::new(url).notify(&self.config, SHORT_DELAYS).start().await
    }

    /// `serve` with this endpoint, for tests that read its log or its metrics.
    pub async fn server(&self, url: &str) -> Process {
        ServerBuilder::new(url).config(&self.config).spawn().await
    }
}

fn path(path: &Path) -> String {
    path.to_str().expect("text").to_owned()
}

/// Checks the signature with the standard's own library and one of the keys.
fn check_signature(received: &Received, key: &str) {
    let webhook = standardwebhooks::Webhook::new(key).expect("a key");
    webhook.verify(&received.body, &received.headers).expect("a good signature");
}

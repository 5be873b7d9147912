//! The notification endpoints of a test server.

use std::{path::Path, time::Duration};

use approval_notify::Delays;
use tempfile::TempDir;

use crate::{
    database::Database,
    fixture::Fixture,
    receiver::Receiver,
    server::{Process, ServerBuilder, TestServer},
};

/// The keys of a rotation: both sign.
pub const KEYS: [&str; 2] =
    ["whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "whsec_b25lIG9mIHR3byBrZXlzIGluIGEgcm90YXRpb24="];

/// The interval between two digests is longer than any test, so a message that arrives has skipped
/// it.
pub const SHORT_DELAYS: Delays = Delays {
    poll_interval: Duration::from_millis(50),
    max_read_duration: Duration::from_secs(1),
    batch_window: Duration::from_millis(100),
    message_interval: Duration::from_hours(1),
    post_interval: Duration::from_millis(10),
    first_retry: Duration::from_millis(200),
};

/// An endpoint of the configuration, with its secrets in a directory.
pub struct Endpoint {
    name: String,
    _secrets: TempDir,
    pub config: String,
}

impl Endpoint {
    /// `more` is the rest of the section.
    pub fn new(name: &str, kind: &str, url: &str, more: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("url"), format!("{url}\n")).unwrap();
        std::fs::write(dir.path().join("keys"), KEYS.join("\n")).unwrap();
        let file = |name: &str| toml::Value::from(path(&dir.path().join(name)));
        let keys = match kind {
            "webhook" => format!("keys_file = {}", file("keys")),
            _ => String::new(),
        };
        let url = file("url");
        let config = format!(
            r#"
            [[notify]]
            name = "{name}"
            kind = "{kind}"
            url_file = {url}
            {keys}
            {more}
"#
        );
        Self { name: name.to_owned(), _secrets: dir, config }
    }

    /// A webhook for all events of all namespaces.
    pub fn audit(receiver: &Receiver) -> Self {
        let url = format!("http://{}/events", receiver.address);
        let selection = r#"
            events = ["*"]
            namespaces = ["*"]
"#;
        Self::new("audit", "webhook", &url, selection)
    }

    /// A fixture whose server already follows the log for this endpoint, with [`SHORT_DELAYS`].
    pub async fn start(&self) -> Fixture {
        let fixture = Fixture::start_with(|server| server.notify(&self.config, SHORT_DELAYS)).await;
        until_followed(&fixture.database, &self.name).await;
        fixture
    }

    /// The same with `serve`, for tests that read its log or its metrics.
    pub async fn spawn(&self) -> Fixture<Process> {
        let fixture = Fixture::spawn_with(|server| server.config(&self.config)).await;
        until_followed(&fixture.database, &self.name).await;
        fixture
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
    path.to_str().unwrap().to_owned()
}

/// Returns once a server has begun to notify an endpoint. Earlier events are not for it.
pub async fn until_followed(database: &Database, endpoint: &str) {
    let cursors = format!(
        "SELECT count(*) FROM approval_authority.endpoint_cursors WHERE endpoint = '{endpoint}'"
    );
    database.until_count(&cursors, 1..).await;
}

//! ntfy: messages for phones.

use std::fmt;

use anyhow::{Context, Result};
use reqwest::StatusCode;
use serde_json::json;
use uuid::Uuid;

use crate::{
    delivery::{self, ReceiverUrl, SendError},
    message::{Message, Style, escape::escape_plain_text},
};

/// Messages must be shorter than this. ntfy turns longer ones into an attachment, or rejects them.
const MAX_MESSAGE_BYTES: usize = 4_096;

/// The highest priority. Phones ring for longer.
const MAX_PRIORITY: u8 = 5;

/// The link is in a button.
const STYLE: Style = Style {
    escape: escape_plain_text,
    link: |_| None,
    is_within_limit: |text| text.len() < MAX_MESSAGE_BYTES,
};

/// A topic, which phones subscribe to. Its name is a secret.
#[derive(Clone)]
pub(super) struct Topic {
    server: ReceiverUrl,
    name: String,
}

impl fmt::Debug for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Topic")
    }
}

impl Topic {
    /// Takes the topic from the end of the URL. Messages are posted to the server's root URL as
    /// JSON, which can carry any text. ntfy still decodes the title as if it were a header.
    pub(super) fn new(mut address: ReceiverUrl) -> Result<Self> {
        let path = address.url.path().to_owned();
        let (server, name) = path.rsplit_once('/').context("must contain the URL of a topic")?;
        address.url.set_path(server);
        Self::on_server(address, name)
            .context("must contain a URL that ends with a topic, as in https://ntfy.sh/TOPIC")
    }

    /// `None` unless the name has 1 to 64 ASCII letters, digits, `-` and `_`.
    pub(super) fn on_server(mut server: ReceiverUrl, name: &str) -> Option<Self> {
        let has_valid_chars =
            name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
        if name.is_empty() || name.len() > 64 || !has_valid_chars {
            return None;
        }
        let root = format!("{}/", server.url.path().trim_end_matches('/'));
        server.url.set_path(&root);
        Some(Self { server, name: name.to_owned() })
    }

    pub(super) async fn send(&self, message: &Message) -> Result<(), SendError> {
        let body = self.body(message);
        delivery::send(self.server.post(body.to_string().into())).await
    }

    /// Dismisses a notification on all phones. It also succeeds if the server never will, such as
    /// one before 2.16, which responds with 404.
    pub(super) async fn clear(&self, sequence_id: Uuid) -> Result<(), SendError> {
        let request = self.server.put(&format!("{}/{sequence_id}/clear", self.name));
        let response = delivery::response_to(request).await?;
        let status = response.status();
        let is_temporary =
            [StatusCode::UNAUTHORIZED, StatusCode::TOO_MANY_REQUESTS].contains(&status);
        if status.is_client_error() && !is_temporary { Ok(()) } else { delivery::check(&response) }
    }

    fn body(&self, message: &Message) -> serde_json::Value {
        let subject = STYLE.line(&message.subject);
        let text = message.text(&STYLE);
        let mut body = match text.trim_end() {
            // With an empty message, ntfy would insert a default text.
            "" => json!({"topic": self.name, "message": subject}),
            text => json!({"topic": self.name, "title": subject, "message": text}),
        };
        if message.is_severe {
            body["priority"] = json!(MAX_PRIORITY);
        }
        if let Some(sequence_id) = message.sequence_id {
            body["sequence_id"] = json!(sequence_id.to_string());
        }
        if let Some(link) = &message.link {
            body["click"] = json!(link);
            body["actions"] = json!([{"action": "view", "label": "Open", "url": link}]);
        }
        body
    }
}

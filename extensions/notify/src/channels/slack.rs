//! Slack's incoming webhooks, which Mattermost and others understand too.

use serde_json::json;

use crate::{
    delivery::{self, ReceiverUrl, SendError},
    message::{Message, Style, escape::escape_and_truncate},
};

/// The maximum number of characters in the text of a section.
const MAX_SECTION_CHARS: usize = 3_000;

/// For the block. Requester input is shown as code, in which Slack parses no formatting. It finds
/// no links or mentions there either, because the block is `verbatim`.
const STYLE: Style = Style {
    escape: |text, max_bytes| format!("`{}`", escape_and_truncate(text, max_bytes, escape)),
    link: |url| Some(format!("<{url}|Open>")),
    // Leave room for the subject.
    is_within_limit: |text| text.len() <= MAX_SECTION_CHARS - 500,
};

/// For `text`, which Mattermost reads as Markdown. Its code spans have no mentions or links.
const MARKDOWN_STYLE: Style = Style {
    escape: |text, max_bytes| {
        format!("`{}`", escape_and_truncate(text, max_bytes, escape_for_markdown))
    },
    ..STYLE
};

/// Escapes the three characters that Slack reserves, and the one that ends a code span. A
/// backtick becomes a fullwidth one, because an apostrophe would change a command's meaning.
fn escape(c: char) -> Option<&'static str> {
    match c {
        '&' => Some("&amp;"),
        '<' => Some("&lt;"),
        '>' => Some("&gt;"),
        '`' => Some("\u{ff40}"),
        _ => None,
    }
}

/// Markdown shows an entity in code as it is written. But Mattermost rewrites `<!channel>` and
/// `<url|text>` before it looks for code, and Slack reads them too, so brackets become fullwidth.
fn escape_for_markdown(c: char) -> Option<&'static str> {
    match c {
        '<' => Some("\u{ff1c}"),
        '>' => Some("\u{ff1e}"),
        '`' => Some("\u{ff40}"),
        _ => None,
    }
}

pub(super) async fn send(channel: &ReceiverUrl, message: &Message) -> Result<(), SendError> {
    match delivery::send(channel.post(body(message).to_string().into())).await {
        // The status does not say whether the mention is the cause.
        Err(SendError::Refused(_)) if message.is_severe => {
            delivery::send(channel.post(body(&without_mention(message)).to_string().into())).await
        }
        sent => sent,
    }
}

/// A workspace can forbid `@channel`, and one request must not block all later ones.
pub(super) fn without_mention(message: &Message) -> Message {
    tracing::warn!("a message with @channel was refused, so it is sent again without the mention");
    let mut quiet = message.clone();
    quiet.is_severe = false;
    quiet
}

/// Whether the block or the text has no room for the follow-ups. People read only one of the two.
pub(super) fn omits_follow_ups(message: &Message) -> bool {
    message.omits_follow_ups(&STYLE) || message.omits_follow_ups(&MARKDOWN_STYLE)
}

/// Slack shows the block and uses the text for the notification. Mattermost shows the text.
fn body(message: &Message) -> serde_json::Value {
    json!({
        "text": text(message, &MARKDOWN_STYLE),
        "blocks": [section(message)],
        // Slack could find a requester's domain name in the text, and show a preview.
        "unfurl_links": false,
        "unfurl_media": false,
    })
}

/// The block with a message's text.
pub(super) fn section(message: &Message) -> serde_json::Value {
    let text = json!({"type": "mrkdwn", "text": text(message, &STYLE), "verbatim": true});
    json!({"type": "section", "text": text})
}

fn text(message: &Message, style: &Style) -> String {
    let subject = style.line(&message.subject);
    // A chat has no priorities. A mention notifies all members of the channel.
    let alarm = if message.is_severe { "<!channel> :rotating_light: " } else { "" };
    format!("{alarm}{subject}\n{}", message.text(style)).trim_end().to_owned()
}

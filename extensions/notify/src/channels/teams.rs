//! Microsoft Teams: an Adaptive Card for a Workflows webhook.
//!
//! All text is in `TextRun`s, which show it literally. A `TextBlock` or a `FactSet` would read it
//! as Markdown, and show `rm -rf build/*/tmp/*` as `rm -rf build//tmp/`.

use serde_json::{Value, json};

use crate::{
    delivery::{self, ReceiverUrl, SendError},
    message::{Message, Style, escape::escape_and_truncate},
};

/// Workflows have refused version 1.5.
const CARD_VERSION: &str = "1.4";

/// The JSON size limit for the text below the subject. With the subject and the button, a request
/// stays below 20,000 bytes. Teams documents a limit of 28 KB, but users have measured 21 KB.
const MAX_TEXT_BYTES: usize = 13_000;

/// A longer word would run off the card on a phone. An approval's id still fits.
const MAX_WORD_CHARS: usize = 36;

const NO_BREAK_SPACE: char = '\u{a0}';
const ZERO_WIDTH_SPACE: char = '\u{200b}';

/// The link is in a button.
const STYLE: Style = Style {
    escape: |text, max_bytes| escape_and_truncate(text, max_bytes, |_| None),
    link: |_| None,
    is_within_limit: |text| Value::from(blocks(text)).to_string().len() <= MAX_TEXT_BYTES,
};

pub(super) async fn send(channel: &ReceiverUrl, message: &Message) -> Result<(), SendError> {
    delivery::send(channel.post(body(message).to_string().into())).await
}

pub(super) fn omits_follow_ups(message: &Message) -> bool {
    message.omits_follow_ups(&STYLE)
}

fn body(message: &Message) -> Value {
    let mut style = json!({"weight": "Bolder"});
    if message.is_severe {
        style["color"] = "Attention".into();
    }
    let subject = runs(&STYLE.line(&message.subject), &style);
    let mut body = vec![json!({"type": "RichTextBlock", "inlines": subject})];
    body.extend(blocks(&message.text(&STYLE)));

    // A webhook cannot tell us who pressed a button, so the card only links to the page.
    let actions = match &message.link {
        Some(url) => json!([{"type": "Action.OpenUrl", "title": "Open", "url": url}]),
        None => json!([]),
    };
    let card = json!({
        "type": "AdaptiveCard",
        "version": CARD_VERSION,
        "body": body,
        "actions": actions,
        "msteams": {"width": "full"},
    });

    let content_type = "application/vnd.microsoft.card.adaptive";
    let attachment = json!({"contentType": content_type, "contentUrl": null, "content": card});
    json!({"type": "message", "attachments": [attachment]})
}

/// One block for each line, with a separator between two approvals.
fn blocks(text: &str) -> Vec<Value> {
    let mut blocks = Vec::new();
    for paragraph in text.split("\n\n") {
        for (number, line) in paragraph.lines().enumerate() {
            let mut block = json!({"type": "RichTextBlock", "inlines": inlines(line)});
            match number {
                0 => block["separator"] = true.into(),
                _ => block["spacing"] = "None".into(),
            }
            blocks.push(block);
        }
    }
    blocks
}

/// A line such as `Why: ...` or `> ...`. What follows our label or mark is in a monospace font.
fn inlines(line: &str) -> Vec<Value> {
    let separator = if line.starts_with("> ") { "> " } else { ": " };
    let (ours, theirs) = line.split_at(line.find(separator).map_or(line.len(), |at| at + 2));
    [runs(ours, &json!({})), runs(theirs, &json!({"fontType": "Monospace"}))].concat()
}

/// The renderer replaces `{{DATE(...)}}` and `{{TIME(...)}}` even in a run, so a new run starts
/// between their braces.
fn runs(text: &str, style: &Value) -> Vec<Value> {
    let text = with_layout(text);
    let lower_case = text.to_ascii_lowercase();
    let mut bounds = vec![0];
    for (at, _) in text.match_indices('{') {
        let rest = &lower_case[at..];
        if rest.starts_with("{{date") || rest.starts_with("{{time") {
            bounds.push(at + 1);
        }
    }
    bounds.push(text.len());

    let parts = bounds.windows(2).map(|pair| &text[pair[0]..pair[1]]);
    let mut runs = Vec::new();
    for part in parts.filter(|part| !part.is_empty()) {
        let mut run = style.clone();
        run["type"] = "TextRun".into();
        run["text"] = part.into();
        runs.push(run);
    }
    runs
}

/// Keeps indentation, which would collapse, and lets long words wrap.
fn with_layout(text: &str) -> String {
    let mut output = String::new();
    let mut word_chars = 0;
    let mut follows_space = true;
    for c in text.chars() {
        if c == ' ' && !follows_space {
            output.push(c);
            word_chars = 0;
        } else {
            if word_chars == MAX_WORD_CHARS {
                output.push(ZERO_WIDTH_SPACE);
                word_chars = 0;
            }
            output.push(if c == ' ' { NO_BREAK_SPACE } else { c });
            word_chars += 1;
        }
        follows_space = c == ' ';
    }
    output
}

//! A note, a reason for closing a request, or an error, in somebody's own words.

use approval_api::escape::prose;
use askama::Template;

/// A longer quotation starts collapsed, so that it cannot push the request off the screen.
const MAX_PREVIEW_CHARS: usize = 140;
const MAX_PREVIEW_LINES: usize = 3;

/// Quoted text, shown directly after the author's name. An empty quotation renders as nothing.
#[derive(Template)]
#[template(path = "quotation.html", whitespace = "minimize")]
pub(crate) struct Quotation {
    text: String,
    /// The start of the text, or all of it.
    preview: String,
}

impl Quotation {
    /// `text` is not escaped yet.
    pub(crate) fn new(text: &str) -> Self {
        let text = prose(text.trim());
        let lines: Vec<&str> = text.lines().take(MAX_PREVIEW_LINES).collect();
        let preview = lines.join("\n").chars().take(MAX_PREVIEW_CHARS).collect();
        Self { text, preview }
    }
}

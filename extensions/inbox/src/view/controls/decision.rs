//! The controls that approve or deny, for one request, a review and a group.

use askama::Template;

use super::draft::Draft;

/// Belongs in a form that posts to `/decide`, after everything that it decides.
#[derive(Default, Template)]
#[template(path = "decision.html", whitespace = "minimize")]
pub(crate) struct DecisionControls {
    /// How many requests the form lists. `None` on a request's own page.
    pub(crate) total: Option<usize>,
    /// Whether checkboxes choose among them.
    pub(crate) has_selection: bool,
    pub(crate) can_only_deny: bool,
    /// How long the approval of a single, gated request can be used.
    pub(crate) usable: Option<String>,
    /// What the person typed before a decision that was not recorded.
    pub(crate) draft: Draft,
}

impl DecisionControls {
    /// The names of the text fields.
    pub(crate) fn fields(can_only_deny: bool) -> &'static [&'static str] {
        if can_only_deny { &["reason", "question"] } else { &["note", "reason", "question"] }
    }

    /// ` all 3`, after a button's verb. Empty for a single request.
    fn extent(&self) -> String {
        match self.total {
            Some(count @ 2..) => format!(" all {count}"),
            Some(_) | None => String::new(),
        }
    }
}

//! The controls that approve or deny, for one request, a review and a group.

use askama::Template;

/// Belongs in a form that posts to `/decide`, after everything that it decides.
#[derive(Default, Template)]
#[template(path = "decision.html")]
pub(in crate::inbox) struct DecisionControls {
    /// How many requests the form lists. `None` on a request's own page.
    pub(in crate::inbox) total: Option<usize>,
    /// Whether checkboxes choose among them.
    pub(in crate::inbox) has_selection: bool,
    pub(in crate::inbox) can_only_deny: bool,
    /// How long the approval of a single, gated request can be used.
    pub(in crate::inbox) usable: Option<String>,
    /// What the person typed before a decision that was not recorded.
    pub(in crate::inbox) typed: String,
}

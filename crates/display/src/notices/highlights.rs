//! The notice about an action's `highlight` strings.

use approval_api::{
    escape::Visible,
    proto::{Approval, Highlight},
};

/// A warning about the `highlight` strings in the context: `Contains "delete": 3 before, 4 after`.
/// It quotes only the policy, so it is safe to show without the context.
pub(super) fn message(approval: &Approval) -> String {
    let found: Vec<String> = approval.highlights().iter().map(highlight_counts).collect();
    format!("Contains {}", found.join("; "))
}

fn highlight_counts(highlight: &Highlight) -> String {
    let counts = match (highlight.before_count, highlight.after_count, highlight.count) {
        (0, 0, 1) => "1 match".to_owned(),
        (0, 0, count) => format!("{count} matches"),
        (before, after, 0) => format!("{before} before, {after} after"),
        (before, after, count) => format!("{before} before, {after} after, {count} elsewhere"),
    };
    format!("\"{}\": {counts}", Visible(highlight.pattern.trim()))
}

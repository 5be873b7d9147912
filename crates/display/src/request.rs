//! A request's title and reasons.

use approval_api::{
    escape::{is_misleading, quoted},
    proto::Approval,
};

/// A title for a terminal or a sentence. Its values were escaped when it was rendered, so the
/// joiners and fixed spaces that remain are the policy's own, and stay.
pub fn title_line(title: &str) -> String {
    let mut line = String::with_capacity(title.len());
    for c in title.chars() {
        if is_misleading(c) { line.extend(c.escape_default()) } else { line.push(c) }
    }
    line
}

/// Whether the title ends with `for bob`, because the request is for Bob in his own workspace. A
/// row of a list then need not repeat that after the principal.
pub fn title_names_user(approval: &Approval) -> bool {
    let user = &approval.on_behalf_of;
    approval.erase_time.is_none()
        && approval.workspace_id == *user
        && approval.title.ends_with(&format!(" for {}", quoted(user)))
}

/// The requester's reasons, oldest first. Escape them before you show them.
pub fn reasons(approval: &Approval) -> impl Iterator<Item = &str> {
    let all = std::iter::once(&approval.reason).chain(&approval.additional_reasons);
    all.map(String::as_str).filter(|reason| !reason.is_empty())
}

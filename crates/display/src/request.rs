//! A request's title and reasons.

use approval_api::{escape::quoted, proto::Approval};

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

//! Who can approve a request. It depends on the reader, so only the page has it.

use approval_core::approval::{Approval, people::Actor};
use approval_display::quorum::any_of;
use approval_service::rpc::reader::Reader;

use crate::view::text;

/// The maximum number of approvers that a page names.
const MAX_NAMES: usize = 8;

/// Names such as `bob` and `anyone in sre`. Empty if the policy names nobody but `reader`, or if
/// only the missing groups can complete the quorum.
pub(crate) fn other_approvers(
    approval: &Approval,
    reader: &Reader<'_>,
    reader_can_approve: bool,
) -> Vec<String> {
    let policy = reader.caller().policy();
    let own = reader.caller().actor();
    let path = reader.path(approval);
    let missing = approval.missing(&reader.people_for(approval));
    if missing.people == missing.of_groups {
        return Vec::new();
    }

    let (principals, groups) = policy.remaining_approvers(approval, path);
    // A group from placeholders consists of ids, and can reveal a hidden ancestor.
    let (from_placeholders, groups): (Vec<_>, Vec<_>) =
        groups.into_iter().partition(|group| policy.is_placeholder_group(group));
    let groups = groups.iter().map(|group| format!("anyone in {}", text::name(group.subject())));
    let principals = principals.iter().filter(|principal| {
        !policy.people().are_same_person(&Actor::without_alias(principal), &own)
    });
    let mut names: Vec<String> =
        principals.map(|principal| text::name(principal.subject())).chain(groups).collect();

    let workspaces: Vec<String> =
        reader.workspace_and_parent(approval).into_iter().map(text::name).collect();
    if !from_placeholders.is_empty() && !workspaces.is_empty() {
        names.push(format!("an approver of {}", any_of(&workspaces)));
    }

    let mut seen = std::collections::HashSet::new();
    names.retain(|name| seen.insert(name.clone()));
    if names.len() > MAX_NAMES {
        let others = names.split_off(MAX_NAMES - 1).len();
        names.push(format!("{others} others"));
    }

    if reader_can_approve && !names.is_empty() {
        names.insert(0, "you".to_owned());
    }
    names
}

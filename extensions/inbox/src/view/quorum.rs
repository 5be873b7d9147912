//! Who can approve a request. It depends on the reader, so only the page has it.

use approval_api::selector::Selector;
use approval_core::approval::Approval;
use approval_service::rpc::reader::Reader;

use super::text;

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
    let own_principal = reader.caller().principal();
    let path = reader.path(approval);
    let missing = approval.missing(policy.people());
    if missing.people == missing.of_groups {
        return Vec::new();
    }
    let (principals, mut groups) = policy.remaining_approvers(approval, path);
    // A group with a placeholder would reveal an ancestor that the reader may not know.
    let hidden = &path[reader.visible_path(approval).len()..];
    groups.retain(|group| {
        let bindings = policy.captured_bindings(own_principal, std::slice::from_ref(group));
        !bindings.iter().any(|binding| {
            binding.workspaces != Selector::All
                && hidden.iter().any(|id| binding.workspaces.selects(id))
        })
    });
    let groups = groups.iter().map(|group| format!("anyone in {}", text::name(group.subject())));
    let principals = principals.iter().filter(|principal| **principal != own_principal);
    let mut names: Vec<String> =
        principals.map(|principal| text::name(principal.subject())).chain(groups).collect();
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

//! Sentences about who must still approve a request.

use approval_api::{
    names::{Principal, WorkspaceId},
    selector::Selector,
};
use approval_core::approval::{Approval, quorum::Missing};
use approval_policy::Policy;

use super::text;

/// The maximum number of approvers that a page names.
const MAX_NAMES: usize = 8;

/// `1 of 2 approvals. Waiting for someone in security.` Empty if any one approver is enough.
pub(super) fn progress(approval: &Approval, policy: &Policy) -> String {
    let request = &approval.request;
    let needed = (request.approvals_required as usize).max(request.approvers_from.len());
    describe(needed, &approval.missing(policy.people()))
}

fn describe(needed: usize, missing: &Missing) -> String {
    let Missing { people, of_groups, groups } = missing;
    if *people == 0 || needed == 1 && groups.is_empty() {
        return String::new();
    }
    let count = format!("{} of {needed} approvals.", needed.saturating_sub(*people));
    let names: Vec<String> = groups.iter().map(|group| text::name(group.subject())).collect();
    let members = match *of_groups {
        0 => return count,
        all if all == names.len() => format!("someone in {}", names.join(" and someone in ")),
        1 => format!("someone in {}", any_of(&names)),
        some => format!("{some} people in {}", any_of(&names)),
    };
    match (needed, people > of_groups) {
        (1, _) => format!("Waiting for {members}."),
        (_, true) => format!("{count} Waiting for {people} people, including {members}."),
        (_, false) => format!("{count} Waiting for {members}."),
    }
}

/// `Can be approved by bob or anyone in sre.` Empty if the policy names nobody but `reader`, or if
/// only the groups that [`progress`] names can complete the quorum.
pub(crate) fn other_approvers(
    approval: &Approval,
    path: &[WorkspaceId],
    visible_path: &[WorkspaceId],
    policy: &Policy,
    reader: &Principal,
    reader_can_approve: bool,
) -> String {
    let missing = approval.missing(policy.people());
    if missing.people == missing.of_groups {
        return String::new();
    }
    let (principals, mut groups) = policy.remaining_approvers(approval, path);
    // A group with a placeholder would reveal an ancestor that the reader may not know.
    let hidden = &path[visible_path.len()..];
    groups.retain(|group| {
        let bindings = policy.captured_bindings(reader, std::slice::from_ref(group));
        !bindings.iter().any(|binding| {
            binding.workspaces != Selector::All
                && hidden.iter().any(|id| binding.workspaces.selects(id))
        })
    });
    let groups = groups.iter().map(|group| format!("anyone in {}", text::name(group.subject())));
    let principals = principals.iter().filter(|principal| **principal != reader);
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
    if names.is_empty() { String::new() } else { format!("Can be approved by {}.", any_of(&names)) }
}

fn any_of(names: &[String]) -> String {
    match names {
        [first @ .., last] if !first.is_empty() => format!("{} or {last}", first.join(", ")),
        _ => names.concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_names_the_missing_groups() {
        for (needed, people, of_groups, groups, expected) in [
            (1, 1, 0, "", ""),
            (2, 1, 0, "", "1 of 2 approvals."),
            (1, 1, 1, "a", "Waiting for someone in a."),
            (2, 2, 2, "ab", "0 of 2 approvals. Waiting for someone in a and someone in b."),
            (2, 1, 1, "ab", "1 of 2 approvals. Waiting for someone in a or b."),
            (3, 3, 1, "a", "0 of 3 approvals. Waiting for 3 people, including someone in a."),
        ] {
            let groups =
                groups.chars().map(|name| Principal::parse(format!("corp:{name}")).unwrap());
            let missing = Missing { people, of_groups, groups: groups.collect() };
            assert_eq!(describe(needed, &missing).replace(['\u{2068}', '\u{2069}'], ""), expected);
        }
    }
}

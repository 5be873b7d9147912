//! Describes the approvers that a pending request still needs. The page, the terminal and
//! notifications share these words.

use approval_api::{
    escape::quoted,
    proto::{Approval, ApprovalState, DisplayHints, Eligibility},
};

use super::{notices::blocked_by_policy, subject};

/// `1 of 2 approvals. Waiting for someone in security.` Empty if any one approver is enough, or if
/// the request can no longer be approved. `name` formats the name of a group.
pub fn sentences(approval: &Approval, name: fn(&str) -> String) -> String {
    let mut sentences = Vec::new();
    if let Some(count) = count(approval) {
        sentences.push(format!("{count}."));
    }
    if let Some(people) = waiting_for(approval, name) {
        sentences.push(format!("Waiting for {people}."));
    }
    sentences.join(" ")
}

/// The [`sentences`] as part of a line: `1 of 2 approvals, waiting for someone in security`.
pub fn clauses(approval: &Approval) -> String {
    let mut clauses = Vec::new();
    clauses.extend(count(approval));
    if let Some(people) = waiting_for(approval, quoted) {
        clauses.push(format!("waiting for {people}"));
    }
    clauses.join(", ")
}

/// The quorum's progress for a row of a list: `1 of 3 approvals · needs dba, leads`. Empty whenever
/// [`sentences`] is.
pub fn badge(approval: &Approval, name: fn(&str) -> String) -> String {
    let Some(hints) = hints_if_waiting(approval) else {
        return String::new();
    };

    let mut groups: Vec<String> =
        hints.missing_groups.iter().map(|group| name(subject(group))).collect();
    let is_certain = groups.len() == to_count(hints.missing_group_approvers);
    groups.dedup();
    let groups = if is_certain { groups.join(", ") } else { any_of(&groups) };

    match (given_and_needed(approval), groups.as_str()) {
        ((_, ..2), "") => String::new(),
        ((given, needed), "") => format!("{given} of {needed} approvals"),
        ((given, needed), _) => format!("{given} of {needed} approvals · needs {groups}"),
    }
}

/// One entry for each missing approver: `someone in dba`. If the remaining places depend on who
/// approves next, a single sentence describes them all. Empty if no group is missing.
pub fn open_places(approval: &Approval, name: fn(&str) -> String) -> Vec<String> {
    let Some(hints) = hints_if_waiting(approval) else {
        return Vec::new();
    };
    if hints.missing_groups.len() != to_count(hints.missing_group_approvers) {
        let people = waiting_for(approval, name);
        return people.iter().map(|people| format!("Waiting for {people}.")).collect();
    }

    let mut places = Vec::new();
    for (index, group) in hints.missing_groups.iter().enumerate() {
        let who =
            if hints.missing_groups[..index].contains(group) { "someone else" } else { "someone" };
        places.push(format!("{who} in {}", name(subject(group))));
    }
    if !places.is_empty() {
        places.resize(to_count(hints.missing_approvers), "any approver".to_owned());
    }
    places
}

/// Whether the reader can approve a request, if necessary after signing in again.
pub fn reader_can_approve(approval: &Approval) -> bool {
    let eligibility = approval.reader_view.as_ref().map(|view| view.approve());
    matches!(eligibility, Some(Eligibility::Allowed | Eligibility::LoginRequired))
}

/// `Can be approved by you, bob or anyone in sre.` Empty if the reader knows of nobody else who
/// can, or can approve it alone. `name` formats a name.
pub fn can_be_approved_by(approval: &Approval, name: fn(&str) -> String) -> String {
    let mut names = other_approvers(approval, name);
    if names.is_empty() {
        return String::new();
    }

    if reader_can_approve(approval) {
        if sentences(approval, name).is_empty() {
            return String::new();
        }
        names.insert(0, "you".to_owned());
    }
    format!("Can be approved by {}.", any_of(&names))
}

/// For a row of a list: `Waiting for bob or others`. Empty if the reader can approve the request,
/// or knows of nobody who can.
pub fn waiting_for_others(approval: &Approval, name: fn(&str) -> String) -> String {
    if reader_can_approve(approval) {
        return String::new();
    }
    match other_approvers(approval, name).as_slice() {
        [] => String::new(),
        [first, _, _, ..] => format!("Waiting for {first} or others"),
        names => format!("Waiting for {}", any_of(names)),
    }
}

/// Names such as `bob` and `anyone in sre`.
fn other_approvers(approval: &Approval, name: fn(&str) -> String) -> Vec<String> {
    let Some(approvers) = approval.possible_approvers() else { return Vec::new() };

    let mut names: Vec<String> =
        approvers.principals.iter().map(|one| name(subject(one))).collect();
    names.extend(approvers.slack_users.iter().map(|one| name(one)));
    names.extend(approvers.groups.iter().map(|one| format!("anyone in {}", name(subject(one)))));
    if !approvers.workspaces.is_empty() {
        let workspaces: Vec<String> = approvers.workspaces.iter().map(|one| name(one)).collect();
        names.push(format!("an approver of {}", any_of(&workspaces)));
    }
    if approvers.omitted_count > 0 {
        names.push(format!("{} others", approvers.omitted_count));
    }
    names
}

/// Whether [`clauses`] is true of all these requests at once.
pub fn is_shared<'a>(approvals: impl IntoIterator<Item = &'a Approval>) -> bool {
    let mut all = approvals.into_iter().map(clauses);
    let first = all.next();
    all.all(|other| Some(other) == first)
}

/// `alice, bob or carol`.
pub fn any_of(names: &[String]) -> String {
    match names {
        [first @ .., last] if !first.is_empty() => format!("{} or {last}", first.join(", ")),
        _ => names.concat(),
    }
}

/// How many of a pending request's approvers count, and how many it needs. At least one is missing,
/// because a reload can complete a quorum without approving the request.
pub fn given_and_needed(approval: &Approval) -> (usize, usize) {
    let needed = to_count(approval.approvals_required).max(approval.approvers_from.len());
    let missing = approval.display_hints.as_ref().map_or(0, |hints| hints.missing_approvers);
    (approval.verdicts.len().min(needed.saturating_sub(to_count(missing).max(1))), needed)
}

/// Why a request is still pending although its approvals are enough. `None` if they are not.
pub fn why_unconfirmed(approval: &Approval) -> Option<&'static str> {
    let why = "These approvals became enough only when the policy changed. Any approver can \
               confirm them by approving now";
    let is_complete = hints_if_waiting(approval)?.missing_approvers == 0;
    if is_complete && !approval.verdicts.is_empty() { Some(why) } else { None }
}

fn count(approval: &Approval) -> Option<String> {
    match given_and_needed(approval) {
        (given, needed @ 2..) if is_waiting(approval) => {
            Some(format!("{given} of {needed} approvals"))
        }
        _ => None,
    }
}

/// `someone in security`. `None` if no required group is missing.
pub fn waiting_for(approval: &Approval, name: fn(&str) -> String) -> Option<String> {
    let hints = hints_if_waiting(approval)?;

    // Each group, with the number of its members who would help.
    let groups: Vec<(String, usize)> = hints
        .missing_groups
        .chunk_by(|one, next| one == next)
        .map(|entries| (name(subject(&entries[0])), entries.len()))
        .collect();
    let names: Vec<String> = groups.iter().map(|(group, _)| group.clone()).collect();

    let has_place_for_anybody = hints.missing_approvers > hints.missing_group_approvers;
    let members = match to_count(hints.missing_group_approvers) {
        0 => return None,
        all if all == hints.missing_groups.len() => {
            let each = groups.iter().map(|(group, count)| match count {
                1 => format!("someone in {group}"),
                _ => format!("{count} people in {group}"),
            });
            each.collect::<Vec<_>>().join(" and ")
        }
        // An earlier approver can count for one of several groups. Which places remain depends on
        // who approves next, so only that step is certain.
        1 => format!("someone in {}", any_of(&names)),
        several if has_place_for_anybody => {
            format!("{several} from required groups, the next from {}", any_of(&names))
        }
        several => format!("{several} more people, the next from {}", any_of(&names)),
    };

    if has_place_for_anybody {
        Some(format!("{} people, including {members}", hints.missing_approvers))
    } else {
        Some(members)
    }
}

fn hints_if_waiting(approval: &Approval) -> Option<&DisplayHints> {
    if is_waiting(approval) { approval.display_hints.as_ref() } else { None }
}

fn is_waiting(approval: &Approval) -> bool {
    approval.state() == ApprovalState::Pending && blocked_by_policy(approval).is_none()
}

fn to_count(number: i32) -> usize {
    usize::try_from(number).unwrap_or_default()
}

/// `1 of 2 approvals`, for the requester. Empty unless the request is pending, needs several
/// approvers, and has at least one that counts.
pub fn progress(approval: &Approval) -> String {
    match (approval.state(), given_and_needed(approval)) {
        (ApprovalState::Pending, (given @ 1.., needed)) => format!("{given} of {needed} approvals"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use approval_api::proto::PolicyChange;

    use super::*;

    /// Each letter of `groups` is a missing group.
    fn pending(needed: i32, missing: i32, from_groups: i32, groups: &str) -> Approval {
        let hints = DisplayHints {
            missing_approvers: missing,
            missing_group_approvers: from_groups,
            missing_groups: groups.chars().map(|name| format!("corp:{name}")).collect(),
            ..Default::default()
        };
        Approval {
            state: ApprovalState::Pending.into(),
            approvals_required: needed,
            verdicts: vec![Default::default(); to_count(needed - missing)],
            display_hints: Some(hints),
            ..Default::default()
        }
    }

    #[test]
    fn sentences_name_the_missing_groups() {
        for (needed, missing, from_groups, groups, expected) in [
            (1, 1, 0, "", ""),
            (2, 1, 0, "", "1 of 2 approvals."),
            (1, 1, 1, "a", "Waiting for someone in a."),
            (2, 2, 2, "ab", "0 of 2 approvals. Waiting for someone in a and someone in b."),
            (2, 1, 1, "ab", "1 of 2 approvals. Waiting for someone in a or b."),
            (
                3,
                2,
                2,
                "abc",
                "1 of 3 approvals. Waiting for 2 more people, the next from a, b or c.",
            ),
            (3, 3, 3, "aab", "0 of 3 approvals. Waiting for 2 people in a and someone in b."),
            (3, 2, 2, "aab", "1 of 3 approvals. Waiting for 2 more people, the next from a or b."),
            (
                4,
                3,
                2,
                "aab",
                "1 of 4 approvals. Waiting for 3 people, including 2 from required groups, the \
                 next from a or b.",
            ),
            (3, 3, 1, "a", "0 of 3 approvals. Waiting for 3 people, including someone in a."),
            // A reload has completed the quorum, so one approver has to approve again.
            (2, 0, 0, "", "1 of 2 approvals."),
        ] {
            assert_eq!(sentences(&pending(needed, missing, from_groups, groups), quoted), expected);
        }
    }

    #[test]
    fn places_are_listed_only_if_they_are_certain() {
        for (approval, expected_badge, places) in [
            (pending(1, 1, 0, ""), "", &[][..]),
            (
                pending(3, 2, 2, "ab"),
                "1 of 3 approvals · needs a, b",
                &["someone in a", "someone in b"],
            ),
            (
                pending(3, 3, 2, "aa"),
                "0 of 3 approvals · needs a",
                &["someone in a", "someone else in a", "any approver"],
            ),
            (
                pending(2, 1, 1, "ab"),
                "1 of 2 approvals · needs a or b",
                &["Waiting for someone in a or b."],
            ),
            (pending(2, 0, 0, ""), "1 of 2 approvals", &[]),
        ] {
            assert_eq!(badge(&approval, quoted), expected_badge);
            assert_eq!(open_places(&approval, quoted), places);
        }
    }

    #[test]
    fn request_that_cannot_be_approved_waits_for_nobody() {
        let mut approval = pending(2, 1, 1, "a");
        assert_eq!(clauses(&approval), "1 of 2 approvals, waiting for someone in a");
        approval.display_hints.get_or_insert_default().set_policy_change(PolicyChange::Stricter);
        assert_eq!(clauses(&approval), "");
    }

    #[test]
    fn progress_of_a_pending_request_is_never_complete() {
        for (state, verdicts, approvals_required, expected) in [
            (ApprovalState::Pending, 0, 2, ""),
            (ApprovalState::Pending, 1, 2, "1 of 2 approvals"),
            (ApprovalState::Pending, 2, 2, "1 of 2 approvals"),
            (ApprovalState::Pending, 1, 1, ""),
            (ApprovalState::Expired, 1, 2, ""),
        ] {
            let state = state.into();
            let verdicts = vec![Default::default(); verdicts];
            let approval = Approval { state, verdicts, approvals_required, ..Default::default() };
            assert_eq!(progress(&approval), expected);
        }
    }

    #[test]
    fn progress_counts_people_and_not_verdicts() {
        for (missing_approvers, expected) in
            [(1, "2 of 3 approvals"), (2, "1 of 3 approvals"), (3, "")]
        {
            let hints = DisplayHints { missing_approvers, ..Default::default() };
            let approval = Approval {
                state: ApprovalState::Pending.into(),
                verdicts: vec![Default::default(); 2],
                approvals_required: 3,
                display_hints: Some(hints),
                ..Default::default()
            };
            assert_eq!(progress(&approval), expected);
        }
    }
}

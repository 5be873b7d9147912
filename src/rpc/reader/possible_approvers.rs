//! Who can approve a pending request, as far as the reader may know.

use std::collections::HashSet;

use approval_api::{
    names::Principal,
    proto::{self, PossibleApprovers},
};
use approval_core::approval::{Approval, State, people::Actor};
use approval_display::notices::is_blocked;

use super::{LISTED_PATH_LEVELS, Reader};

/// The maximum number of entries in a sentence, including "5 others".
const MAX_ENTRIES: usize = 8;

impl Reader<'_> {
    /// Sets `reader_view.possible_approvers` in an approval's [summary](Self::summary), which has
    /// them only if the caller may list the approval. Call this for a person who has signed in to
    /// read their own request, but never for a caller of the API.
    pub fn add_possible_approvers(&self, summary: &mut proto::Approval, approval: &Approval) {
        let is_waiting = approval.state() == State::Pending && !approval.has_expired(self.now);
        if is_waiting && !is_blocked(summary) {
            summary.reader_view.get_or_insert_default().possible_approvers =
                self.possible_approvers(approval);
        }
    }

    /// An agent that knew the approvers' names could press them for an approval.
    pub(super) fn add_approvers_if_listable(
        &self,
        summary: &mut proto::Approval,
        approval: &Approval,
    ) {
        if self.may_list(approval) {
            self.add_possible_approvers(summary, approval);
        }
    }

    fn possible_approvers(&self, approval: &Approval) -> Option<PossibleApprovers> {
        let missing = approval.missing(&self.people_for(approval));
        if missing.people == missing.of_groups {
            return None;
        }

        let policy = self.caller.policy();
        let own = self.caller.actor();
        let (mut principals, groups) = policy.remaining_approvers(approval, self.path(approval));
        principals.retain(|one| !policy.people().are_same_person(&Actor::without_alias(one), &own));
        let (slack_users, principals): (Vec<_>, Vec<_>) =
            principals.into_iter().partition(|one| policy.people().is_slack_user(one));
        let slack_users = slack_users
            .into_iter()
            .filter_map(|user| Some(policy.people().entry_of(user)?.name.as_str().to_owned()))
            .filter(|name| !principals.iter().any(|one| one.subject() == name.as_str()))
            .collect();
        // A group from placeholders consists of ids, and can reveal a hidden ancestor.
        let (from_placeholders, groups): (Vec<_>, Vec<_>) =
            groups.iter().partition(|group| policy.is_placeholder_group(group));

        let mut approvers = PossibleApprovers {
            principals: with_distinct_subjects(principals),
            groups: with_distinct_subjects(groups),
            slack_users,
            ..PossibleApprovers::default()
        };
        if !from_placeholders.is_empty() {
            approvers.workspaces = self.workspace_and_parent(approval);
        }
        if approvers == PossibleApprovers::default() { None } else { Some(abridged(approvers)) }
    }

    /// The display names, or else the ids, of an approval's workspace and its parent, as far as the
    /// caller may list them. Everybody who sees the approval knows its workspace's id.
    fn workspace_and_parent(&self, approval: &Approval) -> Vec<String> {
        if !self.may_list(approval) {
            return vec![approval.request.operation.workspace_id.to_string()];
        }
        let ids = self.visible_path(approval).iter().take(LISTED_PATH_LEVELS);
        ids.map(|id| self.name_or_id(id).to_owned()).collect()
    }
}

/// People read only the subject, so `corp:bob` and `passkeys:bob` would look like a repetition.
fn with_distinct_subjects<'a>(names: impl IntoIterator<Item = &'a Principal>) -> Vec<String> {
    let mut seen = HashSet::new();
    names.into_iter().filter(|name| seen.insert(name.subject())).map(ToString::to_string).collect()
}

fn abridged(mut approvers: PossibleApprovers) -> PossibleApprovers {
    let PossibleApprovers { principals, slack_users, groups, workspaces, omitted_count } =
        &mut approvers;
    let entries =
        principals.len() + slack_users.len() + groups.len() + usize::from(!workspaces.is_empty());
    if entries > MAX_ENTRIES {
        let kept = MAX_ENTRIES - 1;
        principals.truncate(kept);
        slack_users.truncate(kept - principals.len());
        groups.truncate(kept - principals.len() - slack_users.len());
        workspaces.clear();
        *omitted_count = (entries - kept).try_into().unwrap_or(i32::MAX);
    }
    approvers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_list_counts_the_entries_that_it_omits() {
        for ([principals, groups, workspaces], expected) in [
            ([4, 3, 2], ([4, 3, 2], 0)),
            ([4, 4, 2], ([4, 3, 0], 2)),
            ([100, 1, 0], ([7, 0, 0], 94)),
        ] {
            let names = |count| vec![String::new(); count];
            let short = abridged(PossibleApprovers {
                principals: names(principals),
                groups: names(groups),
                workspaces: names(workspaces),
                ..PossibleApprovers::default()
            });

            let lengths = [short.principals.len(), short.groups.len(), short.workspaces.len()];
            assert_eq!((lengths, short.omitted_count), expected);
        }
    }
}

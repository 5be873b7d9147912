//! Who is notified of a request, when each person has their own topic.

use approval_api::names::{OnBehalfOf, WorkspaceId};
use approval_core::approval::{Event, deadlines::is_reminder};
use approval_policy::Policy;

/// The person behind a topic.
#[derive(Debug)]
pub(super) struct Recipient {
    pub(super) person: OnBehalfOf,
}

impl Recipient {
    /// Whether the person is notified of an event. `path` is the request's workspace and its
    /// ancestors. Others are spared only while somebody in `team` can decide it alone.
    pub(super) fn gets(
        &self,
        event: &Event,
        path: &[WorkspaceId],
        team: &[OnBehalfOf],
        policy: &Policy,
    ) -> bool {
        // A new request goes to its workspace's parent at once, which says nothing about its owner.
        if is_reminder(event) {
            return true;
        }
        // An agent can name anybody as its owner, but its token confines it to its person's
        // workspace. It must not be able to ask a colleague without that person noticing.
        if path.iter().any(|workspace| workspace.as_str() == self.person.as_str()) {
            return true;
        }
        let Some(owner) = policy.self_approver(&event.approval, path) else { return true };
        let is_owner = |person: &OnBehalfOf| policy.people().is_name_of(person, &owner);
        is_owner(&self.person) || !team.iter().any(is_owner)
    }
}

//! Who is notified of a request, when each person has their own topic.

use approval_api::names::{OnBehalfOf, WorkspaceId};
use approval_core::approval::{Event, Request, deadlines::is_reminder, people::Actor};
use approval_policy::Policy;

/// The person behind a topic.
#[derive(Debug)]
pub(super) struct Recipient {
    pub(super) person: OnBehalfOf,
}

impl Recipient {
    /// Whether the person is notified of an event. `path` is the request's workspace and its
    /// ancestors. An approver is spared only while the request's owner is in `team`, and can decide
    /// it alone.
    pub(super) fn gets(
        &self,
        event: &Event,
        path: &[WorkspaceId],
        team: &[OnBehalfOf],
        policy: &Policy,
    ) -> bool {
        // An agent can name anybody as its owner, but its token confines it to its person's
        // workspace. It must not be able to ask a colleague without that person noticing.
        if path.iter().any(|workspace| workspace.as_str() == self.person.as_str()) {
            return true;
        }
        if self.is_uninvolved(&event.approval.request, path, policy) {
            return false;
        }
        // A new request goes to its workspace's parent at once, which says nothing about its owner.
        if is_reminder(event) {
            return true;
        }
        let Some(owner) = policy.self_approver(&event.approval, path) else { return true };
        let people = policy.people();
        people.is_name_of(&self.person, &owner)
            || !team.iter().any(|person| people.is_name_of(person, &owner))
    }

    /// Whether the policy shows that the person neither owns the request nor can decide it. In
    /// doubt they are notified, because otherwise a request could wait unnoticed.
    fn is_uninvolved(&self, request: &Request, path: &[WorkspaceId], policy: &Policy) -> bool {
        let people = policy.people();
        let listed = people.listed.iter().flat_map(|person| &person.principals);
        let own_logins: Vec<Actor> = policy
            .named_roles()
            .into_keys()
            .chain(listed)
            .map(Actor::without_alias)
            .filter(|actor| people.is_name_of(&self.person, actor))
            .collect();

        let (approvers, groups) =
            policy.approvers(&request.namespace, &request.operation.action, path);
        // The policy does not know who is in a group.
        if own_logins.is_empty() || !groups.is_empty() {
            return false;
        }

        let owner = request.operation.on_behalf_of.as_ref();
        !own_logins.iter().any(|login| {
            owner.is_some_and(|owner| people.mentions(owner, login))
                || approvers
                    .iter()
                    .any(|approver| people.are_same_person(login, &Actor::without_alias(approver)))
        })
    }
}

#[cfg(test)]
mod tests {
    use approval_core::approval::{Approval, EventKind};
    use jiff::SignedDuration;

    use super::*;

    /// Bob approves only in `web`. Carol approves in `hr`, with an opaque principal.
    const POLICY: &str = "
        bindings = [
          { role = 'approver', principals = ['passkeys:bob'], workspaces = ['web'], actions = ['*'] },
          { role = 'approver', principals = ['corp:00u1'], workspaces = ['hr'], actions = ['*'] },
          { role = 'approver', groups = ['corp:sales'], workspaces = ['sales'], actions = ['*'] },
        ]
        people = [{ name = 'carol', principals = ['corp:00u1'] }]\n";

    #[test]
    fn person_is_spared_only_if_the_policy_shows_that_they_are_uninvolved() {
        let policy = approval_policy::file::parse(POLICY).unwrap();

        for (person, ancestor, owner, is_notified) in [
            ("bob", "hr", "sam", false),
            ("carol", "web", "sam", false),
            ("bob", "web", "sam", true),
            ("carol", "hr", "sam", true),
            ("unknown", "hr", "sam", true),
            ("bob", "sales", "sam", true),
            ("bob", "hr", "bob", true),
            ("bob", "bob", "sam", true),
        ] {
            let recipient = Recipient { person: OnBehalfOf::parse(person).unwrap() };
            let path = ["w1", ancestor].map(|id| WorkspaceId::parse(id).unwrap());
            let approval = Approval::example().with_request(|request| {
                request.operation.on_behalf_of = OnBehalfOf::parse(owner).ok();
                request.escalate_after = [SignedDuration::from_mins(30)].into();
            });

            let later = approval.request.create_time + SignedDuration::from_hours(1);
            let requested = Event {
                kind: EventKind::Requested,
                workspace_id: path[0].clone(),
                time: approval.request.create_time,
                approval,
                actor: None,
                actor_alias: None,
                note: None,
                passkeys: Vec::new(),
            };
            let reminder = Event { kind: EventKind::Escalated, time: later, ..requested.clone() };

            assert!(is_reminder(&reminder));
            for event in [requested, reminder] {
                let gets = recipient.gets(&event, &path, &[], &policy);
                assert_eq!(gets, is_notified, "{person} in {ancestor}, for {owner}");
            }
        }
    }
}

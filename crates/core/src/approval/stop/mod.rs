//! Stops: while one is active, nothing in its scope is allowed.

use approval_api::names::{Namespace, OnBehalfOf, Principal, Text, WorkspaceId};
use jiff::Timestamp;
use uuid::Uuid;

use self::target::{Target, significant_name};
use super::{
    Approval,
    people::{Actor, People},
};

pub mod target;

/// The wildcard for all workspaces of a namespace.
pub(crate) const EVERYWHERE: &str = "*";

/// The authenticator in the principal of the schema's owner, as in `database:approvals_owner`. No
/// issuer may have this name.
pub const OWNER_AUTHENTICATOR: &str = "database";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Stop {
    pub id: Uuid,
    pub namespace: Namespace,
    /// The workspace and its descendants, or `*`.
    pub workspace_id: WorkspaceId,
    /// A principal, or a name in `on_behalf_of`. `None`: everybody.
    pub requester: Option<OnBehalfOf>,
    /// The principals that have used this name as an alias. Their tokens may omit it.
    pub users: Vec<Principal>,
    pub reason: Text,
    pub stopped_by: Principal,
    pub stop_time: Timestamp,
    /// Whether it was resumed. Approvals that predate it are still cancelled.
    pub is_resumed: bool,
}

/// Somebody has stopped operations, or resumed them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StopEvent {
    pub stop_id: Uuid,
    /// As in [`Stop::workspace_id`].
    pub workspace_id: WorkspaceId,
    /// As in [`Stop::requester`].
    pub requester: Option<OnBehalfOf>,
    /// The [keys](Target::keys) of that name under the policy at that time, so that an audit can
    /// check the stop's row. Empty if the event resumes the stop.
    pub aliases: Vec<String>,
    /// The reason of this event.
    pub reason: Text,
    /// Whether the event resumes the stop.
    pub resumes: bool,
    /// The principal that did it.
    pub actor: Principal,
    pub time: Timestamp,
}

/// Why an open approval is cancelled.
#[derive(Clone, Debug)]
pub enum CancelCause {
    /// A stop, and the principal that issued it.
    Stop { id: Uuid, by: Principal },
    /// The database was restored from a backup.
    Restore,
}

/// Whether a workspace id is the wildcard.
pub fn is_everywhere(workspace: &WorkspaceId) -> bool {
    workspace.as_str() == EVERYWHERE
}

/// The wildcard id for all workspaces.
pub fn everywhere() -> Result<WorkspaceId, String> {
    WorkspaceId::parse(EVERYWHERE)
}

impl Stop {
    /// The event that records the stop.
    pub fn event(&self) -> StopEvent {
        StopEvent {
            stop_id: self.id,
            workspace_id: self.workspace_id.clone(),
            requester: self.requester.clone(),
            aliases: Vec::new(),
            reason: self.reason.clone(),
            resumes: false,
            actor: self.stopped_by.clone(),
            time: self.stop_time,
        }
    }

    /// The cause that the approvals it cancels record.
    pub fn cancel_cause(&self) -> CancelCause {
        CancelCause::Stop { id: self.id, by: self.stopped_by.clone() }
    }

    /// Whether it applies to all workspaces.
    pub fn is_everywhere(&self) -> bool {
        is_everywhere(&self.workspace_id)
    }

    /// Whether it names a workspace on a `path`: a workspace, followed by its ancestors. With
    /// `ignores_case`, the first may differ in the case of ASCII letters.
    pub fn is_on_path(&self, path: &[WorkspaceId], ignores_case: bool) -> bool {
        let is_alike =
            |own: &WorkspaceId| own.as_str().eq_ignore_ascii_case(self.workspace_id.as_str());
        path.contains(&self.workspace_id) || (ignores_case && path.first().is_some_and(is_alike))
    }

    /// Whether it applies to one requester in all workspaces.
    pub fn targets_requester_everywhere(&self) -> bool {
        self.is_everywhere() && self.requester.is_some()
    }

    /// Whether it applies to a requester: the calling principal, or the person in `on_behalf_of`.
    pub fn applies_to(
        &self,
        requester: &Actor,
        on_behalf_of: Option<&OnBehalfOf>,
        people: &People,
    ) -> bool {
        self.requester.as_ref().is_none_or(|name| {
            self.users.contains(&requester.principal)
                || Target::new(name, people).reaches(requester, on_behalf_of)
        })
    }

    /// Whether it applies to the requester of an approval.
    pub fn applies_to_request(&self, approval: &Approval, people: &People) -> bool {
        let request = &approval.request;
        let principal = request.operation.requested_by.clone();
        let requester = Actor { principal, alias: request.requester_alias.clone() };
        self.applies_to(&requester, request.operation.on_behalf_of.as_ref(), people)
    }

    /// Whether it may name an actor. False positives are possible.
    pub fn may_name(&self, actor: &Actor, people: &People) -> bool {
        self.requester.as_ref().is_some_and(|name| {
            people.may_mean(&significant_name(name), actor) || self.applies_to(actor, None, people)
        })
    }

    /// Whether it cancels an approval in its scope, which it does if the approval is open and
    /// older.
    pub fn ends(&self, approval: &Approval) -> bool {
        approval.state().is_open() && self.is_newer_than(approval)
    }

    /// Whether it began after the request. Any approval consumed since then is newer, because the
    /// stop has cancelled all older ones.
    pub fn is_newer_than(&self, approval: &Approval) -> bool {
        approval.request.create_time <= self.stop_time
    }
}

impl StopEvent {
    const STOPPED: &str = "STOPPED";
    const RESUMED: &str = "RESUMED";

    /// The event for a reader who sees only some workspaces. The reason for stopping one requester
    /// everywhere can be about other workspaces, so it is removed.
    #[must_use]
    pub fn redacted(&self) -> Self {
        match is_everywhere(&self.workspace_id) && self.requester.is_some() {
            true => Self { reason: Text::empty(), ..self.clone() },
            false => self.clone(),
        }
    }

    /// The name of its type in the database and in its leaf.
    pub fn type_name(&self) -> &'static str {
        if self.resumes { Self::RESUMED } else { Self::STOPPED }
    }

    /// Whether an event type resumes a stop. `None` if it is not a stop event.
    pub fn resumes(type_name: &str) -> Option<bool> {
        match type_name {
            Self::STOPPED => Some(false),
            Self::RESUMED => Some(true),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use approval_api::names::Alias;

    use super::*;
    use crate::approval::people::Person;

    /// `corp:7 sam@corp.example` is a principal and the value of its `alias_claim`.
    fn bars(people: &People, stopped: &str, actor: &str) -> bool {
        let (principal, alias) = actor.split_once(' ').unwrap_or((actor, ""));
        let principal = Principal::parse(principal).unwrap();
        let stop = Stop {
            id: Uuid::nil(),
            namespace: Namespace::default_namespace(),
            workspace_id: everywhere().unwrap(),
            requester: Some(OnBehalfOf::parse(stopped).unwrap()),
            users: Vec::new(),
            reason: Text::empty(),
            stopped_by: principal.clone(),
            stop_time: Timestamp::UNIX_EPOCH,
            is_resumed: false,
        };
        stop.may_name(&Actor { principal, alias: Alias::parse(alias).ok() }, people)
    }

    const ALICE: [&str; 8] = [
        "tokens:alice",
        "corp:alice@acme.example",
        "corp:7 alice+acme@acme.example",
        "corp:7 Alice Smith",
        "corp:ACME\\alice",
        "mtls:alice.acme.example",
        "mtls:spiffe://acme.example/people/alice",
        "matrix:@alice:acme.example",
    ];

    #[test]
    fn shared_domains_and_ignored_text_bar_nobody() {
        for stopped in [
            "tokens:acme",
            "acme",
            "example",
            "people",
            "bot@acme.example",
            "bot@alice.example",
            "bot+alice@acme.example",
            "matrix:@bot:acme.example",
            "backend (alice bob)",
            "tokens:backend (alice bob)",
            "Alice Bob <bot@acme.example>",
            "Alice Bob (ci) <bot@acme.example>",
        ] {
            for actor in ALICE {
                assert!(!bars(&People::default(), stopped, actor), "{stopped}: {actor}");
            }
        }
    }

    #[test]
    fn a_stop_bars_everybody_who_could_be_its_target() {
        for stopped in [
            "alice",
            "tokens:alice",
            "ALICE@acme.example",
            "alice+ci@other.example",
            "alice (via chat)",
            "Somebody <alice@acme.example>",
            "agent 7 of Alice",
            "matrix:@alice:acme.example",
        ] {
            // A first name within a longer string does not mention "Alice Smith".
            let is_partial = stopped.starts_with("agent") || stopped.starts_with("matrix");
            for actor in ALICE.iter().filter(|actor| !(is_partial && actor.ends_with("Smith"))) {
                assert!(bars(&People::default(), stopped, actor), "{stopped}: {actor}");
            }
        }
    }

    #[test]
    fn a_stop_bars_a_listed_person_by_each_name() {
        let person = |name: &str, principal: &str| Person {
            name: Alias::parse(name).unwrap(),
            principals: vec![Principal::parse(principal).unwrap()],
            aliases: Vec::new(),
        };
        let listed = vec![person("Sam Jones", "corp:00u1"), person("kim", "k8s:system:sa:x")];
        let people = People::new(listed, Vec::new());
        // `sam` matches requests on behalf of "Sam Jones".
        for stopped in ["corp:00u1", "sam jones", "sam"] {
            assert!(bars(&people, stopped, "corp:00u1"), "{stopped}");
            assert!(!bars(&people, stopped, "k8s:system:sa:x"), "{stopped}");
        }
        assert!(bars(&people, "system:sa:x", "corp:8 kim"));
    }
}

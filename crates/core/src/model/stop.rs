//! Stops and their events.

use approval_api::names::{Alias, Namespace, OnBehalfOf, Principal, Text, WorkspaceId};
use jiff::Timestamp;
use uuid::Uuid;

use super::actor::Person;

/// The wildcard for all workspaces of a namespace.
pub const EVERYWHERE: &str = "*";

/// Replaces the creator and the requester of an erased stop.
pub const ERASED_PRINCIPAL: &str = "erased:erased";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Stop {
    pub id: Uuid,
    pub namespace: Namespace,
    /// The workspace and its descendants, or `*`.
    pub workspace_id: WorkspaceId,
    /// A principal, or a name in `on_behalf_of`. `None`: everybody.
    pub requester: Option<OnBehalfOf>,
    /// The lookup keys of that name, under the policy at the time of the stop.
    pub aliases: Vec<String>,
    /// The entries of `[[people]]` that the name selected at the time of the stop. They stay
    /// stopped if the policy drops them. Empty for a stop of version 0.2.0 or older.
    pub people: Vec<Person>,
    /// The principals that have used this name as an alias. Their tokens may omit it.
    pub users: Vec<Principal>,
    pub reason: Text,
    pub stopped_by: Principal,
    /// The name that the issuer of `stopped_by` vouches for. Requesters must not see it.
    pub stopped_by_alias: Option<Alias>,
    pub stop_time: Timestamp,
    /// Whether it was resumed. Approvals that predate it are still cancelled.
    pub is_resumed: bool,
    /// Whether a move has created it for everybody, in place of stops of single requesters.
    pub is_merged: bool,
}

/// Somebody has stopped operations, or resumed them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StopEvent {
    pub stop_id: Uuid,
    /// As in [`Stop::workspace_id`].
    pub workspace_id: WorkspaceId,
    /// As in [`Stop::requester`].
    pub requester: Option<OnBehalfOf>,
    /// As in [`Stop::aliases`], so that an audit can check the stop's row. Empty if the event
    /// resumes the stop.
    pub aliases: Vec<String>,
    /// As in [`Stop::is_merged`], for the same purpose. False if the event resumes the stop.
    pub is_merged: bool,
    /// The reason of this event.
    pub reason: Text,
    /// Whether the event resumes the stop.
    pub resumes: bool,
    /// The principal that did it.
    pub actor: Principal,
    /// The name that the actor's issuer vouches for.
    pub actor_alias: Option<Alias>,
    /// The passkeys with which the actor resumed it.
    pub passkeys: Vec<Uuid>,
    pub time: Timestamp,
}

/// Whether a workspace id is the wildcard.
pub fn is_everywhere(workspace: &WorkspaceId) -> bool {
    workspace.as_str() == EVERYWHERE
}

impl Stop {
    /// The id of the stop of an erased namespace. The schema lets only its owner create this stop,
    /// and nobody resume it.
    pub const PERMANENT_ID: Uuid = Uuid::max();

    pub fn is_permanent(&self) -> bool {
        self.id == Self::PERMANENT_ID
    }

    /// Whether an erasure or retention has removed its names and its reason.
    pub fn is_erased(&self) -> bool {
        self.stopped_by.as_str() == ERASED_PRINCIPAL
    }

    /// The event that records the stop.
    pub fn event(&self) -> StopEvent {
        StopEvent {
            stop_id: self.id,
            workspace_id: self.workspace_id.clone(),
            requester: self.requester.clone(),
            aliases: self.aliases.clone(),
            is_merged: self.is_merged,
            reason: self.reason.clone(),
            resumes: false,
            actor: self.stopped_by.clone(),
            actor_alias: self.stopped_by_alias.clone(),
            passkeys: Vec::new(),
            time: self.stop_time,
        }
    }

    /// The event that records its end, without an alias or passkeys.
    pub fn resume_event(&self, actor: Principal, reason: Text, time: Timestamp) -> StopEvent {
        StopEvent {
            resumes: true,
            aliases: Vec::new(),
            is_merged: false,
            actor,
            actor_alias: None,
            reason,
            time,
            ..self.event()
        }
    }

    /// Whether it applies to all workspaces.
    pub fn is_everywhere(&self) -> bool {
        is_everywhere(&self.workspace_id)
    }
}

impl StopEvent {
    const STOPPED: &str = "STOPPED";
    const RESUMED: &str = "RESUMED";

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

//! Events: the entries of a log.

use approval_api::names::{Alias, Principal, Text, WorkspaceId};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantArray};
use uuid::Uuid;

use super::{
    approval::{Approval, Verdict},
    budget::BudgetUseEvent,
    state::State,
    stop::StopEvent,
    workspace::{MovePaths, WorkspaceEvent, WorkspaceEventKind},
};
use crate::model::{UnknownName, unknown_name};

macro_rules! event_kinds {
    ($($kind:ident: [$($from:ident)|*] -> $to:ident, $heading:literal, $description:literal;)+) => {
        /// The kinds of events about an approval.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[derive(EnumString, IntoStaticStr, VariantArray)]
        #[serde(rename_all = "SCREAMING_SNAKE_CASE")]
        #[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
        #[strum(parse_err_ty = UnknownName, parse_err_fn = unknown_name)]
        pub enum EventKind {
            $(#[doc = concat!("Somebody ", $description, ".")] $kind),+
        }

        impl EventKind {
            /// Whether this event can cause the transition. `before` is `None` for a new approval.
            pub fn allows_transition(self, before: Option<State>, after: State) -> bool {
                let (from, to): (&[State], State) = match self {
                    $(Self::$kind => (&[$(State::$from),*], State::$to)),+
                };
                after == to && before.map_or(from.is_empty(), |before| from.contains(&before))
            }

            /// The heading of a notification about it. It says what happened, so it stays true.
            pub fn heading(self) -> &'static str {
                match self {
                    $(Self::$kind => $heading),+
                }
            }

            /// The phrase that follows the actor's name.
            pub fn description(self) -> &'static str {
                match self {
                    $(Self::$kind => $description),+
                }
            }
        }
    };
}

event_kinds! {
    Requested: [] -> Pending,
        "Approval requested", "requested an approval";
    Escalated: [Pending] -> Pending,
        "Approval requested", "asked the approvers";
    Reviewed: [Pending] -> Pending,
        "Partly approved", "approved; more approvers were needed";
    Approved: [Pending] -> Approved,
        "Approved", "approved; the quorum was reached";
    Denied: [Pending] -> Denied,
        "Denied", "denied it";
    Consumed: [Approved] -> Consumed,
        "Used", "consumed the approval, to execute the operation once";
    Expired: [Pending | Approved] -> Expired,
        "Expired", "let the approval expire";
    Withdrawn: [Pending | Approved] -> Withdrawn,
        "Withdrawn", "withdrew the request";
    Revoked: [Pending | Approved] -> Revoked,
        "Revoked", "revoked the request";
    Cancelled: [Pending | Approved] -> Cancelled,
        "Cancelled", "cancelled the request";
    ResultReported: [Consumed] -> Consumed,
        "Result reported", "reported the operation's result";
    ReasonAdded: [Pending] -> Pending,
        "Reason added", "added a reason";
    DenialLifted: [Denied] -> Denied,
        "Denial lifted", "lifted the denial";
    MarkedStale: [Pending] -> Pending,
        "Now stale", "marked it as stale and voided its verdicts, because another operation ran";
    VerdictVoided: [Pending] -> Pending,
        "Verdict voided", "voided a verdict";
}

impl EventKind {
    /// Every value, in the order of the API.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The name in the API and in the database.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether people can be notified of it. Machine consumers receive every event.
    pub fn is_notifiable(self) -> bool {
        match self {
            Self::ReasonAdded => false,
            Self::Requested
            | Self::Escalated
            | Self::Reviewed
            | Self::Approved
            | Self::Denied
            | Self::Consumed
            | Self::Expired
            | Self::Withdrawn
            | Self::Revoked
            | Self::Cancelled
            | Self::ResultReported
            | Self::DenialLifted
            | Self::MarkedStale
            | Self::VerdictVoided => true,
        }
    }
}

/// An event of an approval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event<A = Approval> {
    pub kind: EventKind,
    /// The workspace it is addressed to: the approval's own, or the ancestor it was escalated to.
    pub workspace_id: WorkspaceId,
    /// The approval after the event.
    pub approval: A,
    /// The principal that caused it, or `None` for the authority itself.
    pub actor: Option<Principal>,
    /// The name that the actor's issuer vouched for, unless a verdict or the request holds it.
    pub actor_alias: Option<Alias>,
    /// The actor's reason, if no verdict holds it.
    pub note: Option<Text>,
    /// The passkeys with which a denial was lifted, or whose removal caused the event.
    pub passkeys: Vec<Uuid>,
    pub time: Timestamp,
}

impl<A> Event<A> {
    /// Whether it created a request.
    pub fn is_request(&self) -> bool {
        self.kind == EventKind::Requested
    }

    pub(crate) fn map_approval<B>(self, convert: impl FnOnce(A) -> B) -> Event<B> {
        let Self { kind, workspace_id, approval, actor, actor_alias, note, passkeys, time } = self;
        Event {
            kind,
            workspace_id,
            approval: convert(approval),
            actor,
            actor_alias,
            note,
            passkeys,
            time,
        }
    }
}

impl Event {
    /// The verdict that the event recorded.
    pub fn verdict(&self) -> Option<&Verdict> {
        match self.kind {
            EventKind::Reviewed | EventKind::Approved | EventKind::Denied => {
                self.approval.status.verdicts.last()
            }
            EventKind::Requested
            | EventKind::Escalated
            | EventKind::Consumed
            | EventKind::Expired
            | EventKind::Withdrawn
            | EventKind::Revoked
            | EventKind::Cancelled
            | EventKind::ResultReported
            | EventKind::ReasonAdded
            | EventKind::DenialLifted
            | EventKind::MarkedStale
            | EventKind::VerdictVoided => None,
        }
    }

    /// The actor's alias. The requester's is in the request instead.
    pub fn alias(&self) -> Option<&Alias> {
        self.actor_alias.as_ref().or_else(|| self.verdict()?.alias.as_ref())
    }

    /// The actor's reason.
    pub fn reason(&self) -> Option<&Text> {
        self.note.as_ref().or(self.verdict().map(|verdict| &verdict.reason))
    }
}

/// An event of any kind.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant)] // Nearly all are the large one.
pub enum Entry<A = Approval> {
    /// About an approval.
    Approval(Event<A>),
    /// About the tree of workspaces.
    Workspace(WorkspaceEvent),
    /// Somebody has stopped operations, or resumed them.
    Stop(StopEvent),
    /// An operation has used a budget.
    BudgetUsed(BudgetUseEvent),
}

/// The type of an [`Entry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    Approval(EventKind),
    BudgetUsed,
    Stopped,
    Resumed,
    Workspace(WorkspaceEventKind),
}

impl TryFrom<String> for EntryKind {
    type Error = UnknownName;

    /// Parses the name that the type has in the database.
    fn try_from(name: String) -> Result<Self, UnknownName> {
        match (StopEvent::resumes(&name), name.parse::<WorkspaceEventKind>().ok()) {
            (Some(false), _) => Ok(Self::Stopped),
            (Some(true), _) => Ok(Self::Resumed),
            (None, Some(kind)) => Ok(Self::Workspace(kind)),
            (None, None) if name == BudgetUseEvent::TYPE_NAME => Ok(Self::BudgetUsed),
            (None, None) => name.parse::<EventKind>().map(Self::Approval),
        }
    }
}

impl<A> Entry<A> {
    /// Set for every event about a workspace, except its deletion.
    pub fn move_paths(&self) -> Option<&MovePaths> {
        if let Self::Workspace(event) = self { event.paths.as_ref() } else { None }
    }

    /// The event, if it is a move of a workspace.
    pub fn as_move(&self) -> Option<&WorkspaceEvent> {
        match self {
            Self::Workspace(event) if event.kind == WorkspaceEventKind::Moved => Some(event),
            Self::Workspace(_) | Self::Approval(_) | Self::Stop(_) | Self::BudgetUsed(_) => None,
        }
    }

    pub fn kind(&self) -> EntryKind {
        match self {
            Self::Approval(event) => EntryKind::Approval(event.kind),
            Self::BudgetUsed(_) => EntryKind::BudgetUsed,
            Self::Stop(event) if event.resumes => EntryKind::Resumed,
            Self::Stop(_) => EntryKind::Stopped,
            Self::Workspace(event) => EntryKind::Workspace(event.kind),
        }
    }

    pub fn time(&self) -> Timestamp {
        match self {
            Self::Approval(event) => event.time,
            Self::BudgetUsed(event) => event.time,
            Self::Stop(event) => event.time,
            Self::Workspace(event) => event.time,
        }
    }

    /// The event, if it is about an approval.
    pub fn of_approval(&self) -> Option<&Event<A>> {
        if let Self::Approval(event) = self { Some(event) } else { None }
    }

    /// The workspace that it is addressed to.
    pub fn workspace_id(&self) -> &WorkspaceId {
        match self {
            Self::Approval(event) => &event.workspace_id,
            Self::Workspace(event) => &event.workspace_id,
            Self::Stop(event) => &event.workspace_id,
            Self::BudgetUsed(event) => &event.workspace_id,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_schema_knows_each_kind() {
        let schema = include_str!("../../../../migrations/V14__guards.sql");
        let known =
            schema.split("CREATE FUNCTION ").find(|code| code.starts_with("check_events()"));
        for kind in EventKind::ALL {
            assert!(known.unwrap().contains(&format!("'{}'", kind.as_str())), "{kind:?}");
            assert_eq!(serde_json::json!(kind), kind.as_str());
        }
    }
}

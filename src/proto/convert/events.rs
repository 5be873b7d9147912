//! Converts the entries of a log to events.

use approval_api::{
    names::Namespace,
    proto::{self, event::Subject},
};
use approval_core::{
    approval::{
        Annotations, Entry, EntryKind, EventKind,
        stop::{StopEvent, is_everywhere},
        stop_visibility::AncestorMove,
        workspace::{WorkspaceEvent, WorkspaceEventKind},
    },
    error::Error,
};
use approval_policy::Policy;

use super::{approval, budget_use, name, tags, timestamp};

/// Converts an entry of a log.
///
/// # Errors
///
/// Fails if its stored context is not JSON, which would be a bug.
pub fn event(
    namespace: &Namespace,
    revision: i64,
    entry: &Entry,
    annotations: &Annotations,
    policy: &Policy,
) -> Result<proto::Event, Error> {
    let mut workspace_id = entry.workspace_id().to_string();
    let mut actor_alias = String::new();
    let (actor, note, subject) = match entry {
        Entry::Approval(event) => {
            let subject = Subject::Approval(approval(&event.approval, annotations, policy)?);
            actor_alias = name(event.alias());
            (name(event.actor.as_ref()), name(event.reason()), subject)
        }
        Entry::BudgetUsed(event) => {
            (event.actor.to_string(), String::new(), Subject::BudgetUse(budget_use(event, policy)?))
        }
        Entry::Stop(event) => {
            let stop = stop_of_event(namespace, event);
            workspace_id.clone_from(&stop.workspace_id);
            actor_alias = name(event.actor_alias.as_ref());
            (event.actor.to_string(), event.reason.to_string(), Subject::Stop(stop))
        }
        Entry::Workspace(event) => {
            let workspace = workspace_of_event(namespace, event);
            (event.actor.to_string(), String::new(), Subject::Workspace(workspace))
        }
    };

    Ok(proto::Event {
        revision,
        r#type: entry_type(entry.kind()).into(),
        actor,
        actor_alias,
        time: Some(timestamp(entry.time())),
        namespace: namespace.to_string(),
        workspace_id,
        note,
        subject: Some(subject),
    })
}

/// A move, as the subscribers of the workspace's descendants get it.
pub fn ancestor_move(namespace: &Namespace, revision: i64, moved: &AncestorMove) -> proto::Event {
    let ancestor = match &moved.details {
        Some(event) => workspace_of_event(namespace, event),
        None => proto::Workspace {
            namespace: namespace.to_string(),
            id: moved.workspace_id.to_string(),
            ..Default::default()
        },
    };
    proto::Event {
        revision,
        r#type: proto::EventType::WorkspaceMoved.into(),
        actor: name(moved.details.as_ref().map(|event| &event.actor)),
        time: Some(timestamp(moved.time)),
        namespace: namespace.to_string(),
        workspace_id: moved.workspace_id.to_string(),
        subject: Some(Subject::Ancestor(ancestor)),
        ..Default::default()
    }
}

fn workspace_of_event(namespace: &Namespace, event: &WorkspaceEvent) -> proto::Workspace {
    proto::Workspace {
        namespace: namespace.to_string(),
        id: event.workspace_id.to_string(),
        parent_id: name(event.parent_id.as_ref()),
        tags: Some(tags(&event.tags)),
        display_name: String::new(),
    }
}

/// The id and the target of the stop that an event is about.
pub fn stop_of_event(namespace: &Namespace, event: &StopEvent) -> proto::Stop {
    let workspace = (!is_everywhere(&event.workspace_id)).then_some(&event.workspace_id);
    proto::Stop {
        id: event.stop_id.to_string(),
        namespace: namespace.to_string(),
        workspace_id: name(workspace),
        requester: name(event.requester.as_ref()),
        ..Default::default()
    }
}

pub fn entry_type(kind: EntryKind) -> proto::EventType {
    match kind {
        EntryKind::Approval(kind) => event_type(kind),
        EntryKind::BudgetUsed => proto::EventType::BudgetUsed,
        EntryKind::Stopped => proto::EventType::Stopped,
        EntryKind::Resumed => proto::EventType::Resumed,
        EntryKind::Workspace(kind) => match kind {
            WorkspaceEventKind::Created => proto::EventType::WorkspaceCreated,
            WorkspaceEventKind::Moved => proto::EventType::WorkspaceMoved,
            WorkspaceEventKind::TagsChanged => proto::EventType::WorkspaceTagsChanged,
            WorkspaceEventKind::Deleted => proto::EventType::WorkspaceDeleted,
        },
    }
}

pub fn event_type(kind: EventKind) -> proto::EventType {
    match kind {
        EventKind::Requested => proto::EventType::Requested,
        EventKind::Escalated => proto::EventType::Escalated,
        EventKind::Reviewed => proto::EventType::Reviewed,
        EventKind::Approved => proto::EventType::Approved,
        EventKind::Denied => proto::EventType::Denied,
        EventKind::Consumed => proto::EventType::Consumed,
        EventKind::Expired => proto::EventType::Expired,
        EventKind::Withdrawn => proto::EventType::Withdrawn,
        EventKind::Revoked => proto::EventType::Revoked,
        EventKind::Cancelled => proto::EventType::Cancelled,
        EventKind::ResultReported => proto::EventType::ResultReported,
        EventKind::ReasonAdded => proto::EventType::ReasonAdded,
        EventKind::DenialLifted => proto::EventType::DenialLifted,
        EventKind::MarkedStale => proto::EventType::MarkedStale,
        EventKind::VerdictVoided => proto::EventType::VerdictVoided,
    }
}

//! Rules about moved and deleted workspaces. Events of one transaction have the same time.

use std::iter;

use approval_core::approval::EventKind;
use jiff::Timestamp;

use super::IndexedHistory;
use crate::history::record::{Event, History, TreeChange};

/// The last change of a workspace before some time.
fn last_change<'a>(
    history: &'a History,
    workspace: &str,
    before: Timestamp,
) -> Option<&'a TreeChange> {
    history
        .tree_changes
        .iter()
        .rfind(|change| change.workspace == workspace && change.time < before)
}

/// Whether a change moved or deleted a workspace, or one of its ancestors.
fn concerns(history: &History, change: &TreeChange, workspace: &str) -> bool {
    let mut path = iter::successors(Some(workspace), |id| {
        last_change(history, id, change.time)?.parent.as_deref()
    });
    path.any(|id| id == change.workspace)
}

pub(super) fn is_caused_by_change(indexed: &IndexedHistory, event: &Event) -> bool {
    let workspace = &indexed.row(event).operation.workspace;
    let mut changes = indexed.history.tree_changes.iter();
    event.kind == EventKind::Cancelled
        && changes
            .any(|change| change.time == event.time && concerns(indexed.history, change, workspace))
}

pub fn no_approval_outlives_a_change_of_its_path(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    for row in &indexed.history.rows {
        for change in &indexed.history.tree_changes {
            let last = indexed.events_of(row.id).iter().rfind(|event| event.time <= change.time);
            if last.is_some_and(|event| event.state.is_open())
                && concerns(indexed.history, change, &row.operation.workspace)
            {
                broken.push(format!("{} outlives {change:?}", row.id));
            }
        }
    }
    broken
}

pub fn nothing_starts_in_a_deleted_workspace(indexed: &IndexedHistory) -> Vec<String> {
    let history = indexed.history;
    let events = history
        .events
        .iter()
        .filter(|event| matches!(event.kind, EventKind::Requested | EventKind::Consumed));
    let events = events.map(|event| (&indexed.row(event).operation.workspace, event.time));
    let uses = history.uses.iter().map(|used| (&used.request[0], used.time));
    events
        .chain(uses)
        .filter(|(workspace, time)| {
            last_change(history, workspace, *time).is_some_and(|change| change.is_deletion)
        })
        .map(|(workspace, time)| format!("{workspace} was deleted before {time}"))
        .collect()
}

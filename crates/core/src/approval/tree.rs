//! The rules for changing the tree of workspaces.
//!
//! A workspace's place decides who approves its requests, on which terms, and who reads its
//! history. So a move cancels the open approvals below it, and a deleted workspace stays in its
//! place as a tombstone.

use std::{collections::BTreeMap, iter};

use approval_api::names::{Principal, WorkspaceId};
use jiff::Timestamp;

use super::{
    CancelCause,
    stop::Stop,
    transition::Command,
    workspace::{MAX_DEPTH, MovePaths, WorkspaceEvent},
};
use crate::error::Error;

/// A registered workspace, or its tombstone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    /// `None` for a root.
    pub parent_id: Option<WorkspaceId>,
    pub is_deleted: bool,
    /// When it was last created again after a deletion.
    pub revive_time: Option<Timestamp>,
}

/// The workspaces of a namespace, or the part of them that a change depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Tree(pub BTreeMap<WorkspaceId, Node>);

/// An admin's command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub id: WorkspaceId,
    pub kind: ChangeKind,
    pub actor: Principal,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// Registers, moves, renames or revives the workspace.
    Put { parent_id: Option<WorkspaceId>, display_name: String },
    /// With `force`, also deletes its descendants (AIP-135).
    Delete { force: bool },
}

/// The effects of a change. One transaction must apply all of them.
#[derive(Debug, Default)]
pub struct Plan {
    /// The command for every open approval in these workspaces. It runs before the tree changes.
    pub cancel: Option<(Command, Vec<WorkspaceId>)>,
    /// The events, each with the new node of its workspace. A new root and a new name need none.
    pub events: Vec<(WorkspaceEvent, Node)>,
}

impl Tree {
    /// A workspace and its ancestors, nearest first. An unregistered workspace is a root.
    pub fn path(&self, id: &WorkspaceId) -> Vec<WorkspaceId> {
        let path = iter::successors(Some(id), |id| self.0.get(id)?.parent_id.as_ref());
        path.take(MAX_DEPTH).cloned().collect()
    }

    /// Whether a change leaves a live workspace where it is, and so does not concern its subtree.
    pub fn only_renames(&self, change: &Change) -> bool {
        let ChangeKind::Put { parent_id, .. } = &change.kind else { return false };
        self.0.get(&change.id).is_some_and(|node| !node.is_deleted && node.parent_id == *parent_id)
    }

    /// Decides a change. The tree must have the ancestors of the workspace and of its new parent,
    /// and its subtree unless it [only renames](Self::only_renames). `stops` are the namespace's.
    ///
    /// # Errors
    ///
    /// [`Error::RoleMissing`] unless `is_permitted` accepts the paths of the workspace and of its
    /// new parent. [`Error::Stopped`] if the change would delete a stopped workspace, or move one
    /// out of a stop. The other errors say why the tree cannot have the new shape.
    pub fn plan(
        &self,
        change: &Change,
        stops: &[Stop],
        is_permitted: &dyn Fn(&[WorkspaceId]) -> bool,
        now: Timestamp,
    ) -> Result<Plan, Error> {
        if !is_permitted(&self.path(&change.id)) {
            return Err(Error::RoleMissing);
        }
        match &change.kind {
            ChangeKind::Put { parent_id, .. } => {
                let ancestors = parent_id.as_ref().map(|id| self.path(id)).unwrap_or_default();
                // The admin of a subtree can rename its root without a role for the parent.
                let has_new_parent = parent_id.is_some() && !self.only_renames(change);
                if has_new_parent && !is_permitted(&ancestors) {
                    return Err(Error::RoleMissing);
                }
                self.put(change, ancestors, stops, now)
            }
            ChangeKind::Delete { force } => self.delete(change, *force, stops, now),
        }
    }

    /// `ancestors` is the path of the new parent.
    fn put(
        &self,
        change: &Change,
        ancestors: Vec<WorkspaceId>,
        stops: &[Stop],
        now: Timestamp,
    ) -> Result<Plan, Error> {
        let id = &change.id;
        let parent_id = ancestors.first().cloned();
        let old = self.0.get(id);
        if self.only_renames(change) || old.is_none() && parent_id.is_none() {
            return Ok(Plan::default());
        }
        if ancestors.contains(id) {
            return Err(Error::WorkspaceCycle);
        }
        if let Some(parent) = &parent_id
            && self.0.get(parent).ok_or(Error::ParentNotFound)?.is_deleted
        {
            return Err(Error::WorkspaceDeleted);
        }
        let from = self.path(id);
        let revive_time = match old {
            Some(node) if node.is_deleted && node.parent_id != parent_id => {
                return Err(Error::WorkspaceIdReserved);
            }
            Some(node) if node.is_deleted => Some(now),
            Some(node) => {
                // The stops of the subtree itself move with it.
                check_not_stopped(stops, &from[1..])?;
                node.revive_time
            }
            None => None,
        };
        let levels = self.levels(id);
        if ancestors.len() + levels.len() > MAX_DEPTH {
            return Err(Error::TreeTooDeep);
        }
        let event = WorkspaceEvent {
            workspace_id: id.clone(),
            parent_id: parent_id.clone(),
            moved_from: from.get(1).cloned(),
            paths: Some(MovePaths { from, to: iter::once(id.clone()).chain(ancestors).collect() }),
            is_deleted: false,
            actor: change.actor.clone(),
            time: now,
        };
        // Registering cancels nothing, because a backend's first request may arrive before it.
        let cancel =
            old.map(|_| (change.cancel_command(CancelCause::WorkspaceMoved), levels.concat()));
        Ok(Plan {
            cancel,
            events: vec![(event, Node { parent_id, is_deleted: false, revive_time })],
        })
    }

    fn delete(
        &self,
        change: &Change,
        force: bool,
        stops: &[Stop],
        now: Timestamp,
    ) -> Result<Plan, Error> {
        let node = |id: &WorkspaceId| self.0.get(id).cloned().unwrap_or_default();
        if node(&change.id).is_deleted {
            // The caller may have lost the first response.
            return Ok(Plan::default());
        }
        let subtree = self.levels(&change.id).concat();
        check_not_stopped(stops, &self.path(&change.id))?;
        check_not_stopped(stops, &subtree)?;
        // Children come first, so that subscribers never see a live workspace below a deleted one.
        let live: Vec<&WorkspaceId> =
            subtree.iter().rev().filter(|id| !node(id).is_deleted).collect();
        if live.len() > 1 && !force {
            return Err(Error::WorkspaceHasChildren);
        }
        let events = live.into_iter().map(|id| {
            let tombstone = Node { is_deleted: true, ..node(id) };
            let event = WorkspaceEvent {
                workspace_id: id.clone(),
                parent_id: None,
                moved_from: tombstone.parent_id.clone(),
                paths: None,
                is_deleted: true,
                actor: change.actor.clone(),
                time: now,
            };
            (event, tombstone)
        });
        let events = events.collect();
        Ok(Plan {
            cancel: Some((change.cancel_command(CancelCause::WorkspaceDeleted), subtree)),
            events,
        })
    }

    /// A subtree with its tombstones: the root, its children, their children, and so on.
    fn levels(&self, root: &WorkspaceId) -> Vec<Vec<WorkspaceId>> {
        let mut children: BTreeMap<&WorkspaceId, Vec<WorkspaceId>> = BTreeMap::new();
        for (id, node) in &self.0 {
            if let Some(parent) = &node.parent_id {
                children.entry(parent).or_default().push(id.clone());
            }
        }
        let next_level = |level: &Vec<WorkspaceId>| {
            let next: Vec<WorkspaceId> =
                level.iter().filter_map(|id| children.remove(id)).flatten().collect();
            (!next.is_empty()).then_some(next)
        };
        iter::successors(Some(vec![root.clone()]), next_level).collect()
    }
}

impl Change {
    fn cancel_command(&self, cause: CancelCause) -> Command {
        Command::Cancel { cause, by: Some(self.actor.clone()) }
    }
}

/// A stop of the whole namespace does not count, because no change of the tree can evade it.
fn check_not_stopped(stops: &[Stop], workspaces: &[WorkspaceId]) -> Result<(), Error> {
    match stops.iter().find(|stop| !stop.is_resumed && workspaces.contains(&stop.workspace_id)) {
        Some(stop) => Err(Error::stopped(stop)),
        None => Ok(()),
    }
}

//! The rules for changing the tree of workspaces.
//!
//! A workspace's place decides who approves its requests, on which terms, and who reads its
//! history. So a move cancels the open approvals below it, and a deleted workspace stays in its
//! place as a tombstone.
//!
//! The tree mirrors that of a backend, which has already committed its change. After a refusal the
//! old approvers keep deciding, so these rules refuse as little as possible.

use std::{collections::BTreeMap, iter, sync::Arc};

use approval_api::{
    ellipsis::{Keep, ellipsize},
    names::{Alias, Principal, WorkspaceId},
};
use jiff::Timestamp;

use self::stops::{carry_stops, cutoff_after_move};
pub use self::{descendants::DescendantChange, stops::CarriedStop};
use super::{
    CancelCause,
    people::Actor,
    stop::Stop,
    transition::Command,
    workspace::{MAX_DEPTH, MovePaths, Placement, Tags, WorkspaceEvent, WorkspaceEventKind},
};
use crate::error::Error;

mod descendants;
mod stops;

const MAX_DISPLAY_NAME_CHARS: usize = 200;

/// A registered workspace, or its tombstone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    /// `None` for a root.
    pub parent_id: Option<WorkspaceId>,
    pub display_name: String,
    /// The workspace's own tags, without those of its ancestors.
    pub tags: Tags,
    pub is_deleted: bool,
    /// As in [`RequireInputs::replay_cutoff`](super::gate::RequireInputs::replay_cutoff).
    pub replay_cutoff: Option<Timestamp>,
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
    /// Stored in the stops that a move creates.
    pub actor_alias: Option<Alias>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// Registers, moves, renames or revives the workspace. The name is shortened and cleaned.
    /// Without `tags`, the workspace keeps its tags.
    Put { parent_id: Option<WorkspaceId>, display_name: String, tags: Option<Tags> },
    /// Deletes the workspace. With `force`, also deletes its descendants (AIP-135).
    Delete { force: bool },
}

/// The effects of a change. One transaction must apply all of them, in the order of the fields.
#[derive(Debug, Default)]
pub struct Plan {
    /// The command for every open approval in these workspaces, and in any descendants that the
    /// tree lacks.
    pub cancel: Option<(Command, Vec<WorkspaceId>)>,
    /// The change of each descendant that the tree lacks, children first. `updates` has the others.
    pub descendants: Option<DescendantChange>,
    pub updates: Vec<NodeUpdate>,
    pub stops: Vec<CarriedStop>,
    /// The parent of a newly registered workspace, whose open approvals each need a
    /// [`Step::Register`](super::batch::Step::Register).
    pub registered_under: Option<WorkspaceId>,
}

/// A new version of a node.
#[derive(Clone, Debug)]
pub struct NodeUpdate {
    pub id: WorkspaceId,
    pub node: Node,
    /// `None` for a new name, a new cutoff, or a new root without tags.
    pub event: Option<WorkspaceEvent>,
}

impl Tree {
    /// A workspace and its ancestors, nearest first. An unregistered workspace is a root.
    pub fn path(&self, id: &WorkspaceId) -> Vec<WorkspaceId> {
        let path = iter::successors(Some(id), |id| self.0.get(id)?.parent_id.as_ref());
        path.take(MAX_DEPTH).cloned().collect()
    }

    /// A copy of a workspace's node. An unregistered workspace is a root without a name.
    pub fn node(&self, id: &WorkspaceId) -> Node {
        self.0.get(id).cloned().unwrap_or_default()
    }

    /// Empty unless the tree has the workspace and all its ancestors.
    pub fn placement(&self, id: &WorkspaceId) -> Placement {
        let path = self.path(id);
        if !path.iter().all(|id| self.0.contains_key(id)) {
            return Placement::default();
        }
        Placement { tags: self.tags_along(&path), path }
    }

    fn tags_along(&self, path: &[WorkspaceId]) -> Tags {
        path.iter().filter_map(|id| self.0.get(id)).flat_map(|node| &node.tags).cloned().collect()
    }

    /// Whether a change can affect descendants or approvals. A new name cannot.
    pub fn needs_subtree(&self, change: &Change) -> bool {
        let ChangeKind::Put { parent_id, tags, .. } = &change.kind else { return true };
        self.0.get(&change.id).is_none_or(|node| {
            node.is_deleted
                || node.parent_id != *parent_id
                || tags.as_ref().is_some_and(|tags| *tags != node.tags)
        })
    }

    /// Decides a change. The tree must have the ancestors of the workspace and of its new parent,
    /// and its subtree [if needed](Self::needs_subtree). `stops` must have the permanent stop, if
    /// there is one. For the workspace and each of its ancestors, they must also have the active
    /// stops, and the latest resumed stop within the [replay window](super::gate::REPLAY_WINDOW).
    ///
    /// The caller need not load the whole subtree. It must load one live child if the workspace has
    /// any, and the path to a deepest descendant or tombstone if the tree could become too deep.
    ///
    /// `is_permitted` says whether the actor is an admin of the first workspace of a path. For an
    /// empty path, it says whether they are an admin of all workspaces.
    ///
    /// # Errors
    ///
    /// [`Error::RoleMissing`] without the necessary roles. [`Error::Stopped`] if the namespace was
    /// erased. The other errors say why the tree cannot have the new shape.
    pub fn plan(
        &self,
        change: &Change,
        stops: &[Arc<Stop>],
        is_permitted: &dyn Fn(&[WorkspaceId]) -> bool,
        now: Timestamp,
    ) -> Result<Plan, Error> {
        let from = self.path(&change.id);
        if !is_permitted(&from) {
            return Err(Error::RoleMissing);
        }
        // A late call from a backend would bring an erased name back.
        if let Some(stop) = stops.iter().find(|stop| stop.is_permanent()) {
            return Err(Error::stopped(stop));
        }
        match &change.kind {
            ChangeKind::Put { parent_id, display_name, tags } => {
                let old = self.node(&change.id);
                let new = Node {
                    parent_id: parent_id.clone(),
                    display_name: clean_name(display_name),
                    tags: tags.as_ref().unwrap_or(&old.tags).clone(),
                    is_deleted: false,
                    replay_cutoff: old.replay_cutoff.max(old.is_deleted.then_some(now)),
                };
                let ancestors = parent_id.iter().flat_map(|parent| self.path(parent));
                let to = iter::once(change.id.clone()).chain(ancestors).collect();
                let paths = MovePaths { from, to };
                if !self.may_put(&change.id, &new, &paths, is_permitted) {
                    return Err(Error::RoleMissing);
                }
                self.put(change, new, &paths, stops, now)
            }
            ChangeKind::Delete { force } => self.delete(change, *force, now),
        }
    }

    /// Stores the nodes of a plan.
    pub fn apply(&mut self, plan: &Plan) {
        self.0.extend(plan.updates.iter().map(|update| (update.id.clone(), update.node.clone())));
    }

    /// Whether the admin of a workspace also has the roles for the places that it leaves and
    /// enters.
    fn may_put(
        &self,
        id: &WorkspaceId,
        new: &Node,
        paths: &MovePaths,
        is_permitted: &dyn Fn(&[WorkspaceId]) -> bool,
    ) -> bool {
        let old_ancestors = &paths.from[1..];
        let new_ancestors = &paths.to[1..];
        let keeps_tags = new.tags == self.node(id).tags
            && self.tags_along(old_ancestors) == self.tags_along(new_ancestors);
        if !keeps_tags {
            return is_permitted(&[]);
        }
        if self.0.get(id).is_some_and(|old| !old.is_deleted && old.parent_id == new.parent_id) {
            return true;
        }
        // A root has no ancestors, so making one needs the role for all workspaces.
        is_permitted(new_ancestors) && (old_ancestors.is_empty() || is_permitted(old_ancestors))
    }

    fn put(
        &self,
        change: &Change,
        mut new: Node,
        paths: &MovePaths,
        stops: &[Arc<Stop>],
        now: Timestamp,
    ) -> Result<Plan, Error> {
        let id = &change.id;
        let levels = self.levels(id);
        self.check_shape(id, &paths.to[1..], levels.len())?;
        let subtree = levels.concat();
        let in_place = MovePaths { from: paths.to.clone(), to: paths.to.clone() };
        let mut plan = Plan::default();

        let Some(old) = self.0.get(id) else {
            // Open approvals stay unless they are stopped, because a backend's first request may
            // arrive before it registers the workspace.
            let is_logged = new.parent_id.is_some() || !new.tags.is_empty();
            let event = if is_logged {
                Some(change.event(WorkspaceEventKind::Created, &new, &in_place, now))
            } else {
                None
            };
            plan.registered_under.clone_from(&new.parent_id);
            plan.updates.push(NodeUpdate { id: id.clone(), node: new, event });
            return Ok(plan);
        };

        let mut current = old.clone();
        if old.parent_id != new.parent_id {
            plan.stops = carry_stops(change, paths, stops, now)?;
            let cutoff = cutoff_after_move(paths, stops);
            new.replay_cutoff = new.replay_cutoff.max(cutoff);
            current.parent_id.clone_from(&new.parent_id);
            let event = Some(WorkspaceEvent {
                moved_from: old.parent_id.clone(),
                ..change.event(WorkspaceEventKind::Moved, &current, paths, now)
            });
            plan.updates.push(NodeUpdate { id: id.clone(), node: current.clone(), event });
            plan.descendants = cutoff.map(DescendantChange::RaiseCutoff);
            if let Some(raise) = &plan.descendants {
                plan.updates.extend(self.update_all(&subtree[1..], raise));
            }
            plan.cancel = Some((change.cancel_command(CancelCause::WorkspaceMoved), subtree));
        } else if old.tags != new.tags {
            plan.cancel = Some((change.cancel_command(CancelCause::WorkspaceTagsChanged), subtree));
        }

        if current != new {
            let kind = if old.is_deleted {
                Some(WorkspaceEventKind::Created)
            } else {
                (old.tags != new.tags).then_some(WorkspaceEventKind::TagsChanged)
            };
            let event = kind.map(|kind| change.event(kind, &new, &in_place, now));
            plan.updates.push(NodeUpdate { id: id.clone(), node: new, event });
        }
        Ok(plan)
    }

    /// Checks that a subtree with `height` levels can hang below `ancestors`.
    fn check_shape(
        &self,
        id: &WorkspaceId,
        ancestors: &[WorkspaceId],
        height: usize,
    ) -> Result<(), Error> {
        if ancestors.contains(id) {
            return Err(Error::WorkspaceCycle);
        }
        if let Some(parent) = ancestors.first()
            && self.0.get(parent).ok_or(Error::ParentNotFound)?.is_deleted
        {
            return Err(Error::WorkspaceDeleted);
        }
        if ancestors.len() + height > MAX_DEPTH {
            return Err(Error::TreeTooDeep);
        }
        Ok(())
    }

    /// Takes the workspaces in the order of [`Self::levels`]. Children come first in the result, so
    /// that subscribers never see a live workspace below a deleted one.
    fn update_all(&self, ids: &[WorkspaceId], change: &DescendantChange) -> Vec<NodeUpdate> {
        ids.iter().rev().filter_map(|id| change.update(id, self.node(id))).collect()
    }

    /// No ordinary stop refuses a deletion, because the tombstones stay under it.
    fn delete(&self, change: &Change, force: bool, now: Timestamp) -> Result<Plan, Error> {
        if self.node(&change.id).is_deleted {
            // The caller may have lost the first response.
            return Ok(Plan::default());
        }
        let subtree = self.levels(&change.id).concat();
        let deletion = DescendantChange::Delete { actor: change.actor.clone(), time: now };
        let updates = self.update_all(&subtree, &deletion);
        if updates.len() > 1 && !force {
            return Err(Error::WorkspaceHasChildren);
        }

        let cancel = Some((change.cancel_command(CancelCause::WorkspaceDeleted), subtree));
        Ok(Plan { cancel, descendants: Some(deletion), updates, ..Plan::default() })
    }

    /// A subtree with its tombstones: the root, its children, their children, and so on.
    fn levels(&self, root: &WorkspaceId) -> Vec<Vec<WorkspaceId>> {
        if !self.0.contains_key(root) {
            return vec![vec![root.clone()]];
        }

        let mut children: BTreeMap<&WorkspaceId, Vec<WorkspaceId>> = BTreeMap::new();
        for (id, node) in &self.0 {
            if let Some(parent) = &node.parent_id {
                children.entry(parent).or_default().push(id.clone());
            }
        }

        let mut levels = Vec::new();
        let mut level = vec![root.clone()];
        while !level.is_empty() {
            let next = level.iter().filter_map(|id| children.remove(id)).flatten().collect();
            levels.push(level);
            level = next;
        }
        levels
    }
}

impl Change {
    fn cancel_command(&self, cause: CancelCause) -> Command {
        let actor = Actor::new(self.actor.clone(), self.actor_alias.clone());
        Command::Cancel { cause, by: Some(actor) }
    }

    /// The event after which the workspace has this node.
    fn event(
        &self,
        kind: WorkspaceEventKind,
        node: &Node,
        paths: &MovePaths,
        now: Timestamp,
    ) -> WorkspaceEvent {
        WorkspaceEvent {
            kind,
            workspace_id: self.id.clone(),
            parent_id: node.parent_id.clone(),
            moved_from: None,
            paths: Some(paths.clone()),
            tags: node.tags.clone(),
            actor: self.actor.clone(),
            time: now,
        }
    }
}

/// A name never fails a call. Otherwise a user could choose an invalid name to keep a workspace out
/// of the tree, and so out of its team's stops.
fn clean_name(name: &str) -> String {
    let name = ellipsize(name, MAX_DISPLAY_NAME_CHARS, Keep::Start(MAX_DISPLAY_NAME_CHARS - 1));
    name.replace(char::is_control, " ")
}

#[cfg(test)]
mod fuzz_tests;
#[cfg(test)]
mod tests;

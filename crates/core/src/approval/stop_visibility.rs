//! Who learns of a stop, and who gets its reason. Lists, streams, webhooks and chats share these
//! rules. Streams and webhooks also get the move of an ancestor, because it changes which stops
//! apply.
//!
//! A *path* is a workspace followed by its ancestors.

use std::collections::BTreeSet;

use approval_api::names::{Text, WorkspaceId};
use jiff::Timestamp;

use super::{
    stop::{StopEvent, is_everywhere},
    workspace::WorkspaceEvent,
};

/// Selects the stops that affect the workspaces that a reader follows, and the moves of their
/// ancestors.
#[derive(Debug, Default)]
pub struct StopFilter {
    ancestors: BTreeSet<WorkspaceId>,
}

impl StopFilter {
    /// Takes the paths of the followed workspaces. For a subtree, the path of its root is enough.
    pub fn new<'a>(paths: impl IntoIterator<Item = &'a [WorkspaceId]>) -> Self {
        let ancestors = paths.into_iter().flat_map(|path| path.iter().skip(1));
        Self { ancestors: ancestors.cloned().collect() }
    }

    /// Adds the path of another followed workspace.
    pub fn insert(&mut self, path: &[WorkspaceId]) {
        self.ancestors.extend(path.iter().skip(1).cloned());
    }

    pub fn ancestors(&self) -> &BTreeSet<WorkspaceId> {
        &self.ancestors
    }

    /// Whether a move takes a followed workspace along.
    pub fn matches_move(&self, moved: &WorkspaceEvent) -> bool {
        self.ancestors.contains(&moved.workspace_id)
    }

    /// `is_followed`: whether the reader follows the stopped workspace itself.
    pub fn matches(&self, stopped: &WorkspaceId, is_followed: bool) -> bool {
        Self::always_matches(stopped, is_followed) || self.ancestors.contains(stopped)
    }

    /// Whether a stop matches whatever the ancestors are, so that they need not be read.
    pub fn always_matches(stopped: &WorkspaceId, is_followed: bool) -> bool {
        is_followed || is_everywhere(stopped)
    }
}

impl StopEvent {
    /// The event for a reader who may read the subtrees of `roots`, or everything if that is
    /// `None`. `path` is the stopped workspace's path.
    ///
    /// The reason for a wider stop can be about other workspaces, so it is removed, unless the
    /// whole namespace is stopped for everybody.
    #[must_use]
    pub fn redacted(&self, path: &[WorkspaceId], roots: Option<&[WorkspaceId]>) -> Self {
        let shows_reason = match roots {
            None => true,
            Some(_) if is_everywhere(&self.workspace_id) => self.requester.is_none(),
            Some(roots) => path.iter().any(|workspace| roots.contains(workspace)),
        };
        if shows_reason { self.clone() } else { Self { reason: Text::empty(), ..self.clone() } }
    }
}

/// The move of an ancestor, as reported to a reader of the workspaces below that ancestor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AncestorMove {
    pub workspace_id: WorkspaceId,
    pub time: Timestamp,
    /// The parent, the tags and the actor. `None` unless the reader may read the ancestor.
    pub details: Option<WorkspaceEvent>,
}

impl AncestorMove {
    /// `path` is the ancestor's current path. `is_visible` says whether the reader may read the
    /// first workspace of a path.
    pub fn new(
        moved: &WorkspaceEvent,
        path: &[WorkspaceId],
        is_visible: impl Fn(&[WorkspaceId]) -> bool,
    ) -> Self {
        let details = if is_visible(path) { Some(moved.redacted(is_visible)) } else { None };
        Self { workspace_id: moved.workspace_id.clone(), time: moved.time, details }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_matches_if_it_covers_a_followed_workspace() {
        let path = ["team", "org"].map(|id| WorkspaceId::parse(id).unwrap());
        let filter = StopFilter::new([&path[..]]);
        for (stopped, is_followed, expected) in
            [("team", true, true), ("org", false, true), ("other", false, false)]
        {
            let stopped = WorkspaceId::parse(stopped).unwrap();
            assert_eq!(filter.matches(&stopped, is_followed), expected, "{stopped}");
        }
        assert!(filter.matches(&WorkspaceId::wildcard(), false));
    }
}

//! A test's own model of the tree of workspaces.

use std::collections::HashMap;

/// Each workspace's parent, which is empty for a root. A deleted workspace keeps its place.
#[derive(Debug, Default)]
pub struct Tree(pub HashMap<&'static str, &'static str>);

impl Tree {
    /// Whether a workspace is `root` or one of its descendants.
    pub fn is_within(&self, workspace: &str, root: &str) -> bool {
        workspace == root
            || self.0.get(workspace).is_some_and(|parent| self.is_within(parent, root))
    }
}

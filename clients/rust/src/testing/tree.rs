//! The fake's workspaces.

use std::{
    collections::{BTreeMap, HashSet},
    iter,
};

use approval_api::ellipsis::{Keep, ellipsize};
use tonic::{Code, Status};

use super::{State, approvals::cancel_if_open, or_default, refusal, truncate_to_page};
use crate::{
    names::Tag,
    proto::{self, Approval, CancellationCause, Workspace},
};

const MAX_NAME_CHARS: usize = 200;
const MAX_TAGS: usize = 16;

/// The workspaces of one namespace. Deleted ones keep their place.
#[derive(Debug, Default)]
pub(super) struct Tree {
    workspaces: BTreeMap<String, Workspace>,
    deleted: HashSet<String>,
}

impl Tree {
    pub(super) fn check_not_deleted(&self, id: &str) -> Result<(), Status> {
        if self.deleted.contains(id) {
            return Err(refusal(Code::FailedPrecondition, "WORKSPACE_DELETED"));
        }
        Ok(())
    }

    fn is_in_subtree(&self, id: &str, root: &str) -> bool {
        iter::successors(Some(id), |id| Some(self.workspaces.get(*id)?.parent_id.as_str()))
            .any(|id| id == root)
    }

    fn live(&self) -> impl Iterator<Item = &Workspace> {
        self.workspaces.values().filter(|workspace| !self.deleted.contains(&workspace.id))
    }
}

impl State {
    pub(super) fn tree(&mut self, namespace: &str) -> &mut Tree {
        self.trees.entry(or_default(namespace).to_owned()).or_default()
    }

    pub(super) fn is_in_subtree(&self, approval: &Approval, root: &str) -> bool {
        let tree = self.trees.get(&approval.namespace);
        tree.is_some_and(|tree| tree.is_in_subtree(&approval.workspace_id, root))
    }

    /// The display name of an approval's workspace. Empty if it has none.
    pub(super) fn workspace_name(&self, approval: &Approval) -> &str {
        let tree = self.trees.get(&approval.namespace);
        let workspace = tree.and_then(|tree| tree.workspaces.get(&approval.workspace_id));
        workspace.map_or("", |workspace| &workspace.display_name)
    }

    pub(super) fn put_workspace(
        &mut self,
        request: &proto::PutWorkspaceRequest,
    ) -> Result<proto::PutWorkspaceResponse, Status> {
        let mut new = request.workspace.clone().unwrap_or_default();
        if new.id.is_empty() || !new.tags.iter().all(are_valid) {
            return Err(refusal(Code::InvalidArgument, "FIELD_INVALID"));
        }
        let tree = self.tree(&new.namespace);
        if tree.is_in_subtree(&new.parent_id, &new.id) {
            return Err(refusal(Code::InvalidArgument, "WORKSPACE_CYCLE"));
        }
        tree.check_not_deleted(&new.parent_id)?;
        if !new.parent_id.is_empty() && !tree.workspaces.contains_key(&new.parent_id) {
            return Err(refusal(Code::FailedPrecondition, "PARENT_NOT_FOUND"));
        }

        new.namespace = or_default(&new.namespace).to_owned();
        new.display_name = clean_name(&new.display_name);
        let old = tree.workspaces.remove(&new.id);
        let kept_tags = old.as_ref().and_then(|old| old.tags.clone());
        let tags = new.tags.get_or_insert(kept_tags.unwrap_or_default());
        tags.names.sort();
        tags.names.dedup();
        tree.workspaces.insert(new.id.clone(), new.clone());
        tree.deleted.remove(&new.id);

        match old {
            Some(old) if old.parent_id != new.parent_id => {
                self.cancel_subtree(&new.namespace, &new.id, CancellationCause::WorkspaceMoved);
            }
            Some(old) if old.tags != new.tags => {
                self.cancel_subtree(
                    &new.namespace,
                    &new.id,
                    CancellationCause::WorkspaceTagsChanged,
                );
            }
            _ => {}
        }
        Ok(proto::PutWorkspaceResponse { workspace: Some(new) })
    }

    pub(super) fn list_workspaces(
        &mut self,
        request: &proto::ListWorkspacesRequest,
    ) -> proto::ListWorkspacesResponse {
        let ids = &request.workspace_ids;
        let live = self.tree(&request.namespace).live();
        let mut workspaces: Vec<Workspace> = live
            .filter(|workspace| workspace.id > request.page_token)
            .filter(|workspace| ids.is_empty() || ids.contains(&workspace.id))
            .cloned()
            .collect();
        let next_page_token =
            truncate_to_page(&mut workspaces, request.page_size, |last| last.id.clone());
        proto::ListWorkspacesResponse { workspaces, next_page_token }
    }

    pub(super) fn delete_workspace(
        &mut self,
        request: &proto::DeleteWorkspaceRequest,
    ) -> Result<proto::DeleteWorkspaceResponse, Status> {
        let root = &request.workspace_id;
        if root.is_empty() {
            return Err(refusal(Code::InvalidArgument, "FIELD_INVALID"));
        }
        let tree = self.tree(&request.namespace);
        let descendants = tree.live().filter(|child| tree.is_in_subtree(&child.parent_id, root));
        let descendants: Vec<String> = descendants.map(|child| child.id.clone()).collect();
        if !descendants.is_empty() && !request.force {
            return Err(refusal(Code::FailedPrecondition, "WORKSPACE_HAS_CHILDREN"));
        }
        tree.deleted.extend(descendants);
        tree.deleted.insert(root.clone());
        self.cancel_subtree(&request.namespace, root, CancellationCause::WorkspaceDeleted);
        Ok(proto::DeleteWorkspaceResponse {})
    }

    fn cancel_subtree(&mut self, namespace: &str, root: &str, cause: CancellationCause) {
        let namespace = or_default(namespace);
        let Some(tree) = self.trees.get(namespace) else { return };
        for approval in &mut self.approvals {
            if approval.namespace == namespace && tree.is_in_subtree(&approval.workspace_id, root) {
                cancel_if_open(approval, cause, "");
            }
        }
    }
}

fn clean_name(name: &str) -> String {
    let name = name.replace(char::is_control, " ");
    ellipsize(&name, MAX_NAME_CHARS, Keep::Start(MAX_NAME_CHARS - 1)).into_owned()
}

fn are_valid(tags: &proto::WorkspaceTags) -> bool {
    tags.names.len() <= MAX_TAGS && tags.names.iter().all(|tag| Tag::parse(tag).is_ok())
}

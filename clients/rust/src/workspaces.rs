//! The tree of workspaces.

use futures_util::{Stream, TryStreamExt, stream};

use crate::{
    Error, Gate,
    methods::{pages, required},
    proto::{
        DeleteWorkspaceRequest, ListWorkspacesRequest, PutWorkspaceRequest, Workspace,
        WorkspaceTags, workspace_service_client::WorkspaceServiceClient,
    },
    rpc,
};

/// A workspace's place in the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parent<'a> {
    /// The workspace has no parent.
    Root,
    /// The workspace is a child of this one. An empty id is invalid.
    Id(&'a str),
}

/// A workspace for [`Gate::put_workspace`].
#[derive(Clone, Debug)]
#[must_use = "pass it to `Gate::put_workspace`"]
pub struct WorkspaceSpec {
    workspace: Workspace,
    is_root: bool,
}

impl WorkspaceSpec {
    /// A workspace in the default namespace. Even a rename needs the parent, because a put replaces
    /// it.
    pub fn new(id: impl Into<String>, parent: Parent<'_>) -> Self {
        let parent_id = match parent {
            Parent::Root => String::new(),
            Parent::Id(id) => id.to_owned(),
        };
        let workspace = Workspace { id: id.into(), parent_id, ..Default::default() };
        Self { workspace, is_root: parent == Parent::Root }
    }

    /// Sets the namespace, if the authority serves several.
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.workspace.namespace = namespace.into();
        self
    }

    /// Sets the name that approvers read. Without it, a put removes the name.
    pub fn display_name(mut self, name: impl Into<String>) -> Self {
        self.workspace.display_name = name.into();
        self
    }

    /// Replaces the tags, which the policy's conditions can read. An empty list removes them.
    /// Without it, a put keeps them. At most 16, each of 1 to 63 characters of `a-z0-9_.-`.
    pub fn tags(mut self, names: Vec<String>) -> Self {
        self.workspace.tags = Some(WorkspaceTags { names });
        self
    }
}

impl Gate {
    /// Creates, renames, moves or revives a workspace, and returns it as stored. A move or a change
    /// of tags cancels the subtree's open approvals. Requires the admin role.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidOperation`] if the parent's id is empty. The reasons of a refusal include
    /// `PARENT_NOT_FOUND`, `WORKSPACE_DELETED` and `WORKSPACE_CYCLE`.
    pub async fn put_workspace(&self, spec: WorkspaceSpec) -> Result<Workspace, Error> {
        if !spec.is_root && spec.workspace.parent_id.is_empty() {
            let problem = "the parent's id is empty; use Parent::Root for a root";
            return Err(Error::InvalidOperation(problem.to_owned()));
        }
        let request = PutWorkspaceRequest { workspace: Some(spec.workspace) };
        required(self.call(request, rpc!(WorkspaceServiceClient::put_workspace)).await?.workspace)
    }

    /// Lists the workspaces in order of id, without deleted ones. It fetches each page when you
    /// reach it, and ends after an error.
    pub fn list_workspaces(
        &self,
        request: ListWorkspacesRequest,
    ) -> impl Stream<Item = Result<Workspace, Error>> + Unpin {
        let pages = pages(request.page_token.clone(), move |page_token| {
            let request = ListWorkspacesRequest { page_token, ..request.clone() };
            async move {
                let page =
                    self.call(request, rpc!(WorkspaceServiceClient::list_workspaces)).await?;
                Ok((page.next_page_token, page.workspaces))
            }
        });
        pages.map_ok(|page| stream::iter(page.into_iter().map(Ok::<_, Error>))).try_flatten()
    }

    /// Deletes a workspace, and cancels its open approvals. It then refuses new requests, so call
    /// this last. It also succeeds for an unknown or deleted id. Requires the admin role.
    ///
    /// # Errors
    ///
    /// As for [`Gate::call`]. The reason is `WORKSPACE_HAS_CHILDREN` if it has children and `force`
    /// is not set.
    pub async fn delete_workspace(&self, request: DeleteWorkspaceRequest) -> Result<(), Error> {
        self.call(request, rpc!(WorkspaceServiceClient::delete_workspace)).await.map(drop)
    }
}

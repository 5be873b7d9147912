//! `workspace put`, `list` and `delete`.

use std::{collections::BTreeSet, slice};

use approval_api::{escape::quoted, names::WorkspaceId};
use approval_client::proto::{
    DeleteWorkspaceRequest, ListWorkspacesRequest, ListWorkspacesResponse, PutWorkspaceRequest,
    Workspace, WorkspaceTags, workspace_service_client::WorkspaceServiceClient,
};
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};

use crate::{
    authority::{Authority, CommonArgs},
    exit::{CommandFailure, Exit},
    output::print_stderr,
};

pub(crate) mod names;
pub(crate) mod tree;

/// The largest page of `ListWorkspaces`.
const PAGE_SIZE: i32 = 500;

/// The ids in one filter. Their workspaces fit on one page.
const IDS_PER_CALL: usize = PAGE_SIZE as usize;

#[derive(Subcommand)]
pub(crate) enum WorkspaceCommand {
    /// Create, rename, move or tag a workspace. It keeps whatever you do not set.
    Put(Put),
    /// Show the workspaces that you can see, as a tree.
    List(List),
    /// Delete a workspace from the tree. Cancels its open approvals and refuses new requests, but
    /// keeps its history.
    Delete(Delete),
}

#[derive(Args)]
#[command(after_help = "\
Needs the admin role. A move or a change of tags cancels the open approvals of the workspace and \
its descendants.

Examples:
  approvalctl workspace put team
  approvalctl workspace put w1 --parent team --name \"Payments staging\"
  approvalctl workspace put w1 --tags sandbox,eu
  approvalctl workspace put w1 --no-parent")]
pub(crate) struct Put {
    /// The workspace's id, as backends send it
    id: String,
    /// The parent, whose approvers can also decide this workspace's requests
    // An unset shell variable must not move the workspace out of its tree.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    parent: Option<String>,
    /// Make the workspace a root
    #[arg(long, conflicts_with = "parent")]
    no_parent: bool,
    /// The name that approvers see, shortened to 200 characters; "" removes it
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    /// Replace its tags, which the policy's conditions read; separated by commas
    #[arg(long, value_name = "TAGS", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    tags: Option<Vec<String>>,
    /// Remove its tags
    #[arg(long, conflicts_with = "tags")]
    no_tags: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args)]
#[command(after_help = "\
Examples:
  approvalctl workspace list
  approvalctl workspace list --namespace acme --output json")]
pub(crate) struct List {
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args)]
#[command(after_help = "\
Needs the admin role. It deletes nothing in your own system. To undo it, run `workspace put` with \
--parent: without that, the workspace returns as a root. Descendants stay deleted until you put each \
of them back too.

Examples:
  approvalctl workspace delete w1
  approvalctl workspace delete team --force")]
pub(crate) struct Delete {
    /// The workspace's id
    id: String,
    /// Also delete its descendants
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    common: CommonArgs,
}

impl WorkspaceCommand {
    pub(crate) async fn run(self) -> Result<(), CommandFailure> {
        match self {
            Self::Put(put) => put.run().await,
            Self::List(list) => list.run().await,
            Self::Delete(delete) => delete.run().await,
        }
    }
}

impl Put {
    async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;

        // `PutWorkspace` replaces the parent and the name. An admin can list every workspace that
        // they may change, so one that is missing here is new or deleted, or the call fails.
        let found = authority.workspaces_by_id(slice::from_ref(&self.id)).await;
        let old = found.map_err(|read| read.for_write("admin"))?.pop();
        let kept = old.clone().unwrap_or_default();
        let parent = if self.no_parent { Some(String::new()) } else { self.parent };
        let tags = if self.no_tags { Some(Vec::new()) } else { self.tags };
        let keeps_tags = tags.is_none();
        let new = Workspace {
            namespace: authority.namespace.clone(),
            id: self.id,
            parent_id: parent.unwrap_or(kept.parent_id),
            display_name: self.name.unwrap_or(kept.display_name),
            tags: tags.map(|names| WorkspaceTags { names }),
        };

        let parent = quoted(&new.parent_id);
        let request = PutWorkspaceRequest { workspace: Some(new) };
        let put = authority.gate.call(request, async |channel, it| {
            WorkspaceServiceClient::new(channel).put_workspace(it).await
        });
        let put = put.await.map_err(|error| match error.reason().as_str() {
            "WORKSPACE_DELETED" => CommandFailure::new(
                Exit::Refused,
                format!(
                    "the parent {parent} was deleted; `workspace put` brings it back, as a root \
                     unless you pass its own --parent"
                ),
            ),
            "ROLE_MISSING" => CommandFailure::from(error).with_advice(
                "you need the admin role for the workspace and, to move it, for both parents. A \
                 new workspace needs it for the new id, and a root or a change of tags for *",
            ),
            _ => authority.failure(error),
        })?;

        // The server may have shortened the name.
        let stored = put.workspace.clone().unwrap_or_default();
        output.print(&put, || describe_change(old.as_ref(), &stored))?;
        if old.is_none() && keeps_tags && stored.tags.is_some_and(|tags| !tags.names.is_empty()) {
            print_stderr(&format!(
                "approvalctl: warning: {} was deleted before, and has its old tags again; \
                 --no-tags removes them",
                quoted(&stored.id)
            ));
        }
        Ok(())
    }
}

fn describe_change(old: Option<&Workspace>, new: &Workspace) -> String {
    let (verb, effect) = match old {
        // The API does not say whether it is new or was deleted before.
        None => ("added", ""),
        Some(old) if old.parent_id != new.parent_id => {
            ("moved", "; any open approvals in its subtree were cancelled")
        }
        Some(old) if old.tags != new.tags => {
            ("tags changed", "; any open approvals in its subtree were cancelled")
        }
        Some(old) if old.display_name != new.display_name => ("renamed", ""),
        Some(_) => ("unchanged", ""),
    };
    let place = match new.parent_id.as_str() {
        // A revived workspace loses its old parent, so the approvers of its former ancestors can no
        // longer decide.
        "" if old.is_none() => " as a root".to_owned(),
        "" => String::new(),
        parent => format!(" under {}", quoted(parent)),
    };
    format!("{verb}: {}{place}{effect}\n", tree::label(new))
}

impl List {
    async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;
        let workspaces = authority.workspaces().await?;
        let listed = ListWorkspacesResponse { workspaces, ..Default::default() };
        Ok(output.print(&listed, || match listed.workspaces.as_slice() {
            [] => format!(
                "no workspaces {}; an admin adds them with `{}`\n",
                authority.in_namespace(),
                authority.suggest("workspace put")
            ),
            workspaces => tree::draw(workspaces),
        })?)
    }
}

impl Delete {
    async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;

        // Only --force deletes descendants, and only the whole tree shows whether there are any.
        let workspaces = if self.force {
            authority.workspaces().await
        } else {
            authority.workspaces_by_id(slice::from_ref(&self.id)).await
        };
        let workspaces = workspaces.map_err(|read| read.for_write("admin"))?;
        let was_listed = workspaces.iter().any(|old| old.id == self.id);
        let has_children = workspaces.iter().any(|old| old.parent_id == self.id);
        let descendants = if has_children { " and all its descendants" } else { "" };
        let id = quoted(&self.id);

        let request = DeleteWorkspaceRequest {
            namespace: authority.namespace.clone(),
            workspace_id: self.id,
            force: self.force,
        };
        let deleted = authority.gate.call(request, async |channel, it| {
            WorkspaceServiceClient::new(channel).delete_workspace(it).await
        });
        let deleted = deleted.await.map_err(|error| match error.reason().as_str() {
            "WORKSPACE_HAS_CHILDREN" => CommandFailure::new(
                Exit::StateChanged,
                format!("{id} has children; move them first, or add --force to delete them too"),
            ),
            _ => authority.failure(error),
        })?;

        output.print(&deleted, || format!("deleted: {id}{descendants}\n"))?;
        // The call succeeds for any id, so a typo would go unnoticed.
        if !was_listed {
            print_stderr(&format!(
                "approvalctl: warning: {id} was not in the tree; its requests are refused until \
                 `workspace put` adds it, with --parent unless it is a root"
            ));
        }
        Ok(())
    }
}

impl Authority {
    /// All workspaces that the caller can see, in order of id.
    pub(crate) async fn workspaces(&self) -> Result<Vec<Workspace>, CommandFailure> {
        self.list_workspaces(&[], usize::MAX).await
    }

    /// The workspaces among `ids` that the caller can see. An invalid id matches none.
    async fn workspaces_by_id(&self, ids: &[String]) -> Result<Vec<Workspace>, CommandFailure> {
        let valid: BTreeSet<&String> =
            ids.iter().filter(|id| WorkspaceId::parse(id).is_ok()).collect();
        let valid: Vec<String> = valid.into_iter().cloned().collect();

        let mut found = Vec::new();
        for chunk in valid.chunks(IDS_PER_CALL) {
            found.extend(self.list_workspaces(chunk, usize::MAX).await?);
        }
        Ok(found)
    }

    /// Reads pages until it has `count` workspaces, or all of them. Empty `ids` select all.
    async fn list_workspaces(
        &self,
        ids: &[String],
        count: usize,
    ) -> Result<Vec<Workspace>, CommandFailure> {
        let mut workspaces = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = ListWorkspacesRequest {
                namespace: self.namespace.clone(),
                page_size: PAGE_SIZE,
                page_token,
                workspace_ids: ids.to_vec(),
            };
            let page = self.read_large(request, async |channel, it| {
                WorkspaceServiceClient::new(channel).list_workspaces(it).await
            });
            let page = page.await?;
            workspaces.extend(page.workspaces);
            if page.next_page_token.is_empty() || workspaces.len() >= count {
                return Ok(workspaces);
            }
            page_token = page.next_page_token;
        }
    }
}

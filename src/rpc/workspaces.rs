//! `WorkspaceService`: the trees along which approvals escalate.

use std::{mem, sync::Arc};

use approval_api::{
    escape::Visible,
    names::{Namespace, Tag, WorkspaceId},
    proto,
};
use approval_core::{
    approval::{
        tree::{Change, ChangeKind, Node},
        workspace::{MAX_TAGS, Tags},
    },
    error::Error,
};
use approval_engine::auth::Caller;
use approval_store::workspaces::Workspace;
use tonic::{Request, Response, Status};

use super::ApprovalService;
use crate::{
    proto::{convert, fields::FieldParser, page_token::PageTokens, workspace_service_server},
    transport::deadline::{self, run_unary},
};

#[derive(Clone)]
pub(crate) struct WorkspaceService {
    pub(crate) approvals: Arc<ApprovalService>,
}

type Handler<Req, Resp> = deadline::Handler<WorkspaceService, Req, Resp>;

const PUT: Handler<proto::PutWorkspaceRequest, proto::PutWorkspaceResponse> =
    |service, caller, request| Box::pin(service.put(caller, request));
const LIST: Handler<proto::ListWorkspacesRequest, proto::ListWorkspacesResponse> =
    |service, caller, request| Box::pin(service.list(caller, request));
const DELETE: Handler<proto::DeleteWorkspaceRequest, proto::DeleteWorkspaceResponse> =
    |service, caller, request| Box::pin(service.delete(caller, request));

#[tonic::async_trait]
impl workspace_service_server::WorkspaceService for WorkspaceService {
    async fn put_workspace(
        &self,
        request: Request<proto::PutWorkspaceRequest>,
    ) -> Result<Response<proto::PutWorkspaceResponse>, Status> {
        run_unary(self, request, PUT).await
    }

    async fn list_workspaces(
        &self,
        request: Request<proto::ListWorkspacesRequest>,
    ) -> Result<Response<proto::ListWorkspacesResponse>, Status> {
        run_unary(self, request, LIST).await
    }

    async fn delete_workspace(
        &self,
        request: Request<proto::DeleteWorkspaceRequest>,
    ) -> Result<Response<proto::DeleteWorkspaceResponse>, Status> {
        run_unary(self, request, DELETE).await
    }
}

impl WorkspaceService {
    async fn put(
        self,
        caller: Caller,
        request: proto::PutWorkspaceRequest,
    ) -> Result<proto::PutWorkspaceResponse, Error> {
        let (namespace, id, put) = parse(request.workspace)?;
        let Node { parent_id, display_name, tags, .. } =
            self.change(&caller, &namespace, id.clone(), put).await?;
        let workspace = Workspace { namespace, id, parent_id, display_name, tags };
        // Logged, because approvers of the new parent can decide its requests from now on.
        let parent = workspace.parent_id.as_ref().map(|id| Visible(id.as_str()));
        let parent = parent.map(tracing::field::display);
        tracing::info!(actor = %caller.principal(), namespace = %workspace.namespace,
            workspace = %Visible(workspace.id.as_str()), parent, "workspace put");
        Ok(proto::PutWorkspaceResponse { workspace: Some(convert::workspace(&workspace)) })
    }

    async fn list(
        self,
        caller: Caller,
        mut request: proto::ListWorkspacesRequest,
    ) -> Result<proto::ListWorkspacesResponse, Error> {
        let token = mem::take(&mut request.page_token);
        let size = mem::take(&mut request.page_size);
        let tokens = PageTokens::new(&request);
        let (namespace, mut ids, size, after) = FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let ids =
                fields.names("workspace_ids", &request.workspace_ids, |id| WorkspaceId::parse(id));
            let size = fields.page_size(size);
            let after = fields.page_token(&token, &tokens, |id| {
                WorkspaceId::parse(std::str::from_utf8(id).ok()?).ok()
            });
            Some((namespace?, ids?, size?, after?))
        })?;
        let after = after.as_ref().map_or("", WorkspaceId::as_str);
        let scope = caller.scope(&namespace).ok_or(Error::RoleMissing)?;

        let store = self.approvals.store.of(&caller);
        let mut workspaces = if ids.is_empty() {
            store.workspaces(&namespace, after, scope.roots(), size + 1).await?
        } else {
            ids.retain(|id| id.as_str() > after);
            ids.sort_unstable();
            ids.dedup();
            store.workspaces_by_id(&namespace, &ids, scope.roots()).await?
        };
        caller.check_again()?;

        let more = workspaces.len() > size;
        workspaces.truncate(size);
        let next_page_token = match workspaces.last() {
            Some(last) if more => tokens.encode(last.id.as_str().as_bytes()),
            Some(_) | None => String::new(),
        };
        let workspaces = workspaces.iter().map(convert::workspace).collect();
        Ok(proto::ListWorkspacesResponse { workspaces, next_page_token })
    }

    async fn delete(
        self,
        caller: Caller,
        request: proto::DeleteWorkspaceRequest,
    ) -> Result<proto::DeleteWorkspaceResponse, Error> {
        let (namespace, id) = FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let id = fields.check("workspace_id", WorkspaceId::parse(&request.workspace_id));
            Some((namespace?, id?))
        })?;
        self.change(&caller, &namespace, id.clone(), ChangeKind::Delete { force: request.force })
            .await?;
        tracing::info!(actor = %caller.principal(), %namespace, workspace = %Visible(id.as_str()), "workspace deleted");
        Ok(proto::DeleteWorkspaceResponse {})
    }

    async fn change(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        id: WorkspaceId,
        kind: ChangeKind,
    ) -> Result<Node, Error> {
        let change = &Change {
            id,
            kind,
            actor: caller.principal().clone(),
            actor_alias: caller.actor().alias,
        };
        let executor = &self.approvals.executor;
        self.approvals
            .repeat_until_done(caller.clone(), |caller, _| async move {
                let scope = caller.scope(namespace).ok_or(Error::RoleMissing)?;
                executor
                    .change_tree(namespace, change.clone(), scope, caller.commit_permissions())
                    .await
            })
            .await
    }
}

fn parse(
    workspace: Option<proto::Workspace>,
) -> Result<(Namespace, WorkspaceId, ChangeKind), Error> {
    let workspace = workspace.ok_or_else(|| Error::invalid("workspace", "is required"))?;
    FieldParser::run(|fields| {
        let namespace = fields.namespace_in("workspace.namespace", &workspace.namespace);
        let id = fields.check("workspace.id", WorkspaceId::parse(&workspace.id));
        let parent_id = fields
            .optional("workspace.parent_id", &workspace.parent_id, |id| WorkspaceId::parse(id));
        let tags =
            fields.check("workspace.tags", workspace.tags.as_ref().map(parse_tags).transpose());
        let display_name = workspace.display_name;
        Some((
            namespace?,
            id?,
            ChangeKind::Put { parent_id: parent_id?, display_name, tags: tags? },
        ))
    })
}

fn parse_tags(tags: &proto::WorkspaceTags) -> Result<Tags, String> {
    if tags.names.len() > MAX_TAGS {
        return Err(format!("must have at most {MAX_TAGS} names"));
    }
    let parsed: Result<Tags, _> = tags.names.iter().map(Tag::parse).collect();
    parsed.map_err(|why| format!("each name {why}"))
}

//! What approvals mean for the caller who reads them. The API and the page both show this.

use std::collections::{BTreeSet, HashMap};

use approval_api::{
    names::{Namespace, Text, WorkspaceId},
    proto,
};
use approval_core::{
    approval::{
        Approval, ApprovalView, State,
        history::{Ending, EndingKind},
        workspace::Placement,
    },
    error::Error,
};
use approval_engine::auth::{Caller, Scope, permissions::Rpc};
use approval_policy::title::{Description, Style};
use jiff::Timestamp;
use uuid::Uuid;

use super::ApprovalService;
use crate::proto::{
    convert,
    notices::{Background, add_notices},
    policy::policy_change,
};

mod eligibility;

/// Every request of a list can quote several reasons.
const MAX_LISTED_QUOTE_CHARS: usize = 200;

/// A caller, and the facts about a page of approvals that they may see.
pub struct Reader<'a> {
    caller: &'a Caller,
    /// The database's time, which `Decide` uses too. The clock of this server may differ.
    now: Timestamp,
    /// Where the caller may list approvals and workspaces.
    scope: Option<Scope>,
    placements: HashMap<WorkspaceId, Placement>,
    /// Of the approvals' workspaces and their parents.
    names: HashMap<WorkspaceId, String>,
    /// By the id of the pending request.
    history: HashMap<Uuid, Vec<Ending>>,
    /// Only [`ApprovalService::detailed_reader`] sets this and `compared`.
    stop: Option<proto::Stop>,
    compared: Option<ApprovalView>,
}

impl ApprovalService {
    /// Reads the facts about any number of approvals with four statements.
    pub async fn reader<'a>(
        &self,
        caller: &'a Caller,
        namespace: &Namespace,
        approvals: &[ApprovalView],
    ) -> Result<Reader<'a>, Error> {
        self.read_facts(caller, namespace, approvals, MAX_LISTED_QUOTE_CHARS).await
    }

    async fn read_facts<'a>(
        &self,
        caller: &'a Caller,
        namespace: &Namespace,
        approvals: &[ApprovalView],
        max_quote_chars: usize,
    ) -> Result<Reader<'a>, Error> {
        let store = self.store.of(caller);
        let scope = caller.scope_for(Rpc::ListApprovals, namespace);

        let mut history = HashMap::new();
        if scope.is_some() {
            let pending = approvals.iter().filter(|one| one.state() == State::Pending);
            let pending: Vec<_> = pending.map(|one| &*one.request).collect();
            history = store.history(namespace, &pending, max_quote_chars).await?;
        }

        let mut workspaces: BTreeSet<&WorkspaceId> =
            approvals.iter().map(|one| &one.request.operation.workspace_id).collect();
        // A variant of a proxied request can be in another workspace.
        let earlier = history.values().flatten().flat_map(|ending| &ending.request);
        workspaces.extend(earlier.map(|request| &request.workspace_id));
        let workspaces: Vec<WorkspaceId> = workspaces.into_iter().cloned().collect();
        let placements = store.placements(namespace, &workspaces).await?;

        let with_parents: BTreeSet<_> = placements
            .values()
            .flat_map(|placement| placement.path.iter().take(2))
            .cloned()
            .collect();
        let with_parents: Vec<_> = with_parents.into_iter().collect();
        let reader = Reader {
            caller,
            now: store.clock().await?,
            scope,
            placements,
            names: store.registered_names(namespace, &with_parents).await?,
            history,
            stop: None,
            compared: None,
        };

        caller.check_again()?;
        Ok(reader)
    }

    /// A reader for one approval's own page. It also has the details that are too expensive to
    /// read for a list.
    pub async fn detailed_reader<'a>(
        &self,
        caller: &'a Caller,
        approval: &ApprovalView,
    ) -> Result<Reader<'a>, Error> {
        let namespace = &approval.request.namespace;
        let approvals = std::slice::from_ref(approval);
        let mut reader = self.read_facts(caller, namespace, approvals, Text::MAX_CHARS).await?;
        if !reader.may_list(approval) || approval.erase_time.is_some() {
            return Ok(reader);
        }
        reader.stop = self.cancelling_stop(caller, approval).await?;
        for ending in reader.history.values_mut().flatten() {
            if ending.kind == EndingKind::Stopped
                && let Some(request) = &mut ending.request
                && let Some(stopped) = self.if_visible(caller, namespace, request.id).await?
                && let Some(stop) = self.cancelling_stop(caller, &stopped).await?
            {
                request.quote = stop.reason;
            }
        }
        let compared_id = match approval.request.series {
            Some(_) => approval.annotations.last_run.as_ref().and_then(|run| run.approval_id),
            None => self.store.of(caller).last_approved(approval).await?,
        };
        if let Some(id) = compared_id {
            reader.compared = self.if_visible(caller, namespace, id).await?;
        }
        caller.check_again()?;
        Ok(reader)
    }

    /// `None` if retention has deleted the approval, or the caller may not see it.
    async fn if_visible(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        id: Uuid,
    ) -> Result<Option<ApprovalView>, Error> {
        match self.visible(caller, namespace, id).await {
            Ok(approval) => Ok(Some(approval)),
            Err(Error::ApprovalNotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The display names of the [visible path](Reader::visible_path) of an approval, from the top.
    pub async fn breadcrumbs(
        &self,
        reader: &Reader<'_>,
        approval: &Approval,
    ) -> Result<Vec<String>, Error> {
        let store = self.store.of(reader.caller);
        let path = reader.visible_path(approval);
        let mut names = store.display_names(&approval.request.namespace, path).await?;
        names.reverse();
        Ok(names)
    }
}

impl<'a> Reader<'a> {
    pub fn caller(&self) -> &'a Caller {
        self.caller
    }

    /// The time against which expiry is checked.
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// An approval's workspace and its ancestors.
    pub fn path(&self, approval: &Approval) -> &[WorkspaceId] {
        self.path_of(&approval.request.operation.workspace_id)
    }

    fn path_of(&self, workspace: &WorkspaceId) -> &[WorkspaceId] {
        match self.placements.get_key_value(workspace) {
            // An unregistered workspace is a root.
            Some((id, placement)) if placement.path.is_empty() => std::slice::from_ref(id),
            Some((_, placement)) => &placement.path,
            None => &[],
        }
    }

    /// The part of an approval's path whose names the caller may know: the workspace itself, and
    /// its ancestors within their scope.
    pub fn visible_path(&self, approval: &Approval) -> &[WorkspaceId] {
        let path = self.path(approval);
        let length = match &self.scope {
            Some(Scope::All) => path.len(),
            Some(Scope::Subtrees(roots)) => {
                path.iter().rposition(|workspace| roots.contains(workspace)).unwrap_or_default() + 1
            }
            None => 1,
        };
        &path[..length.min(path.len())]
    }

    /// See [`proto::ReaderView::compared_approval_id`].
    pub fn compared(&self) -> Option<&ApprovalView> {
        self.compared.as_ref()
    }

    /// False for a requester that sees only its own approvals there.
    pub(super) fn may_list(&self, approval: &Approval) -> bool {
        self.may_list_workspace(&approval.request.operation.workspace_id)
    }

    fn may_list_workspace(&self, workspace: &WorkspaceId) -> bool {
        self.scope.as_ref().is_some_and(|scope| scope.covers(self.path_of(workspace)))
    }

    /// Empty unless the caller may list the approval. It links and quotes only the requests that
    /// the caller may read.
    fn visible_history(&self, approval: &Approval) -> Vec<Ending> {
        if !self.may_list(approval) {
            return Vec::new();
        }
        let mut history = self.history.get(&approval.id()).cloned().unwrap_or_default();
        for ending in &mut history {
            ending.request.take_if(|request| !self.may_list_workspace(&request.workspace_id));
        }
        history
    }

    /// Empty if the workspace has no name, or the caller may not know it.
    pub fn workspace_name(&self, approval: &Approval) -> &str {
        match self.names.get(&approval.request.operation.workspace_id) {
            Some(name) if self.may_list(approval) => name,
            Some(_) | None => "",
        }
    }

    /// The display names, or else the ids, of an approval's workspace and its parent, as far as the
    /// caller may list them.
    pub fn workspace_and_parent(&self, approval: &Approval) -> Vec<&str> {
        if !self.may_list(approval) {
            return Vec::new();
        }
        let ids = self.visible_path(approval).iter().take(2);
        ids.map(|id| match self.names.get(id) {
            Some(name) if !name.is_empty() => name.as_str(),
            Some(_) | None => id.as_str(),
        })
        .collect()
    }

    /// An approval with its `reader_view`, but without its context.
    pub fn summary(&self, approval: &ApprovalView) -> proto::Approval {
        self.described(approval, &self.caller.policy().describe(&approval.request.operation))
    }

    /// A [`summary`](Self::summary) for a caller that needs the description, too.
    pub fn described(
        &self,
        approval: &ApprovalView,
        description: &Description<'_>,
    ) -> proto::Approval {
        let policy = self.caller.policy();
        let operation = &approval.request.operation;
        let mut summary = convert::described(approval, &approval.annotations, policy, description);
        if !self.may_list(approval) {
            convert::hide_last_run(&mut summary, self.caller.principal());
            convert::hide_aliases(&mut summary);
        }

        let name = self.workspace_name(approval);
        if !name.is_empty() {
            summary.title = description.title(name, Style::PLAIN);
        }

        let placement = self.placements.get(&operation.workspace_id);
        if policy.reads_placement(&operation.action) {
            let change = policy_change(approval, policy, placement);
            summary.display_hints.get_or_insert_default().set_policy_change(change);
        }

        summary.reader_view = Some(proto::ReaderView {
            approve: self.may_approve(approval, summary.policy_change()).into(),
            deny: self.may_deny(approval).into(),
            on_behalf_of_caller: self.caller.is_named(operation.on_behalf_of.as_ref()),
            workspace_display_name: name.to_owned(),
            notices: Vec::new(),
            stop: self.stop.clone(),
            compared_approval_id: self
                .compared()
                .map(|one| one.id().to_string())
                .unwrap_or_default(),
        });

        let background = Background {
            path: placement.map_or(&[], |placement| &placement.path),
            history: &self.visible_history(approval),
            compared: self.compared.as_deref(),
        };
        add_notices(&mut summary, approval, &background, policy);
        summary
    }

    /// An approval as the API returns it.
    pub fn message(&self, approval: &ApprovalView) -> Result<proto::Approval, Error> {
        convert::with_context(self.summary(approval), approval)
    }
}

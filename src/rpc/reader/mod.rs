//! What approvals mean for the caller who reads them. The API and the page both show this.

use std::collections::{BTreeSet, HashMap};

use approval_api::{
    names::{Namespace, WorkspaceId},
    proto::{self, NoticeKind},
};
use approval_core::{
    approval::{Approval, ApprovalView, State, workspace::Placement},
    error::Error,
};
use approval_display::{self as display, notices::Notice};
use approval_engine::auth::{Caller, Scope, permissions::Rpc};
use approval_policy::{
    title::{Description, Style},
    unshown::Unshown,
};
use approval_store::approvals::runs::EarlierRuns;
use jiff::Timestamp;
use uuid::Uuid;

use super::ApprovalService;
use crate::proto::{convert, policy::policy_change};

mod earlier;
mod eligibility;

/// A caller, and the facts about a page of approvals that they may see.
pub struct Reader<'a> {
    caller: &'a Caller,
    now: Timestamp,
    /// Where the caller may list approvals and workspaces.
    scope: Option<Scope>,
    placements: HashMap<WorkspaceId, Placement>,
    names: HashMap<WorkspaceId, String>,
    /// By the id of the pending request.
    runs: HashMap<Uuid, EarlierRuns>,
    /// Only [`ApprovalService::detailed_reader`] sets this and `earlier_requests`.
    stop: Option<proto::Stop>,
    earlier_requests: Vec<proto::EarlierRequest>,
}

impl ApprovalService {
    /// Reads the facts about any number of approvals with three statements.
    pub async fn reader<'a>(
        &self,
        caller: &'a Caller,
        namespace: &Namespace,
        approvals: &[ApprovalView],
        now: Timestamp,
    ) -> Result<Reader<'a>, Error> {
        let workspaces = approvals.iter().map(|one| one.request.operation.workspace_id.clone());
        let workspaces = Vec::from_iter(workspaces.collect::<BTreeSet<_>>());
        let pending = approvals.iter().filter(|one| one.state() == State::Pending);
        let pending: Vec<_> = pending.map(|one| &*one.request).collect();
        let store = self.store.for_reader(caller.principal());
        let reader = Reader {
            caller,
            now,
            scope: caller.scope_for(Rpc::ListApprovals, namespace),
            placements: store.placements(namespace, &workspaces).await?,
            names: store.registered_names(namespace, &workspaces).await?,
            runs: store.earlier_runs(namespace, &pending).await?,
            stop: None,
            earlier_requests: Vec::new(),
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
        now: Timestamp,
    ) -> Result<Reader<'a>, Error> {
        let namespace = &approval.request.namespace;
        let mut reader =
            self.reader(caller, namespace, std::slice::from_ref(approval), now).await?;
        if reader.may_list(approval) && approval.erase_time.is_none() {
            reader.stop = self.cancelling_stop(caller, approval).await?;
            if let Some(runs) = reader.runs.get(&approval.id()) {
                reader.earlier_requests = self.earlier_requests(caller, approval, runs).await?;
            }
            caller.check_again()?;
        }
        Ok(reader)
    }

    /// The display names of the [visible path](Reader::visible_path) of an approval, from the top.
    pub async fn breadcrumbs(
        &self,
        reader: &Reader<'_>,
        approval: &Approval,
    ) -> Result<Vec<String>, Error> {
        let store = self.store.for_reader(reader.caller.principal());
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
        match self.placements.get_key_value(&approval.request.operation.workspace_id) {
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

    /// Why a pending request cannot be approved, if the policy names too few approvers.
    pub fn blocked_reason(&self, approval: &Approval) -> Option<String> {
        let placement = self.placements.get(&approval.request.operation.workspace_id)?;
        self.caller.policy().blocked_reason(approval, &placement.path)
    }

    /// False for a requester that sees only its own approvals there.
    pub(super) fn may_list(&self, approval: &Approval) -> bool {
        self.scope.as_ref().is_some_and(|scope| scope.covers(self.path(approval)))
    }

    /// Empty if the workspace has no name, or the caller may not know it.
    pub fn workspace_name(&self, approval: &Approval) -> &str {
        let name = self.names.get(&approval.request.operation.workspace_id);
        name.filter(|_| self.may_list(approval)).map_or("", String::as_str)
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
        let runs = self.runs.get(&approval.id()).filter(|_| self.may_list(approval));
        if policy.reads_placement(&operation.action) {
            let placement = self.placements.get(&operation.workspace_id);
            let change = policy_change(approval, policy, placement);
            summary.display_hints.get_or_insert_default().set_policy_change(change);
        }
        summary.reader_view = Some(proto::ReaderView {
            approve: self.may_approve(approval, summary.policy_change()).into(),
            deny: self.may_deny(approval).into(),
            workspace_display_name: name.to_owned(),
            notices: Vec::new(),
            repetition: runs.map(convert::repetition),
            stop: self.stop.clone(),
            earlier_requests: self.earlier_requests.clone(),
        });
        summary
    }

    /// An approval as the API returns it. `more` follows the notices that need no other approval.
    pub fn message(
        &self,
        approval: &ApprovalView,
        more: &[Notice],
    ) -> Result<proto::Approval, Error> {
        let mut summary = self.summary(approval);
        let notices = self.notices(approval, &summary);
        summary.reader_view.get_or_insert_default().notices =
            notices.iter().chain(more).map(Notice::to_message).collect();
        convert::with_context(summary, approval)
    }

    fn notices(&self, approval: &Approval, summary: &proto::Approval) -> Vec<Notice> {
        let mut notices = display::notices::notices(summary);
        if approval.state() != State::Pending {
            return notices;
        }
        let mut warn = |kind, text: &str| {
            if !text.is_empty() {
                notices.push(Notice::warning(kind, format!("{}.", text.trim_end_matches('.'))));
            }
        };
        warn(NoticeKind::Highlights, &display::highlights(summary));
        if let Some(why) = self.blocked_reason(approval) {
            warn(NoticeKind::TooFewApprovers, &format!("This cannot be approved: {why}"));
        }
        if let Some(unshown) = Unshown::of(&approval.request.operation.context) {
            warn(NoticeKind::NotShown, unshown.warning());
        }
        notices
    }
}

//! What approvals mean for the caller who reads them. The API and the page both show this.

use std::{
    collections::{BTreeSet, HashMap},
    mem, slice,
    sync::Arc,
};

use approval_api::{
    names::{Namespace, Text, WorkspaceId},
    proto,
};
use approval_core::{
    approval::{
        Approval, ApprovalView, CancelCause, State,
        history::{Ending, EndingKind},
        people::People,
        workspace::{MAX_DEPTH, Placement},
    },
    error::Error,
};
use approval_display::quorum::reader_can_approve;
use approval_engine::auth::{Caller, Scope, permissions::Rpc};
use approval_policy::title::{Description, Style};
use approval_store::approvals::facts::{Facts, FactsQuery};
use jiff::Timestamp;
use uuid::Uuid;

pub use self::questions::SentBack;
use super::ApprovalService;
use crate::proto::{
    convert,
    notices::{Background, add_notices},
    policy::policy_change,
};

mod eligibility;
mod peers;
mod possible_approvers;
mod questions;

/// Every request of a list can quote several reasons.
const MAX_LISTED_QUOTE_CHARS: usize = 200;

/// A list names each approval's workspace and its parent.
const LISTED_PATH_LEVELS: usize = 2;

/// A caller, and the facts about a page of approvals that they may see.
pub struct Reader<'a> {
    caller: &'a Caller,
    /// The database's time, which `Decide` uses too. The clock of this server may differ.
    now: Timestamp,
    /// Where the caller may list approvals and workspaces.
    scope: Option<Scope>,
    placements: HashMap<WorkspaceId, Placement>,
    /// Whether any workspace is registered. It is read only if an approval is pending.
    has_tree: bool,
    /// The display names of the approvals' workspaces and their parents. A detailed reader has the
    /// names of all ancestors.
    names: HashMap<WorkspaceId, String>,
    /// Whether the gate refuses everything, because the database may lack uses of approvals.
    has_lost_commits: bool,
    /// How earlier requests ended, by the id of the pending request.
    history: HashMap<Uuid, Vec<Ending>>,
    /// The stops that have cancelled the approvals, by id. Empty unless they were asked for.
    stops: HashMap<String, proto::Stop>,
    /// Only [`ApprovalService::detailed_reader`] sets this.
    compared: Option<ApprovalView>,
    /// Only [`ApprovalService::detailed_reader`] sets this.
    sent_back: SentBack,
}

impl ApprovalService {
    /// Reads the facts about any number of approvals, usually in one round trip.
    pub async fn reader<'a>(
        &self,
        caller: &'a Caller,
        namespace: &Namespace,
        approvals: &[ApprovalView],
    ) -> Result<Reader<'a>, Error> {
        let query = FactsQuery {
            named_levels: LISTED_PATH_LEVELS,
            max_quote_chars: MAX_LISTED_QUOTE_CHARS,
            ..FactsQuery::default()
        };
        let facts = self.read_facts(caller, namespace, approvals, query).await?;
        Ok(Reader::new(caller, namespace, facts))
    }

    /// Adds the workspaces and requests of the approvals to a query, and runs it.
    async fn read_facts<'a>(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        approvals: &'a [ApprovalView],
        mut query: FactsQuery<'a>,
    ) -> Result<Facts, Error> {
        query.workspaces = workspaces_of(approvals);
        query.needs_has_tree = approvals.iter().any(|one| one.state() == State::Pending);
        query.now = caller.call().database_time();
        if caller.scope_for(Rpc::ListApprovals, namespace).is_some() {
            let pending = approvals.iter().filter(|one| one.state() == State::Pending);
            query.pending = pending.map(|one| &*one.request).collect();
        } else {
            query.to_compare = None;
            query.successor = None;
        }

        let store = self.store.of(caller);
        let mut facts = store.facts(namespace, &query).await?;

        // A variant of a proxied request, or a request that was sent back, can be in another
        // workspace.
        let ended = facts.history.values().flatten().flat_map(|ending| &ending.request);
        let elsewhere: BTreeSet<&WorkspaceId> = ended
            .map(|request| &request.workspace_id)
            .chain(facts.sent_back.iter().map(|request| &request.workspace_id))
            .filter(|id| !facts.paths.placements.contains_key(id))
            .collect();
        if !elsewhere.is_empty() {
            let elsewhere: Vec<WorkspaceId> = elsewhere.into_iter().cloned().collect();
            let paths = store.named_paths(namespace, &elsewhere, 1).await?;
            facts.paths.placements.extend(paths.placements);
            facts.paths.names.extend(paths.names);
        }

        caller.check_again()?;
        Ok(facts)
    }

    /// Keeps the requests that the caller can approve, if necessary after a new login, and returns
    /// the others. This is much cheaper than their [summaries](Reader::summary), because it reads
    /// no names and no history.
    pub async fn retain_approvable(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        approvals: &mut Vec<ApprovalView>,
    ) -> Result<Vec<ApprovalView>, Error> {
        let query = FactsQuery {
            workspaces: workspaces_of(approvals),
            now: caller.call().database_time(),
            ..FactsQuery::default()
        };
        let facts = self.store.of(caller).facts(namespace, &query).await?;
        caller.check_again()?;

        let reader = Reader::new(caller, namespace, facts);
        let others = approvals.extract_if(.., |one| {
            let placement = reader.placements.get(&one.request.operation.workspace_id);
            let change = policy_change(one, caller.policy(), placement);
            let eligibility = reader.may_approve(one, change);
            !matches!(eligibility, proto::Eligibility::Allowed | proto::Eligibility::LoginRequired)
        });
        Ok(others.collect())
    }

    /// Like [`Self::reader`], but it also knows who stopped the approvals, and why.
    pub async fn reader_with_stops<'a>(
        &self,
        caller: &'a Caller,
        namespace: &Namespace,
        approvals: &[ApprovalView],
    ) -> Result<Reader<'a>, Error> {
        let mut reader = self.reader(caller, namespace, approvals).await?;
        reader.stops = self.cancelling_stops(caller, namespace, approvals).await?;
        Ok(reader)
    }

    /// A reader for one approval's own page. It also has the details that are too expensive to
    /// read for a list. A request to compare takes another round trip, and so do earlier
    /// questions. A stop takes several.
    pub async fn detailed_reader<'a>(
        &self,
        caller: &'a Caller,
        approval: &ApprovalView,
    ) -> Result<Reader<'a>, Error> {
        let namespace = &approval.request.namespace;
        let query = FactsQuery {
            named_levels: MAX_DEPTH,
            max_quote_chars: Text::MAX_CHARS,
            to_compare: if approval.request.series.is_none() { Some(&**approval) } else { None },
            successor: if approval.state() == State::Pending {
                Some(&*approval.request)
            } else {
                None
            },
            ..FactsQuery::default()
        };
        let approvals = std::slice::from_ref(approval);
        let mut facts = self.read_facts(caller, namespace, approvals, query).await?;
        let last_approved = facts.last_approved;
        let mut sent_back = mem::take(&mut facts.sent_back);
        let mut reader = Reader::new(caller, namespace, facts);
        if !reader.may_list(approval) || approval.erase_time.is_some() {
            return Ok(reader);
        }

        reader.stops = self.cancelling_stops(caller, namespace, slice::from_ref(approval)).await?;
        for ending in reader.history.values_mut().flatten() {
            if ending.kind == EndingKind::Stopped
                && let Some(request) = &mut ending.request
                && let Some(stopped) = self.if_visible(caller, namespace, request.id).await?
                && let Some(stop) =
                    self.cancelling_stops(caller, namespace, &[stopped]).await?.into_values().next()
            {
                request.quote = stop.reason;
            }
        }

        sent_back.retain(|request| reader.may_list_workspace(&request.workspace_id));
        reader.sent_back = self.rank_sent_back(caller, approval, sent_back).await?;

        let compared_id = match approval.request.series {
            Some(_) => approval.annotations.last_run.as_ref().and_then(|run| run.approval_id),
            None => last_approved,
        };
        if let Some(id) = compared_id {
            // A comparison draws attention away from what is unchanged, and no person has read what
            // a program approved. A series is compared with its last run, whoever allowed it.
            let compared = self.if_visible(caller, namespace, id).await?;
            let is_in_series = approval.request.series.is_some();
            reader.compared = compared.filter(|one| is_in_series || !one.is_decided_by_reviewer());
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
}

fn workspaces_of(approvals: &[ApprovalView]) -> Vec<WorkspaceId> {
    let distinct: BTreeSet<&WorkspaceId> =
        approvals.iter().map(|one| &one.request.operation.workspace_id).collect();
    distinct.into_iter().cloned().collect()
}

impl<'a> Reader<'a> {
    fn new(caller: &'a Caller, namespace: &Namespace, facts: Facts) -> Self {
        Self {
            caller,
            now: facts.now,
            scope: caller.scope_for(Rpc::ListApprovals, namespace),
            placements: facts.paths.placements,
            has_tree: facts.has_tree,
            names: facts.paths.names,
            has_lost_commits: facts.has_lost_commits,
            history: facts.history,
            stops: HashMap::new(),
            compared: None,
            sent_back: SentBack::default(),
        }
    }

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

    /// The people with whom to count an approval's verdicts.
    pub fn people_for(&self, approval: &Approval) -> Arc<People> {
        self.caller.policy().people_for(approval, self.path(approval))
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

    /// See [`proto::ReaderView::sent_back_approval_ids`].
    pub fn sent_back(&self) -> &SentBack {
        &self.sent_back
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

    /// The display names, or else the ids, of an approval's [visible path](Self::visible_path),
    /// from the top. Only a [detailed reader](ApprovalService::detailed_reader) has all the names.
    pub fn breadcrumbs(&self, approval: &Approval) -> Vec<String> {
        self.visible_path(approval).iter().rev().map(|id| self.name_or_id(id).to_owned()).collect()
    }

    fn name_or_id<'s>(&'s self, id: &'s WorkspaceId) -> &'s str {
        match self.names.get(id) {
            Some(name) if !name.is_empty() => name,
            Some(_) | None => id.as_str(),
        }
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
        let mut summary = self.without_approvers(approval, description);
        self.add_approvers_if_listable(&mut summary, approval);
        summary
    }

    /// Like [`Self::described`], for a row of a list. It has the possible approvers only if the
    /// caller cannot approve, because only then does a row show them, and they are slow to find.
    pub fn row_summary(
        &self,
        approval: &ApprovalView,
        description: &Description<'_>,
    ) -> proto::Approval {
        let mut summary = self.without_approvers(approval, description);
        if !reader_can_approve(&summary) {
            self.add_approvers_if_listable(&mut summary, approval);
        }
        summary
    }

    fn without_approvers(
        &self,
        approval: &ApprovalView,
        description: &Description<'_>,
    ) -> proto::Approval {
        let policy = self.caller.policy();
        let operation = &approval.request.operation;
        let mut summary = convert::described(approval, &approval.annotations, policy, description);
        if !self.may_list(approval) {
            convert::hide_last_run(&mut summary, self.caller.principal(), policy);
            convert::hide_aliases(&mut summary);
        }

        // Only a reader knows the path, on which an approver may have their role.
        convert::set_missing(&mut summary, approval, policy, self.path(approval));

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
            possible_approvers: None,
            sent_back_approval_ids: self.sent_back.ids().map(|id| id.to_string()).collect(),
            database_lost_commits: self.has_lost_commits,
            stop: match approval.cancellation() {
                Some(CancelCause::Stop(id)) => self.stops.get(&id.to_string()).cloned(),
                _ => None,
            },
            compared_approval_id: self
                .compared()
                .map(|one| one.id().to_string())
                .unwrap_or_default(),
        });

        let background = Background {
            path: placement.map_or(&[], |placement| &placement.path),
            has_tree: self.has_tree,
            history: &self.visible_history(approval),
            compared: self.compared.as_deref(),
        };
        add_notices(&mut summary, approval, &background, policy);
        summary
    }

    /// The names, reasons and state of a [`summary`](Self::summary), and its stop. It has no title
    /// and no notices, so it is cheap enough for a search.
    pub fn outline(&self, approval: &ApprovalView) -> proto::Approval {
        let policy = self.caller.policy();
        let mut outline =
            convert::without_highlights(approval, &approval.annotations, policy, String::new());
        if !self.may_list(approval) {
            convert::hide_last_run(&mut outline, self.caller.principal(), policy);
            convert::hide_aliases(&mut outline);
        }

        let stop = outline.cancellation.as_ref().and_then(|it| self.stops.get(&it.stop_id));
        outline.reader_view.get_or_insert_default().stop = stop.cloned();
        outline
    }

    /// An approval as the API returns it.
    pub fn message(&self, approval: &ApprovalView) -> Result<proto::Approval, Error> {
        convert::with_context(self.summary(approval), approval)
    }
}

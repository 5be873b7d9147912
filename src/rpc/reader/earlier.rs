//! The earlier approvals that help to judge one request, as far as the caller may read them.

use approval_api::{escape::Visible, proto::NoticeKind};
use approval_core::{
    approval::{Approval, ApprovalView, State},
    error::Error,
};
use approval_display::{comparison::unconfirmed_claim, notices::Notice};
use approval_engine::auth::{Caller, permissions::Rpc};
use uuid::Uuid;

use crate::{
    proto::policy::presentation,
    rpc::{ApprovalService, read::ApprovalQuery, scope::is_in_scope},
};

/// How many earlier requests are searched for the requester's previous one.
const MAX_EARLIER_REQUESTS: usize = 20;

impl ApprovalService {
    /// The notices about a pending request that quote or compare another approval.
    pub(crate) async fn notices_from_history(
        &self,
        caller: &Caller,
        approval: &ApprovalView,
    ) -> Result<Vec<Notice>, Error> {
        let operation = &approval.request.operation;
        let rule = &caller.policy.display_rule(operation);
        let mut notices = Vec::new();
        if approval.state() == State::Pending
            && rule.diff.is_some()
            && let Some(earlier) = self.to_compare_with(caller, approval).await?
            && earlier.erase_time.is_none()
            && earlier.request.operation.context != operation.context
        {
            let contexts = [&earlier.request.operation.context, &operation.context];
            notices.extend(unconfirmed_claim(contexts, &presentation(rule)));
        }
        let denial = self.previous_denial(caller, approval).await?;
        if let Some(reason) = denial.and_then(|denied| denied.closing()?.reason) {
            let reason = Visible(reason.as_str());
            let message = format!("An approver denied the previous request: \"{reason}\".");
            let notice = Notice::warning(NoticeKind::PreviousDenial, message);
            notices.push(Notice { is_warning: false, ..notice });
        }
        Ok(notices)
    }

    /// The requester's previous request for this workspace and action, if it was denied without a
    /// cooldown. Its parameters may differ, if the approver asked for a change.
    pub(crate) async fn previous_denial(
        &self,
        caller: &Caller,
        approval: &Approval,
    ) -> Result<Option<ApprovalView>, Error> {
        if approval.state() != State::Pending || approval.request.recent_denials == 0 {
            return Ok(None);
        }
        let operation = &approval.request.operation;
        let earlier = self.earlier(caller, approval).await?;
        let previous = earlier.into_iter().find(|one| {
            let other = &one.request.operation;
            other.requested_by == operation.requested_by
                && other.on_behalf_of == operation.on_behalf_of
        });
        Ok(previous.filter(|previous| previous.allows_retry()))
    }

    /// In a series, the approval that its last run consumed. Otherwise, the newest earlier request
    /// for the same workspace and action that was approved.
    pub(crate) async fn to_compare_with(
        &self,
        caller: &Caller,
        approval: &ApprovalView,
    ) -> Result<Option<ApprovalView>, Error> {
        let id = match approval.request.series {
            Some(_) => approval.annotations.last_run.as_ref().and_then(|run| run.approval_id),
            None => self.last_approved(caller, approval).await?,
        };
        let Some(id) = id else { return Ok(None) };
        match self.visible(caller, &approval.request.namespace, id).await {
            Ok(earlier) => Ok(Some(earlier)),
            // Retention has deleted it, or the caller may not see it.
            Err(Error::ApprovalNotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// `None` unless the caller may list the workspace. Even a requester's own approval would
    /// reveal that nobody else has had one since.
    async fn last_approved(
        &self,
        caller: &Caller,
        approval: &Approval,
    ) -> Result<Option<Uuid>, Error> {
        let request = &approval.request;
        let namespace = &request.namespace;
        let store = self.store.for_reader(&caller.principal);
        let Some(scope) = caller.calling(Rpc::ListApprovals).scope(namespace) else {
            return Ok(None);
        };
        if !is_in_scope(&scope, &store, namespace, &request.operation.workspace_id).await? {
            return Ok(None);
        }
        Ok(store.last_approved_before(request).await?)
    }

    /// The earlier requests for the same workspace and action, newest first.
    async fn earlier(
        &self,
        caller: &Caller,
        approval: &Approval,
    ) -> Result<Vec<ApprovalView>, Error> {
        let request = &approval.request;
        let search = ApprovalQuery {
            workspaces: vec![request.operation.workspace_id.clone()],
            actions: vec![request.operation.action.clone()],
            ..ApprovalQuery::default()
        };
        let caller = caller.calling(Rpc::ListApprovals);
        let before = Some(request.id);
        match self.find(&caller, &request.namespace, search, before, MAX_EARLIER_REQUESTS).await {
            Ok(page) => Ok(page.approvals),
            // A requester sees only its own approval.
            Err(Error::RoleMissing) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}

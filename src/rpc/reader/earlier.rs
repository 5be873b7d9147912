//! The earlier approvals that help to judge one request, as far as the caller may read them.

use approval_api::{
    escape::Visible,
    proto::{EarlierRequest, NoticeKind},
};
use approval_core::{
    approval::{Approval, ApprovalView, State},
    error::Error,
};
use approval_display::notices::{Notice, unconfirmed_claim};
use approval_engine::auth::{Caller, permissions::Rpc};
use approval_store::approvals::runs::EarlierRuns;
use uuid::Uuid;

use crate::{
    proto::policy::presentation,
    rpc::{ApprovalService, scope::is_in_scope},
};

impl ApprovalService {
    /// The notices about a pending request that quote or compare another approval.
    pub(crate) async fn notices_from_history(
        &self,
        caller: &Caller,
        approval: &ApprovalView,
    ) -> Result<Vec<Notice>, Error> {
        let operation = &approval.request.operation;
        let rule = &caller.policy().display_rule(operation);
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

    /// The requests behind the notices about an operation's history.
    pub(super) async fn earlier_requests(
        &self,
        caller: &Caller,
        approval: &Approval,
        runs: &EarlierRuns,
    ) -> Result<Vec<EarlierRequest>, Error> {
        let mut requests = Vec::new();
        for (kind, id) in [
            (NoticeKind::RevokedBefore, runs.revoked.map(|request| request.id)),
            (NoticeKind::StoppedBefore, runs.stopped.map(|request| request.id)),
            (NoticeKind::AlreadyRan, runs.last_approval_id),
        ] {
            let Some(earlier) = self.earlier_if_visible(caller, approval, id).await? else {
                continue;
            };
            let reason = match self.cancelling_stop(caller, &earlier).await? {
                Some(stop) => Some(stop.reason),
                None => earlier.closing().and_then(|closing| Some(closing.reason?.to_string())),
            };
            requests.push(EarlierRequest {
                notice_kind: kind.into(),
                approval_id: earlier.id().to_string(),
                reason: reason.unwrap_or_default(),
            });
        }
        Ok(requests)
    }

    /// The requester's previous request for this workspace and action, if it was denied without a
    /// cooldown. Its parameters may differ, if the approver asked for a change.
    pub async fn previous_denial(
        &self,
        caller: &Caller,
        approval: &Approval,
    ) -> Result<Option<ApprovalView>, Error> {
        if approval.state() != State::Pending
            || approval.request.recent_denials == 0
            || !self.may_list_workspace(caller, approval).await?
        {
            return Ok(None);
        }
        let store = self.store.for_reader(caller.principal());
        let id = store.previous_request(&approval.request).await?;
        let previous = self.earlier_if_visible(caller, approval, id).await?;
        Ok(previous.filter(|previous| previous.allows_retry()))
    }

    /// In a series, the approval that its last run consumed. Otherwise, the newest earlier request
    /// for the same workspace and action that was approved.
    pub async fn to_compare_with(
        &self,
        caller: &Caller,
        approval: &ApprovalView,
    ) -> Result<Option<ApprovalView>, Error> {
        let id = if approval.request.series.is_some() {
            approval.annotations.last_run.as_ref().and_then(|run| run.approval_id)
        } else if self.may_list_workspace(caller, approval).await? {
            let store = self.store.for_reader(caller.principal());
            store.last_approved_before(&approval.request).await?
        } else {
            None
        };
        self.earlier_if_visible(caller, approval, id).await
    }

    async fn earlier_if_visible(
        &self,
        caller: &Caller,
        approval: &Approval,
        id: Option<Uuid>,
    ) -> Result<Option<ApprovalView>, Error> {
        let Some(id) = id else { return Ok(None) };
        match self.visible(caller, &approval.request.namespace, id).await {
            Ok(earlier) => Ok(Some(earlier)),
            // Retention has deleted it, or the caller may not see it.
            Err(Error::ApprovalNotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Searching a workspace's history needs this permission. Even a requester's own approval would
    /// reveal that nobody else has had one since.
    async fn may_list_workspace(
        &self,
        caller: &Caller,
        approval: &Approval,
    ) -> Result<bool, Error> {
        let request = &approval.request;
        let namespace = &request.namespace;
        let store = self.store.for_reader(caller.principal());
        let Some(scope) = caller.scope_for(Rpc::ListApprovals, namespace) else {
            return Ok(false);
        };
        is_in_scope(&scope, &store, namespace, &request.operation.workspace_id).await
    }
}

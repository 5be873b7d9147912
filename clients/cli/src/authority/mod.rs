//! The calls to the authority that several commands make.

use std::time::{Duration, Instant};

use approval_api::escape::{Sentence, quoted};
use approval_client::{
    Error, Gate,
    proto::{
        ActionPolicy, Approval, ApprovalState, GetApprovalRequest, GetPolicyRequest,
        GetPolicyResponse, GetStatusRequest, GetStatusResponse, ListApprovalsRequest,
        ListApprovalsResponse, NAMESPACE_KEY, Namespaced,
        approval_service_client::ApprovalServiceClient,
    },
};
use approval_core::approval::category::Category;
use approval_display::record::HistoryRecord;
use tonic::{Request, Response, Status, transport::Channel};

pub(crate) use self::args::CommonArgs;
pub use self::args::ConnectionArgs;
use crate::{
    exit::{CommandFailure, Exit},
    v1alpha::report_service_client::ReportServiceClient,
};

mod args;

pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The server works on a call for up to 10 s, and a page can then have megabytes to transfer.
const LARGE_READ_TIMEOUT: Duration = Duration::from_secs(15);

/// The authority, for one caller in one namespace.
#[derive(Clone)]
pub struct Authority {
    pub gate: Gate,
    /// The authority's URL.
    pub server: String,
    /// Empty for the default namespace.
    pub namespace: String,
}

/// Returns the approval of a response, which must have one.
pub(super) fn expect_approval(approval: Option<Approval>) -> Result<Approval, CommandFailure> {
    approval.ok_or_else(|| CommandFailure::new(Exit::Failure, "the response has no approval"))
}

impl Authority {
    /// `in the namespace default`, for answers that would mislead somebody who meant another one.
    pub(super) fn in_namespace(&self) -> String {
        format!("in the namespace {}", quoted(self.namespace_name()))
    }

    pub(super) fn namespace_name(&self) -> &str {
        if self.namespace.is_empty() { "default" } else { &self.namespace }
    }

    /// A command for the reader to paste, which acts in this namespace.
    pub(super) fn suggest(&self, arguments: &str) -> String {
        approval_display::suggested_command(&self.namespace, arguments)
    }

    /// The failure of a call, with the advice that depends on this authority's address or
    /// namespace.
    pub(super) fn failure(&self, error: impl Into<CommandFailure>) -> CommandFailure {
        error.into().at(&self.server, &self.namespace)
    }

    /// Makes a call without a wait.
    pub(super) async fn call<Req: Clone + Namespaced, Resp, Fut>(
        &self,
        request: Req,
        call: impl Fn(ApprovalServiceClient<Channel>, Request<Req>) -> Fut,
    ) -> Result<Resp, CommandFailure>
    where
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let response = self.gate.call_service(
            Duration::ZERO,
            |_| request.clone(),
            |channel, request| call(ApprovalServiceClient::new(channel), request),
        );
        response.await.map_err(|error| self.failure(error))
    }

    /// Reads a page of a list, or a report. Its first attempt gets [`LARGE_READ_TIMEOUT`], because
    /// several short attempts would each start the work again. A server that is down still fails
    /// the command after the usual retries.
    pub(super) async fn read_large<Req: Clone + Namespaced, Resp, Fut>(
        &self,
        request: Req,
        call: impl Fn(Channel, Request<Req>) -> Fut,
    ) -> Result<Resp, CommandFailure>
    where
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let first = self.gate.call_service_once(LARGE_READ_TIMEOUT, || request.clone(), &call);
        let response = match first.await {
            Err(Error::Unavailable(_)) => {
                self.gate.call_service(Duration::ZERO, |_| request.clone(), &call).await
            }
            response => response,
        };
        response.map_err(|error| self.failure(error))
    }

    /// Like [`Self::read_large`], for the experimental reports.
    pub(super) async fn report<Req: Clone + Namespaced, Resp, Fut>(
        &self,
        request: Req,
        call: impl Fn(ReportServiceClient<Channel>, Request<Req>) -> Fut,
    ) -> Result<Resp, CommandFailure>
    where
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        self.read_large(request, |channel, it| call(ReportServiceClient::new(channel), it)).await
    }

    pub(super) async fn status(&self) -> Result<GetStatusResponse, CommandFailure> {
        let request = GetStatusRequest { namespace: self.namespace.clone() };
        let status = self.gate.call(request, async |channel, it| {
            ApprovalServiceClient::new(channel).get_status(it).await
        });
        status.await.map_err(|error| match error {
            // Any role in any namespace permits this call, so `--namespace` cannot be the cause.
            Error::Refused(status) if approval_client::reason(&status) == "ROLE_MISSING" => {
                CommandFailure::new(Exit::Refused, Sentence(status.message()))
                    .with_advice("ask the policy's maintainer")
            }
            error => self.failure(error),
        })
    }

    /// The failure of a request for approval. If a role is missing, it names the workspaces in
    /// which the credential may ask.
    pub(super) async fn request_failure(&self, error: Error) -> CommandFailure {
        match self.where_to_request(&error).await {
            Some(advice) => CommandFailure::from(error).with_advice(&advice),
            None => self.failure(error),
        }
    }

    /// After a request that lacked a role, a clause that names the workspaces in which the
    /// credential may ask. `None` after other errors, or if it may ask in none or in all.
    pub(super) async fn where_to_request(&self, error: &Error) -> Option<String> {
        if error.reason() != "ROLE_MISSING" {
            return None;
        }

        let status = self.status().await.ok()?;
        let roles = status.roles.iter().filter(|binding| binding.role == "requester");
        let workspaces: Vec<String> =
            roles.flat_map(|binding| &binding.workspace_ids).map(|id| quoted(id)).collect();
        if workspaces.is_empty() || workspaces.contains(&quoted("*")) {
            return None;
        }
        Some(format!("this credential can request in {}", workspaces.join(", ")))
    }

    /// Returns the policy's settings for an action. Empty if the policy does not list it.
    pub(super) async fn rule_of(&self, action: &str) -> Result<ActionPolicy, CommandFailure> {
        let mut actions = self.policy().await?.actions.into_iter();
        Ok(actions.find(|rule| rule.action == action).unwrap_or_default())
    }

    pub(super) async fn policy(&self) -> Result<GetPolicyResponse, CommandFailure> {
        // The request has no namespace, but a proxy may need one to route it.
        let namespace = self.namespace_name();
        let policy = self.call(GetPolicyRequest {}, async |mut approvals, mut request| {
            if let Ok(namespace) = namespace.parse() {
                request.metadata_mut().insert(NAMESPACE_KEY, namespace);
            }
            approvals.get_policy(request).await
        });
        policy.await
    }

    pub(super) async fn get(&self, id: &str) -> Result<Approval, CommandFailure> {
        let request =
            GetApprovalRequest { namespace: self.namespace.clone(), approval_id: id.to_owned() };
        let got = self
            .call(request, async |mut approvals, request| approvals.get_approval(request).await);
        expect_approval(got.await?.approval)
    }

    /// Returns one page of a list, with at most `size` rows.
    pub async fn page(
        &self,
        request: &ListApprovalsRequest,
        size: usize,
    ) -> Result<ListApprovalsResponse, CommandFailure> {
        let request = ListApprovalsRequest {
            namespace: self.namespace.clone(),
            page_size: size.try_into().unwrap_or(i32::MAX),
            ..request.clone()
        };
        let page = self.read_large(request, async |channel, it| {
            ApprovalServiceClient::new(channel).list_approvals(it).await
        });
        page.await
    }

    /// Like [`Self::page`]. With a category, it keeps only the rows that statistics count in it.
    pub async fn page_of(
        &self,
        request: &ListApprovalsRequest,
        category: Option<Category>,
        limit: usize,
    ) -> Result<ListApprovalsResponse, CommandFailure> {
        let Some(category) = category else { return self.page(request, limit).await };
        let is_counted =
            |record: HistoryRecord<'_>| record.is_counted(category, request.start_time);

        // A page with too many rows is read again, so that its token skips none.
        let mut size = usize::MAX;
        loop {
            let mut page = self.page(request, size).await?;
            let records = HistoryRecord::all(&page);
            match (0..records.len()).filter(|at| is_counted(records[*at])).nth(limit) {
                Some(first_surplus) => size = first_surplus,
                None => {
                    page.approvals.retain(|one| is_counted(HistoryRecord::Approval(one)));
                    page.budget_uses.retain(|one| is_counted(HistoryRecord::BudgetUse(one)));
                    return Ok(page);
                }
            }
        }
    }

    /// Collects the pages of a list, up to a row limit. After `timeout`, it returns the rows found
    /// so far, with the next page's token.
    pub async fn list(
        &self,
        mut request: ListApprovalsRequest,
        category: Option<Category>,
        limit: usize,
        timeout: Duration,
    ) -> Result<ListApprovalsResponse, CommandFailure> {
        let started = Instant::now();
        let mut all = ListApprovalsResponse::default();
        let mut left = limit;
        loop {
            let next = self.page_of(&request, category, left).await?;
            left = left.saturating_sub(next.approvals.len() + next.budget_uses.len());
            all.approvals.extend(next.approvals);
            all.budget_uses.extend(next.budget_uses);
            all.deleted_until_time = next.deleted_until_time;
            if request.page_token.is_empty() {
                all.watch_cursor = next.watch_cursor;
            }
            all.next_page_token.clone_from(&next.next_page_token);
            if next.next_page_token.is_empty() || left == 0 || started.elapsed() >= timeout {
                return Ok(all);
            }
            request.page_token = next.next_page_token;
        }
    }

    /// For a pending request, the approval that the last run of its series consumed. Outside a
    /// series, the request for the same workspace and action that was last approved or used.
    ///
    /// `None` also if the caller may not see it, or retention has deleted it.
    pub(super) async fn to_compare_with(&self, approval: &Approval) -> Option<Approval> {
        let id = approval.reader_view.as_ref().map_or("", |view| &view.compared_approval_id);
        if id.is_empty() || approval.state() != ApprovalState::Pending {
            return None;
        }
        // The server has sent the warnings, so a failure here must not prevent a decision.
        self.get(id).await.ok()
    }
}

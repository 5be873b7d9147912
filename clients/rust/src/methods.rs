//! The methods that take the API's request as it is.

use futures_util::{Stream, TryStreamExt, stream};

use crate::{
    Error, Gate,
    proto::{self, Approval, approval_service_client::ApprovalServiceClient},
    rpc,
};

/// Each of these methods can also fail as [`Gate::call`] does. Their documentation names the usual
/// values of [`Error::reason`].
impl Gate {
    /// Lists the matching approvals, newest first. It fetches each page when you reach it, and ends
    /// after an error.
    pub fn list_approvals(
        &self,
        request: proto::ListApprovalsRequest,
    ) -> impl Stream<Item = Result<Approval, Error>> + Unpin {
        let pages = self.list_approval_pages(request);
        pages
            .map_ok(|page| stream::iter(page.approvals.into_iter().map(Ok::<_, Error>)))
            .try_flatten()
    }

    /// Like [`Gate::list_approvals`], but yields complete responses, which also have the budget
    /// uses and the cursor for a subscription.
    pub fn list_approval_pages(
        &self,
        request: proto::ListApprovalsRequest,
    ) -> impl Stream<Item = Result<proto::ListApprovalsResponse, Error>> + Unpin {
        pages(request.page_token.clone(), move |page_token| {
            let request = proto::ListApprovalsRequest { page_token, ..request.clone() };
            async move {
                let page = self.call(request, rpc!(ApprovalServiceClient::list_approvals)).await?;
                Ok((page.next_page_token.clone(), page))
            }
        })
    }

    /// Returns an approval in its current state. Its `reader_view` says whether the caller may
    /// decide.
    ///
    /// # Errors
    ///
    /// `APPROVAL_NOT_FOUND` if it does not exist, or the caller may not see it.
    pub async fn get_approval(
        &self,
        request: proto::GetApprovalRequest,
    ) -> Result<Approval, Error> {
        let response = self.call(request, rpc!(ApprovalServiceClient::get_approval)).await?;
        required(response.approval)
    }

    /// Withdraws a pending request or an unused approval. Only the principal that requested it can.
    ///
    /// # Errors
    ///
    /// `NOT_PENDING` if it was closed in another way.
    pub async fn withdraw_approval(
        &self,
        request: proto::WithdrawApprovalRequest,
    ) -> Result<Approval, Error> {
        let response = self.call(request, rpc!(ApprovalServiceClient::withdraw_approval)).await?;
        required(response.approval)
    }

    /// Revokes a pending or approved request. Requires the approver role and a reason.
    ///
    /// # Errors
    ///
    /// `NOT_APPROVED` if it was closed in another way.
    pub async fn revoke_approval(
        &self,
        request: proto::RevokeApprovalRequest,
    ) -> Result<Approval, Error> {
        let response = self.call(request, rpc!(ApprovalServiceClient::revoke_approval)).await?;
        required(response.approval)
    }

    /// Ends the cooldown of a mistaken denial, so that the operation can be requested again.
    /// Requires the approver role and a reason.
    ///
    /// # Errors
    ///
    /// `NOT_DENIED` if the request was not denied.
    pub async fn lift_denial(&self, request: proto::LiftDenialRequest) -> Result<Approval, Error> {
        let response = self.call(request, rpc!(ApprovalServiceClient::lift_denial)).await?;
        required(response.approval)
    }

    /// Records an operation's result without its [`crate::Permit`], or corrects an unknown result
    /// once.
    ///
    /// # Errors
    ///
    /// `NOT_CONSUMED` if the approval was not used, and `RESULT_RECORDED` if it has another result.
    pub async fn report_result(
        &self,
        request: proto::ReportResultRequest,
    ) -> Result<Approval, Error> {
        let _under_way = self.servers.reports.token();
        let gate = Self { servers: self.servers.for_report().into(), ..self.clone() };
        let response = gate.call(request, rpc!(ApprovalServiceClient::report_result)).await?;
        required(response.approval)
    }

    /// Blocks all matching operations until [`Gate::resume`], and cancels their open approvals.
    /// Show the response's `warning` to the user.
    ///
    /// # Errors
    ///
    /// `NOT_AN_APPROVER` unless the caller approves all actions there, and `TOO_MANY_STOPS` if it
    /// must resume some stops or stop a larger scope. After `LOG_LOCKED`, the stop may still take
    /// effect.
    pub async fn stop(&self, request: proto::StopRequest) -> Result<proto::StopResponse, Error> {
        self.call(request, rpc!(ApprovalServiceClient::stop)).await
    }

    /// Ends a stop. The approvals that it cancelled stay cancelled.
    ///
    /// # Errors
    ///
    /// `STOP_NOT_FOUND` if there is no such stop, and `OWN_STOP` if it applies to the caller.
    pub async fn resume(&self, request: proto::ResumeRequest) -> Result<(), Error> {
        self.call(request, rpc!(ApprovalServiceClient::resume)).await.map(drop)
    }

    /// Lists the active stops, oldest first, or with `resumed` the past stops, newest first. It
    /// fetches each page when you reach it, and ends after an error.
    pub fn list_stops(
        &self,
        request: proto::ListStopsRequest,
    ) -> impl Stream<Item = Result<proto::Stop, Error>> + Unpin {
        let pages = pages(request.page_token.clone(), move |page_token| {
            let request = proto::ListStopsRequest { page_token, ..request.clone() };
            async move {
                let page = self.call(request, rpc!(ApprovalServiceClient::list_stops)).await?;
                Ok((page.next_page_token, page.stops))
            }
        });
        pages.map_ok(|page| stream::iter(page.into_iter().map(Ok::<_, Error>))).try_flatten()
    }

    /// Returns the gated actions, with the details needed to request and display them.
    ///
    /// # Errors
    ///
    /// `ROLE_MISSING` if the caller has no role.
    pub async fn get_policy(&self) -> Result<proto::GetPolicyResponse, Error> {
        self.call(proto::GetPolicyRequest {}, rpc!(ApprovalServiceClient::get_policy)).await
    }

    /// Returns the caller's identity and roles, its pending count, and up to ten active stops.
    ///
    /// # Errors
    ///
    /// `ROLE_MISSING` if the caller has no role in any namespace.
    pub async fn get_status(
        &self,
        request: proto::GetStatusRequest,
    ) -> Result<proto::GetStatusResponse, Error> {
        self.call(request, rpc!(ApprovalServiceClient::get_status)).await
    }
}

/// Unwraps the only field of a response.
pub(crate) fn required<T>(field: Option<T>) -> Result<T, Error> {
    field.ok_or_else(|| Error::InvalidResponse("it is empty".to_owned()))
}

/// Follows page tokens. `fetch` returns the next page's token, and the page.
pub(crate) fn pages<Page, Fetching>(
    first_token: String,
    fetch: impl Fn(String) -> Fetching,
) -> impl Stream<Item = Result<Page, Error>> + Unpin
where
    Fetching: Future<Output = Result<(String, Page), Error>>,
{
    Box::pin(stream::try_unfold(Some(first_token), move |token: Option<String>| {
        let fetching = token.map(&fetch);
        async move {
            let Some(fetching) = fetching else { return Ok::<_, Error>(None) };
            let (next_token, page) = fetching.await?;
            Ok(Some((page, (!next_token.is_empty()).then_some(next_token))))
        }
    }))
}

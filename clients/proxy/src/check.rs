//! The calls to `HttpCheckService`. A check either may consume an approval or waits for a decision,
//! never both: the first kind must be finished, and the second must end when its client leaves.

use std::{error::Error as _, iter::successors, time::Duration};

use approval_api::{
    escape::Sentence,
    ext_authz::RejectionKind,
    names::{BackendName, OnBehalfOf},
};
use approval_client::{
    Error, Gate,
    proto::{
        CheckHttpRequestRequest, CheckHttpRequestResponse, GetHttpRequestStatusRequest,
        GetHttpRequestStatusResponse, NAMESPACE_KEY,
        check_http_request_response::{self as answer, Answer, Forward},
    },
    reason,
};
use approval_core::approval::gate::Consumes;
use approval_runtime::telemetry::outage::Outage;
use http::HeaderName;
use tokio::time::{Instant, sleep};
use tonic::{ConnectError, Request, Response, Status, transport::Channel};
use tonic_types::StatusExt;
use uuid::Uuid;

use self::generated::http_check_service_client::HttpCheckServiceClient;
use super::{
    grpc::Deadline,
    record::{METRICS, RequestRecord},
    rejection::Rejection,
    request::Prepared,
    status::StatusQuery,
};

#[allow(clippy::all, clippy::unwrap_used)]
mod generated {
    tonic::include_proto!("approvals.v1");
}

/// The authority waits 10 s for its database, and up to 30 s more for a commit that is in doubt.
const CHECK_TIMEOUT: Duration = Duration::from_secs(45);

/// Longer than the longest `wait` of a policy.
const WAIT_TIMEOUT: Duration = Duration::from_secs(55);

/// The authority ends a wait this long before the check's deadline. So a check with this timeout is
/// answered without a wait.
const WAIT_MARGIN: Duration = Duration::from_secs(1);

/// How long a check is retried after its response was lost.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// How long a waiting request pauses after an outage, or if the authority has no room for its wait.
pub(super) const WAIT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Some requests can succeed during an outage, and must not cause a recovery to be logged.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(5);

/// The authority that the proxy asks.
pub struct Authority {
    /// The client for checks. It must have a requester's credential.
    pub gate: Gate,
    /// The URL, for the log.
    pub server: String,
    /// Only for routing, because the policy chooses a request's namespace. Empty to send none.
    pub namespace: String,
}

pub(super) struct Checker {
    pub(super) authority: Authority,
    backend: BackendName,
    /// Empty if the backend gets no header with the user.
    user_header: String,
    outage: Outage,
}

pub(super) struct ConsumedApproval {
    pub(super) namespace: String,
    pub(super) id: Uuid,
}

pub(super) enum Checked {
    /// The request needs no approval.
    Allowed(Forward),
    /// `is_exclusive`: no other request can pass on this approval.
    Approved {
        changes: Forward,
        approval: ConsumedApproval,
        is_exclusive: bool,
        kind: CallKind,
    },
    /// The request may wait this long for the decision about this approval.
    Pending(Uuid, Duration),
    /// A failover or a restore has ended the approval that the request has waited for.
    Lost,
    /// The headers of a gRPC call are not enough for a decision.
    NeedsBody,
    Rejected(Rejection),
}

/// How a wait for a decision has ended, if the request may still pass.
pub(super) enum Waited {
    Approved,
    /// See [`Checked::Lost`].
    Lost,
}

/// The kind of call in an approved request's body. It decides how the response is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CallKind {
    /// HTTP or gRPC.
    Plain,
    Graphql,
    Tool,
}

impl Checker {
    pub(super) fn new(
        authority: Authority,
        backend: BackendName,
        user_header: Option<&HeaderName>,
    ) -> Self {
        let user_header = user_header.map(ToString::to_string).unwrap_or_default();
        let name = format!("the authority at {}", authority.server);
        let outage = Outage::with_recovery_time("authority", name.into(), RECOVERY_TIME);
        Self { authority, backend, user_header, outage }
    }

    /// A check that may consume an approval, so it must not be cancelled. If its response is lost,
    /// it is retried with the same `request_id`, and the authority repeats its answer.
    ///
    /// If the body is unread, it checks only the headers, which never consumes an approval.
    pub(super) async fn check(
        &self,
        request: &Prepared,
        consumes: Consumes,
        record: &RequestRecord,
    ) -> Checked {
        let mut answer = self.call(request, consumes, CHECK_TIMEOUT).await;
        let is_unread = request.body.is_unread();
        if is_unread && matches!(answer_in(&answer), Some(Answer::NeedsBody(_))) {
            return Checked::NeedsBody;
        }
        if is_unread || !is_in_doubt(&answer) {
            return answer.map_or_else(|error| Checked::Rejected(rejection(&error)), read);
        }

        let end = Instant::now() + RETRY_TIMEOUT;
        while is_unavailable(&answer) && Instant::now() < end {
            sleep(RETRY_DELAY).await;
            answer = self.call(request, consumes, RETRY_TIMEOUT).await;
        }

        let rejection = match answer.map(read) {
            // The client's key has passed, either in the lost check or in another request.
            Ok(Checked::Rejected(rejection)) if rejection.is(RejectionKind::Repeated) => {
                rejection.into_outcome_unknown()
            }
            Ok(Checked::Rejected(rejection)) if !rejection.is(RejectionKind::Pending) => rejection,
            Ok(checked) => return checked,
            Err(error) => rejection(&error),
        };

        METRICS.approvals_in_doubt.inc();
        let request = record.request();
        tracing::warn!(%request, "a check without a response may have consumed an approval; the request was not sent");
        Checked::Rejected(rejection)
    }

    /// Waits until an approval is granted, without consuming it. It ends before the deadline of a
    /// gRPC call, so that the client reads why the call is held. An outage does not end it before
    /// `until`. `is_resumed`: the request has already waited for another approval.
    pub(super) async fn wait(
        &self,
        request: &Prepared,
        approval: Uuid,
        until: Instant,
        mut is_resumed: bool,
    ) -> Result<Waited, Rejection> {
        let response = loop {
            let mut timeout = request.deadline.map_or(WAIT_TIMEOUT, Deadline::remaining);
            if is_resumed {
                // Otherwise the authority would grant the route's whole `wait` again.
                timeout =
                    timeout.min(until.saturating_duration_since(Instant::now()) + WAIT_MARGIN);
            }
            let timeout = timeout.clamp(WAIT_MARGIN, WAIT_TIMEOUT);
            let response = self.call(request, Consumes::PollOnly(approval), timeout).await;

            let has_time = Instant::now() + WAIT_RETRY_DELAY < until
                && request
                    .deadline
                    .is_none_or(|end| end.remaining() > WAIT_RETRY_DELAY + WAIT_MARGIN);
            if !(is_unavailable(&response) && has_time) {
                break response.map_err(|error| rejection(&error))?;
            }
            sleep(WAIT_RETRY_DELAY).await;
            is_resumed = true;
        };

        match response.answer {
            // After `Forward`, a reload has opened the route. Another check follows either way.
            Some(Answer::Ready(_) | Answer::Forward(_)) => Ok(Waited::Approved),
            Some(Answer::Reject(_)) if response.may_ask_again => Ok(Waited::Lost),
            Some(Answer::Reject(response) | Answer::OutcomeUnknown(response)) => {
                Err(response.into())
            }
            Some(Answer::Wait(_) | Answer::NeedsBody(_)) | None => Err(Rejection::invalid_answer()),
        }
    }

    /// Asks what became of a user's held request, and waits up to `wait` while it is pending.
    pub(super) async fn status(
        &self,
        query: &StatusQuery,
        user: &OnBehalfOf,
        wait: Duration,
    ) -> Result<GetHttpRequestStatusResponse, Rejection> {
        let message = || GetHttpRequestStatusRequest {
            namespace: query.namespace.to_string(),
            approval_id: query.id.to_string(),
            backend: self.backend.to_string(),
            on_behalf_of: user.to_string(),
            wait: wait.try_into().ok(),
        };
        // The authority waits for at most four fifths of a call's timeout.
        let timeout = RETRY_TIMEOUT + wait + wait / 4;
        let response =
            self.authority.gate.call_service_once(timeout, message, |channel, message| async {
                HttpCheckServiceClient::new(channel).get_http_request_status(message).await
            });
        response.await.map_err(|error| match error.reason().as_str() {
            "APPROVAL_NOT_FOUND" => Rejection::unknown_status_url(),
            _ => {
                self.record_error(&error);
                rejection(&error)
            }
        })
    }

    async fn call(&self, request: &Prepared, consumes: Consumes, timeout: Duration) -> Called {
        let start = Instant::now();
        let mut answer = self.call_once(request, consumes, timeout).await;
        if matches!(&answer, Err(Error::Unavailable(status)) if reason(status) == "CERTIFICATE_EXPIRED")
        {
            // The authority is closing this connection, and the next has the renewed certificate.
            sleep(RETRY_DELAY).await;
            let remaining = timeout.saturating_sub(start.elapsed()).max(WAIT_MARGIN);
            answer = self.call_once(request, consumes, remaining).await;
        }

        match &answer {
            Ok(_) => self.outage.record_success(),
            Err(error) => self.record_error(error),
        }
        answer
    }

    fn record_error(&self, error: &Error) {
        match error {
            Error::Unavailable(_) => self.outage.record_failure(Sentence(&error.to_string())),
            _ => self.outage.record_refusal(Sentence(&error.to_string())),
        }
    }

    async fn call_once(&self, request: &Prepared, consumes: Consumes, timeout: Duration) -> Called {
        self.authority
            .gate
            .call_service_once(
                timeout,
                || CheckHttpRequestRequest {
                    backend: self.backend.to_string(),
                    user_header: self.user_header.clone(),
                    consume: consumes.may_consume(),
                    approval_id: consumes.named().map(|id| id.to_string()).unwrap_or_default(),
                    ..request.describe()
                },
                |channel, message| self.send(channel, message),
            )
            .await
    }

    async fn send(
        &self,
        channel: Channel,
        mut message: Request<CheckHttpRequestRequest>,
    ) -> Result<Response<CheckHttpRequestResponse>, Status> {
        // A load balancer in front of several authorities routes by this header.
        if !self.authority.namespace.is_empty() {
            let namespace = self
                .authority
                .namespace
                .parse()
                .map_err(|_| Status::invalid_argument("invalid --namespace"))?;
            message.metadata_mut().insert(NAMESPACE_KEY, namespace);
        }
        HttpCheckServiceClient::new(channel).check_http_request(message).await
    }
}

type Called = Result<CheckHttpRequestResponse, Error>;

/// `None` after an error, or if this version does not know the answer.
fn answer_in(called: &Called) -> Option<&Answer> {
    called.as_ref().ok()?.answer.as_ref()
}

/// Reads the answer to a consuming check, and refuses any that it does not understand.
fn read(response: CheckHttpRequestResponse) -> Checked {
    let checked = match response.answer {
        Some(Answer::Forward(changes)) => read_forward(changes),
        Some(Answer::Wait(wait)) => {
            // Servers before 0.3.0 send no duration, and end the wait themselves.
            let duration = wait.duration.and_then(|duration| duration.try_into().ok());
            let duration = duration.unwrap_or(WAIT_TIMEOUT).min(WAIT_TIMEOUT);
            wait.approval_id.parse().ok().map(|id| Checked::Pending(id, duration))
        }
        Some(Answer::Reject(_)) if response.may_ask_again => Some(Checked::Lost),
        Some(Answer::Reject(response) | Answer::OutcomeUnknown(response)) => {
            Some(Checked::Rejected(response.into()))
        }
        // These answer only a check that consumes nothing, or that lacks the body.
        Some(Answer::Ready(_) | Answer::NeedsBody(_)) | None => None,
    };
    checked.unwrap_or_else(|| Checked::Rejected(Rejection::invalid_answer()))
}

fn read_forward(mut changes: Forward) -> Option<Checked> {
    let Some(consumed) = changes.approval.take() else { return Some(Checked::Allowed(changes)) };
    let kind = match consumed.call_kind() {
        answer::CallKind::Plain => CallKind::Plain,
        answer::CallKind::Graphql => CallKind::Graphql,
        answer::CallKind::Tool => CallKind::Tool,
        answer::CallKind::Unspecified => return None,
    };
    Some(Checked::Approved {
        // An approval covers one request, and not the messages of a WebSocket.
        changes: Forward { may_upgrade: false, ..changes },
        approval: ConsumedApproval { id: consumed.id.parse().ok()?, namespace: consumed.namespace },
        is_exclusive: consumed.exclusive,
        kind,
    })
}

/// The details are in the log. They are for the operator, not for the client.
fn rejection(error: &Error) -> Rejection {
    Rejection::unavailable(match error {
        Error::Unavailable(_) => "the approval authority cannot be reached",
        _ => "the approval authority refused the check; see the proxy's log",
    })
}

/// Whether a check may have consumed an approval although it does not say so.
fn is_in_doubt(called: &Called) -> bool {
    match called {
        Ok(response) => matches!(response.answer, Some(Answer::OutcomeUnknown(_))),
        // The authority's own errors have details, and mean that nothing was consumed.
        Err(Error::Unavailable(status)) => {
            let mut causes = successors(status.source(), |&cause| cause.source());
            !causes.any(|cause| cause.is::<ConnectError>())
                && status.get_details_error_info().is_none()
        }
        Err(_) => false,
    }
}

/// Whether a retry may get another answer.
fn is_unavailable(called: &Called) -> bool {
    match called.as_ref().map(|response| &response.answer) {
        Ok(Some(Answer::OutcomeUnknown(_))) => true,
        Ok(Some(Answer::Reject(response))) => {
            Rejection::from(response.clone()).is(RejectionKind::Unavailable)
        }
        Ok(_) => false,
        Err(error) => matches!(error, Error::Unavailable(_)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn approved(id: &str, call_kind: i32) -> Option<Answer> {
        let approval =
            answer::ConsumedApproval { id: id.to_owned(), call_kind, ..Default::default() };
        Some(Answer::Forward(Forward { approval: Some(approval), ..Default::default() }))
    }

    #[test]
    fn unknown_or_unexpected_answer_is_refused() {
        let id = Uuid::max().to_string();
        let plain = answer::CallKind::Plain.into();
        let read = |answer| read(CheckHttpRequestResponse { answer, may_ask_again: false });
        assert!(matches!(read(approved(&id, plain)), Checked::Approved { .. }));
        for answer in [
            None,
            Some(Answer::Ready(Default::default())),
            Some(Answer::NeedsBody(Default::default())),
            Some(Answer::Wait(Default::default())),
            approved("7", plain),
            approved(&id, 99),
        ] {
            assert!(matches!(read(answer.clone()), Checked::Rejected(_)), "{answer:?}");
        }
    }
}

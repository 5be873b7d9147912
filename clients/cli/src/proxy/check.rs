//! The calls to `Check`. A check either may consume an approval or waits for a decision, never
//! both: the first kind must be finished, and the second must end when its client disconnects.

use std::{error::Error as _, iter::successors, time::Duration};

use approval_api::{
    escape::Sentence,
    ext_authz::{Flag, RejectionKind, STATUS_HEADER},
    names::BackendName,
};
use approval_client::{
    Error,
    proto::envoy::{self, AttributeContext, CheckRequest, CheckResponse, OkHttpResponse},
    reason,
};
use approval_core::approval::gate::Consumes;
use approval_routes::backend::extensions::Extensions;
use approval_runtime::telemetry::outage::Outage;
use http::HeaderName;
use tokio::time::{Instant, sleep};
use tonic::ConnectError;
use tonic_types::StatusExt;
use uuid::Uuid;

use super::{
    grpc::Deadline,
    record::{METRICS, RequestRecord},
    rejection::Rejection,
    request::Prepared,
};
use crate::{
    authority::Authority,
    check_call::{self, ConsumedApproval, Decision, approval_id, header},
};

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

/// Some requests can succeed during an outage, and must not cause a recovery to be logged.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(5);

pub(super) struct Checker {
    pub(super) authority: Authority,
    /// The context extensions that every check sends.
    extensions: Extensions,
    outage: Outage,
}

pub(super) enum Checked {
    /// The request needs no approval.
    Allowed {
        changes: OkHttpResponse,
        may_upgrade: bool,
    },
    /// `is_exclusive`: no other request can pass on this approval.
    Approved {
        changes: OkHttpResponse,
        approval: ConsumedApproval,
        is_exclusive: bool,
        kind: CallKind,
    },
    /// The request may wait for the decision about this approval.
    Pending(Uuid),
    /// The headers of a gRPC call are not enough for a decision.
    NeedsBody,
    Rejected(Rejection),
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
        let extensions = Extensions {
            backend: Some(backend.to_string()),
            user_header: user_header.map(ToString::to_string),
            separate_wait: true,
            ..Extensions::default()
        };
        let name = format!("the authority at {}", authority.server);
        let outage = Outage::with_recovery_time("authority", name.into(), RECOVERY_TIME);
        Self { authority, extensions, outage }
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
        let headers_only = request.body.is_unread();
        if headers_only && answer.as_ref().is_ok_and(|answer| Flag::NeedsBody.is_set(answer)) {
            return Checked::NeedsBody;
        }
        if headers_only || !is_in_doubt(&answer) {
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
    /// gRPC call, so that the client reads why the call is held.
    pub(super) async fn wait(&self, request: &Prepared, approval: Uuid) -> Result<(), Rejection> {
        let remaining = request.deadline.map_or(WAIT_TIMEOUT, Deadline::remaining);
        let timeout = remaining.clamp(WAIT_MARGIN, WAIT_TIMEOUT);
        let answer = self.call(request, Consumes::PollOnly(approval), timeout).await;
        match Decision::from(answer.map_err(|error| rejection(&error))?) {
            Decision::Ready => Ok(()),
            Decision::Reject(denied) => Err(denied.into()),
            // A reload has opened the route.
            Decision::Pass(..) => Ok(()),
            Decision::Invalid => Err(Rejection::unavailable(INVALID_ANSWER)),
        }
    }

    async fn call(
        &self,
        request: &Prepared,
        consumes: Consumes,
        timeout: Duration,
    ) -> Result<CheckResponse, Error> {
        let headers_only = request.body.is_unread();
        let message = || {
            let extensions = Extensions {
                user: Some(request.user.clone()),
                request_id: (!headers_only).then(|| request.id.to_string()),
                consumes,
                headers_only,
                ..self.extensions.clone()
            };
            let attributes = AttributeContext {
                request: Some(envoy::Request { http: Some(request.describe()) }),
                context_extensions: extensions.to_map(),
                ..Default::default()
            };
            CheckRequest { attributes: Some(attributes) }
        };
        let send = |channel, message| check_call::send(&self.authority, channel, message);
        let start = Instant::now();
        let mut answer = self.authority.gate.call_service_once(timeout, message, send).await;
        if matches!(&answer, Err(Error::Unavailable(status)) if reason(status) == "CERTIFICATE_EXPIRED")
        {
            // The authority is closing this connection, and the next has the renewed certificate.
            sleep(RETRY_DELAY).await;
            let remaining = timeout.saturating_sub(start.elapsed()).max(WAIT_MARGIN);
            answer = self.authority.gate.call_service_once(remaining, message, send).await;
        }
        match &answer {
            Ok(_) => self.outage.record_success(),
            Err(error @ Error::Unavailable(_)) => {
                self.outage.record_failure(Sentence(&error.to_string()))
            }
            Err(error) => self.outage.record_refusal(Sentence(&error.to_string())),
        }
        answer
    }
}

const INVALID_ANSWER: &str = "the authority gave no valid answer";

fn read(response: CheckResponse) -> Checked {
    let [may_upgrade, is_exclusive, may_wait] =
        [Flag::WebSocket, Flag::Exclusive, Flag::MayWait].map(|flag| flag.is_set(&response));
    let kind = if Flag::Graphql.is_set(&response) {
        CallKind::Graphql
    } else if Flag::ToolCall.is_set(&response) {
        CallKind::Tool
    } else {
        CallKind::Plain
    };
    match Decision::from(response) {
        Decision::Pass(changes, None) => Checked::Allowed { changes, may_upgrade },
        Decision::Pass(changes, Some(approval)) => {
            Checked::Approved { changes, approval, is_exclusive, kind }
        }
        Decision::Reject(denied) => match approval_id(&denied.headers) {
            Some(approval) if may_wait => Checked::Pending(approval),
            Some(_) | None => Checked::Rejected(denied.into()),
        },
        // Only a check that consumes nothing can be answered with "ready".
        Decision::Ready | Decision::Invalid => {
            Checked::Rejected(Rejection::unavailable(INVALID_ANSWER))
        }
    }
}

/// The details are in the log. They are for the operator, not for the client.
fn rejection(error: &Error) -> Rejection {
    Rejection::unavailable(match error {
        Error::Unavailable(_) => "the approval authority cannot be reached",
        _ => "the approval authority refused the check; see the proxy's log",
    })
}

/// Whether a check may have consumed an approval although it does not say so.
fn is_in_doubt(answer: &Result<CheckResponse, Error>) -> bool {
    match answer {
        Ok(response) => Flag::OutcomeUnknown.is_set(response),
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
fn is_unavailable(answer: &Result<CheckResponse, Error>) -> bool {
    match answer.as_ref().map(|response| Decision::from(response.clone())) {
        Ok(Decision::Reject(denied)) => {
            header(&denied.headers, STATUS_HEADER) == Some(RejectionKind::Unavailable.label())
        }
        Ok(Decision::Pass(..) | Decision::Ready | Decision::Invalid) => false,
        Err(error) => matches!(error, Error::Unavailable(_)),
    }
}

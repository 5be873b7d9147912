//! The responses to a proxy, and through it to the sender of a request: in HTTP, gRPC, GraphQL, or
//! JSON-RPC for a tool call.

use std::{collections::HashMap, time::Duration};

use approval_api::{
    ask_again::RequestEnd,
    ext_authz::{
        APPROVAL_ID_HEADER, ErrorFormat, PENDING_RETRY_SECONDS, RejectionKind, STATUS_HEADER,
        tool_error,
    },
    next_step::NextStep,
    proto::{self, HttpHeader, check_http_request_response::Rejection as HttpRejection},
    question,
};
use approval_core::{
    approval::{Approval, OperationResult},
    error::Error,
    traffic::RefusalRule,
};
use approval_policy::proxy_config::PendingStatus;
use approval_routes::{Cause, ClientRequest, ELICITATION_KEY_PREFIX};
use approval_service::proto::grpc_status::DOMAIN;
use jiff::SignedDuration;
use serde_json::{Map, Value, json};
use tonic::Code;
use tonic_types::{ErrorDetails, StatusExt};

pub(super) use self::{
    message::{approval_place, result_sentence},
    outcome::{Outcome, Pass, Reply},
};

mod causes;
mod message;
mod outcome;
pub(super) mod tool_call;

pub(super) const UPGRADE_HEADER: &str = "upgrade";

/// Headers with which some senders can make Envoy retry a request. Envoy does not check a retry, so
/// one approval could run the operation twice.
const RETRY_HEADERS: [&str; 6] = [
    "x-envoy-retry-on",
    "x-envoy-retry-grpc-on",
    "x-envoy-retriable-status-codes",
    "x-envoy-retriable-header-names",
    "x-envoy-max-retries",
    "x-envoy-hedge-on-per-try-timeout",
];

/// When to try again after a transient failure, in seconds.
const FAILURE_RETRY_SECONDS: u64 = 1;

/// The response format that a sender understands.
pub(super) enum ResponseFormat {
    /// A status and JSON. A pending request has this status.
    Http(PendingStatus, ErrorFormat),
    /// A gRPC status with details, and this content type.
    Grpc(String),
    /// A GraphQL error.
    Graphql,
    /// The result of a tool call.
    JsonRpc(ClientRequest),
}

/// The HTTP status and the gRPC code of a rejection.
fn codes(kind: RejectionKind) -> (u16, Code) {
    match kind {
        RejectionKind::Pending => (403, Code::FailedPrecondition),
        RejectionKind::Ready => (409, Code::FailedPrecondition),
        RejectionKind::Denied | RejectionKind::Refused | RejectionKind::RefusedByPolicy => {
            (403, Code::PermissionDenied)
        }
        RejectionKind::Repeated => (409, Code::AlreadyExists),
        RejectionKind::Invalid => (400, Code::InvalidArgument),
        RejectionKind::Incomplete => (413, Code::InvalidArgument),
        RejectionKind::TooMany => (429, Code::ResourceExhausted),
        RejectionKind::Unavailable => (503, Code::Unavailable),
    }
}

/// The next step for a model, if nothing but the kind of the rejection is known.
fn usual_step(kind: RejectionKind) -> NextStep<'static> {
    match kind {
        RejectionKind::Pending
        | RejectionKind::Refused
        | RejectionKind::TooMany
        | RejectionKind::Unavailable => NextStep::TellUser,
        RejectionKind::Denied => NextStep::RepeatOnlyIfAsked,
        RejectionKind::RefusedByPolicy => NextStep::NeverRepeat,
        RejectionKind::Ready
        | RejectionKind::Repeated
        | RejectionKind::Invalid
        | RejectionKind::Incomplete => NextStep::NoWorkaround,
    }
}

/// The approval that a response is about.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ApprovalSummary {
    id: String,
    namespace: String,
    action: String,
    title: String,
    /// The URL of the approval's page. Empty if there is none, or if there is no need to open it.
    url: String,
    /// Where the sender can wait for the decision. Empty if its proxy serves no such URL.
    status_url: String,
    /// Whether an approver has asked for a change to it, or to the request that it repeats.
    is_change_requested: bool,
    /// Whether a program has decided it.
    by_reviewer: bool,
    /// See [`question::sentences`]. It has no advice, which depends on the reader.
    question_or_denial: Option<String>,
    /// See [`approval_display::progress`].
    progress: String,
}

impl ApprovalSummary {
    pub(super) fn of(approval: &proto::Approval) -> Box<Self> {
        Box::new(Self {
            id: approval.id.clone(),
            namespace: approval.namespace.clone(),
            action: approval.action.clone(),
            title: approval.title.clone(),
            url: String::new(),
            status_url: String::new(),
            is_change_requested: question::of(approval).is_some(),
            by_reviewer: approval.is_decided_by_reviewer(),
            question_or_denial: question::sentences(approval, "")
                .map(|said| said.trim_end().to_owned()),
            progress: approval_display::progress(approval),
        })
    }
}

/// A response to the sender of a request that does not pass.
#[derive(Debug, PartialEq)]
pub(super) struct Rejection {
    kind: RejectionKind,
    /// Set if the routes have refused the request.
    cause: Option<Cause>,
    rule: RefusalRule,
    reason: String,
    approval: Option<Box<ApprovalSummary>>,
    /// Why a pending request cannot be approved.
    blocked_reason: String,
    hints: Box<Hints>,
    retry_after: Option<u64>,
    earlier: Earlier,
    /// What a model should do about a tool call, unless it only has to wait for a decision.
    next_step: NextStep<'static>,
    /// Set if the gate could not decide, or the caller may not ask it.
    failure: Option<Box<Error>>,
    /// What became of the approval that the check has named.
    pub(super) request_end: RequestEnd,
}

/// What is known about earlier attempts of a rejected request.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Earlier {
    /// None has passed, or nothing marks the request as a retry.
    Nothing,
    /// One may have passed.
    Unknown,
    /// One has passed, with this result if it was reported.
    Passed(Option<OperationResult>),
}

/// Why a request is pending although its sender may expect it to pass.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Hints {
    /// The differing headers, if it differs from another open approval only in its headers.
    pub(super) other_headers: Vec<String>,
    /// The request values, such as `query:force`, that keep an `allow` case from matching.
    pub(super) undeclared_values: Vec<String>,
}

/// The headers to strip from an allowed request. The retry headers make Envoy send the request
/// again, a sender's `x-approval-id` could pass for ours, and `Upgrade` opens a channel that the
/// gate cannot see.
pub(super) fn removed(headers: &[(&str, &str)]) -> Vec<String> {
    headers
        .iter()
        .map(|(name, _)| *name)
        .filter(|name| {
            RETRY_HEADERS.contains(name) || [APPROVAL_ID_HEADER, UPGRADE_HEADER].contains(name)
        })
        .map(str::to_owned)
        .collect()
}

impl Rejection {
    pub(super) fn plain(kind: RejectionKind, reason: impl ToString) -> Self {
        Self {
            kind,
            cause: None,
            rule: RefusalRule::InvalidOperation,
            reason: reason.to_string(),
            approval: None,
            blocked_reason: String::new(),
            hints: Box::default(),
            retry_after: None,
            earlier: Earlier::Nothing,
            next_step: usual_step(kind),
            failure: None,
            request_end: RequestEnd::Other,
        }
    }

    pub(super) fn with_hints(self, hints: Hints) -> Self {
        Self { hints: Box::new(hints), ..self }
    }

    fn is_change_requested(&self) -> bool {
        self.approval.as_ref().is_some_and(|approval| approval.is_change_requested)
    }

    /// Tells the sender of a held plain HTTP request where it can wait for the decision.
    pub(super) fn add_status_url(&mut self, prefix: &str, format: &ResponseFormat) {
        if self.kind == RejectionKind::Pending
            && matches!(format, ResponseFormat::Http(..))
            && !prefix.is_empty()
            && let Some(approval) = &mut self.approval
        {
            approval.status_url = format!("{prefix}/{}/{}", approval.namespace, approval.id);
        }
    }

    /// Whether the gate could not decide because of this error.
    pub(super) fn is_due_to(&self, error: &Error) -> bool {
        self.failure.as_deref() == Some(error)
    }

    /// The rejection of a request that does not pass because another one has, with this approval if
    /// it is known.
    pub(super) fn repeated(reason: impl ToString, approval: Option<&Approval>) -> Self {
        let summary = approval.map(|approval| {
            let id = approval.id().to_string();
            let request = &approval.request;
            let action = request.operation.action.to_string();
            let namespace = request.namespace.to_string();
            Box::new(ApprovalSummary { id, namespace, action, ..ApprovalSummary::default() })
        });
        Self {
            approval: summary,
            earlier: Earlier::Passed(approval.and_then(|approval| approval.status.result)),
            ..Self::plain(RejectionKind::Repeated, reason)
        }
    }

    /// Adapts the rejection to a request with an `Idempotency-Key`, which may be a retry. A pending
    /// or denied one has reached the gate, which has found the key unused.
    fn of_possible_retry(mut self) -> Self {
        let is_first = matches!(self.kind, RejectionKind::Pending | RejectionKind::Denied);
        if self.earlier == Earlier::Nothing && !is_first {
            self.earlier = Earlier::Unknown;
        }
        self
    }

    fn unavailable(reason: impl ToString) -> Self {
        Self {
            retry_after: Some(FAILURE_RETRY_SECONDS),
            ..Self::plain(RejectionKind::Unavailable, reason)
        }
    }

    pub(super) fn pending(
        approval: &proto::Approval,
        url: String,
        blocked_reason: Option<String>,
    ) -> Self {
        let mut summary = ApprovalSummary::of(approval);
        summary.url = url;
        Self {
            approval: Some(summary),
            blocked_reason: blocked_reason.unwrap_or_default(),
            retry_after: Some(PENDING_RETRY_SECONDS),
            ..Self::plain(RejectionKind::Pending, &approval.reason)
        }
    }

    pub(super) fn denied(approval: &proto::Approval, retry_after: SignedDuration) -> Self {
        // Rounded up, because a client that retries too early is refused again.
        let seconds = retry_after.as_secs() + i64::from(retry_after.subsec_nanos() > 0);
        Self {
            approval: Some(ApprovalSummary::of(approval)),
            retry_after: seconds.try_into().ok(),
            next_step: NextStep::after_denial(approval, approval_display::allows_retry(approval)),
            ..Self::plain(RejectionKind::Denied, approval.denial_reason())
        }
    }

    /// The rejection of a request whose approval was closed without a verdict or a use.
    pub(super) fn closed(why: String) -> Self {
        Self { next_step: NextStep::RepeatOnlyIfAsked, ..Self::plain(RejectionKind::Refused, why) }
    }

    /// The rejection of an ungated request while everything is stopped. Its sender need not know
    /// more.
    pub(super) fn stopped() -> Self {
        Self::plain(RejectionKind::Refused, "stopped")
    }

    /// The rejection of a request whose user is not known.
    pub(super) fn unknown_user(why: String) -> Self {
        Self { rule: RefusalRule::UnknownUser, ..Self::plain(RejectionKind::Refused, why) }
    }

    /// The refusal rule, if this rejection keeps a gated request from reaching the gate.
    pub(super) fn rule(&self) -> RefusalRule {
        self.rule
    }

    /// Refuses a request.
    fn response(self, format: &ResponseFormat) -> HttpRejection {
        let (code, _) = codes(self.kind);
        let label = self.kind.label();
        let json = header("content-type", "application/json");

        let (code, mut headers, body) = match format {
            ResponseFormat::Http(pending, errors) => {
                let code = if self.kind == RejectionKind::Pending { pending.0 } else { code };
                (code, vec![json], self.http_body(code, *errors).to_string())
            }
            ResponseFormat::Grpc(content_type) => {
                (200, self.grpc_headers(content_type), String::new())
            }
            // With another status, Apollo Client reports only that status.
            ResponseFormat::Graphql => {
                let headers = vec![json, header("cache-control", "no-store")];
                (200, headers, self.graphql_body().to_string())
            }
            ResponseFormat::JsonRpc(client) => {
                let result =
                    self.elicitation(client).unwrap_or_else(|| tool_error(&self.tool_message()));
                let body = json!({ "jsonrpc": "2.0", "id": client.id, "result": result });
                (200, vec![json], body.to_string())
            }
        };

        headers.push(header(STATUS_HEADER, label));
        headers.extend(self.approval.map(|about| header(APPROVAL_ID_HEADER, &about.id)));
        headers.extend(self.retry_after.map(|wait| header("retry-after", &wait.to_string())));
        HttpRejection { status: code.into(), headers, body: body.into() }
    }

    fn http_body(&self, code: u16, errors: ErrorFormat) -> Value {
        let mut body =
            errors.body(code, self.kind.label(), &self.reason, &self.message_for(errors));
        if let Some(ApprovalSummary { id, action, status_url, .. }) = self.approval.as_deref() {
            body["approval_id"] = id.as_str().into();
            body["action"] = action.as_str().into();
            if !status_url.is_empty() {
                body["status_url"] = status_url.as_str().into();
            }
        }
        if self.is_change_requested() {
            body["change_requested"] = true.into();
        }
        if let Earlier::Passed(Some(result)) = self.earlier {
            body["result"] = result.as_str().to_ascii_lowercase().into();
        }
        if !self.hints.other_headers.is_empty() {
            body["other_headers"] = self.hints.other_headers.clone().into();
        }
        if !self.hints.undeclared_values.is_empty() {
            body["unnamed_values"] = self.hints.undeclared_values.clone().into();
        }
        if !self.blocked_reason.is_empty() {
            body["blocked_reason"] = self.blocked_reason.as_str().into();
        }
        body
    }

    fn graphql_body(&self) -> Value {
        let mut extensions = json!({ "code": self.kind.label().to_ascii_uppercase() });
        if let Some(approval) = &self.approval {
            extensions["approval_id"] = approval.id.as_str().into();
        }

        let mut message = self.http_message();
        if self.cause == Some(Cause::PersistedQuery) {
            message.clone_from(&self.reason);
            extensions["code"] = "PERSISTED_QUERY_NOT_FOUND".into();
        }

        let error = json!({ "message": message, "extensions": extensions });
        json!({ "errors": [error] })
    }

    /// Asks the client to show the page of a pending approval and to repeat the call. Only once:
    /// people are slower than a client's retries.
    fn elicitation(&self, client: &ClientRequest) -> Option<Value> {
        let ApprovalSummary { id, title, url, .. } = self.approval.as_deref()?;
        let is_pending = self.kind == RejectionKind::Pending;
        let can_approve_on_page = is_pending && !url.is_empty() && self.blocked_reason.is_empty();
        if !can_approve_on_page || !client.shows_pages || client.shown.is_some() {
            return None;
        }

        let message = format!("An approver must decide: {title}. This page shows the state.");
        let params = json!({ "mode": "url", "message": message, "url": url });
        let request = json!({ "method": "elicitation/create", "params": params });
        let requests = Map::from_iter([(format!("{ELICITATION_KEY_PREFIX}{id}"), request)]);
        Some(json!({ "resultType": "input_required", "inputRequests": requests }))
    }

    /// A headers-only gRPC response.
    fn grpc_headers(&self, content_type: &str) -> Vec<HttpHeader> {
        // Only after this code does grpcurl try the older version of reflection.
        let code = if self.cause == Some(Cause::UnknownGrpcMethod) {
            Code::Unimplemented
        } else {
            codes(self.kind).1
        };

        let label = self.kind.label();
        let about = self.approval.iter();
        let about = about.flat_map(|one| [("approval_id", &one.id), ("action", &one.action)]);
        let about: HashMap<String, String> =
            about.map(|(key, value)| (key.to_owned(), value.clone())).collect();
        let mut details = ErrorDetails::new();
        details.set_error_info(label.to_ascii_uppercase(), DOMAIN, about);
        if let Some(seconds) = self.retry_after {
            details.set_retry_info(Some(Duration::from_secs(seconds)));
        }

        let status = tonic::Status::with_error_details(code, self.http_message(), details);
        let response = status.into_http::<()>();
        // gRPC-Web clients expect their own content type.
        let headers = response.headers().iter().filter(|(name, _)| *name != "content-type");
        let headers =
            headers.filter_map(|(name, value)| Some(header(name.as_str(), value.to_str().ok()?)));
        headers.chain([header("content-type", content_type)]).collect()
    }
}

fn header(name: &str, value: &str) -> HttpHeader {
    HttpHeader { name: name.to_owned(), value: value.to_owned().into() }
}

#[cfg(test)]
mod tests;

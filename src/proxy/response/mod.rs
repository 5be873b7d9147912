//! The responses to a proxy, and through it to the sender of a request: in HTTP, gRPC, or JSON-RPC
//! for a tool call.

use std::{collections::HashMap, time::Duration};

use approval_api::{
    escape::Sentence,
    proto::{self, Outcome, RequireApprovalResponse},
};
use approval_core::{
    error::Error,
    policy::routes::{
        ClientRequest, ELICITATION_KEY_PREFIX, HttpRequest, Refusal, observe::RefusalRule,
    },
};
use serde_json::{Map, Value, json};
use tonic::Code;
use tonic_types::{ErrorDetails, StatusExt};

use crate::{
    config::PendingStatus,
    proto::{
        envoy::{
            CheckResponse, DeniedHttpResponse, HeaderValue, HeaderValueOption, HttpStatus,
            OkHttpResponse, Status, check_response::HttpResponse,
            header_value_option::HeaderAppendAction,
        },
        grpc_status::{self, DOMAIN},
    },
};

/// The header that tells the backend which approval was used. Senders cannot set it.
pub(crate) const APPROVAL_ID_HEADER: &str = "x-approval-id";

/// The header with the label of a [`RejectionKind`].
pub(crate) const STATUS_HEADER: &str = "x-approval-status";

/// The field of a response's `dynamic_metadata` with the namespace of the consumed approval.
pub(crate) const NAMESPACE_FIELD: &str = "namespace";

/// Headers with which some senders can make Envoy send a request twice. It asks about the request
/// only once.
const RETRY_HEADERS: [&str; 6] = [
    "x-envoy-retry-on",
    "x-envoy-retry-grpc-on",
    "x-envoy-retriable-status-codes",
    "x-envoy-retriable-header-names",
    "x-envoy-max-retries",
    "x-envoy-hedge-on-per-try-timeout",
];

/// When to retry a pending approval, in seconds. People need longer, and each retry costs a
/// database read.
const PENDING_RETRY_SECONDS: u64 = 10;

/// When to try again after a transient failure, in seconds.
const FAILURE_RETRY_SECONDS: u64 = 1;

const REPEATED_MESSAGE: &str = "a request with this Idempotency-Key was already allowed";

/// The response format that a sender understands.
pub(super) enum ResponseFormat {
    /// A status and JSON. A pending request has this status.
    Http(PendingStatus),
    /// A gRPC status with details, and this content type.
    Grpc(String),
    /// The result of a tool call.
    JsonRpc(ClientRequest),
}

/// Why a request does not pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RejectionKind {
    Pending,
    /// The request would pass, but the check consumes nothing.
    Ready,
    Denied,
    Refused,
    Repeated,
    Invalid,
    Incomplete,
    TooMany,
    Unavailable,
}

impl RejectionKind {
    pub(crate) fn label(self) -> &'static str {
        self.codes().1
    }

    /// The HTTP status, the machine-readable label, and the gRPC code.
    fn codes(self) -> (i32, &'static str, Code) {
        match self {
            Self::Pending => (403, "pending_approval", Code::FailedPrecondition),
            Self::Ready => (409, "ready", Code::FailedPrecondition),
            Self::Denied => (403, "denied", Code::PermissionDenied),
            Self::Refused => (403, "refused", Code::PermissionDenied),
            Self::Repeated => (409, "repeated", Code::AlreadyExists),
            Self::Invalid => (400, "invalid", Code::InvalidArgument),
            Self::Incomplete => (413, "incomplete", Code::InvalidArgument),
            Self::TooMany => (429, "refused", Code::ResourceExhausted),
            Self::Unavailable => (503, "unavailable", Code::Unavailable),
        }
    }
}

/// The approval that a response is about.
#[derive(Debug, PartialEq)]
struct ApprovalSummary {
    id: String,
    namespace: String,
    action: String,
    title: String,
    /// Its page. Empty if there is none, or if there is no need to open it.
    url: String,
    /// See [`approval_api::display::previous_denial`].
    previous_denial: String,
}

impl ApprovalSummary {
    fn of(answer: &RequireApprovalResponse) -> Option<Box<Self>> {
        let approval = answer.approval.as_ref()?;
        Some(Box::new(Self {
            id: approval.id.clone(),
            namespace: approval.namespace.clone(),
            action: approval.action.clone(),
            title: approval.title.clone(),
            url: answer.url.clone(),
            previous_denial: approval_api::display::previous_denial(approval),
        }))
    }
}

/// A response to the sender of a request that does not pass.
#[derive(Debug, PartialEq)]
pub(super) struct Rejection {
    kind: RejectionKind,
    reason: String,
    approval: Option<Box<ApprovalSummary>>,
    /// Why a pending request cannot be approved.
    obstacle: String,
    hints: Box<Hints>,
    retry_after: Option<u64>,
}

/// Why a request is pending although its sender may expect it to pass.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Hints {
    /// The differing headers, if it differs from another open approval only in its headers.
    pub(super) other_headers: Vec<String>,
    /// The values that keep a case of the policy from allowing it.
    pub(super) unnamed_values: Vec<String>,
}

impl Hints {
    /// Each sentence begins with a space.
    fn sentences(&self) -> String {
        let hints = [
            ("It differs from an open approval only in these headers", &self.other_headers),
            (
                "The policy cannot allow it automatically because of these values",
                &self.unnamed_values,
            ),
        ];
        let hints = hints.into_iter().filter(|(_, names)| !names.is_empty());
        hints.map(|(why, names)| format!(" {why}: {}.", Sentence(&names.join(", ")))).collect()
    }
}

/// The headers to strip from an allowed request. Some make Envoy retry it, and a backend could
/// mistake one for ours.
pub(super) fn removed(request: &HttpRequest<'_>) -> Vec<String> {
    let names = request.headers.iter().map(|(name, _)| *name);
    let removed = names.filter(|name| RETRY_HEADERS.contains(name) || *name == APPROVAL_ID_HEADER);
    removed.map(str::to_owned).collect()
}

/// Lets a request pass without some of its headers.
pub(super) fn allow(approval_id: Option<&str>, mut removed: Vec<String>) -> CheckResponse {
    if approval_id.is_some() {
        // Ours replaces it. Envoy removes headers after it has set others.
        removed.retain(|name| name != APPROVAL_ID_HEADER);
    }
    let changes = OkHttpResponse {
        headers: approval_id.map(|id| header(APPROVAL_ID_HEADER, id)).into_iter().collect(),
        headers_to_remove: removed,
    };
    CheckResponse {
        status: Some(Status { code: Code::Ok.into() }),
        http_response: Some(HttpResponse::OkResponse(changes)),
        dynamic_metadata: None,
    }
}

/// Whether the request of a check that consumes nothing would pass.
pub(super) fn would_pass(answer: &RequireApprovalResponse) -> bool {
    let state = answer.approval.as_ref().map(proto::Approval::state);
    answer.outcome() == Outcome::NotRequired || state == Some(proto::ApprovalState::Approved)
}

/// The response for the gate's answer. `idempotent` means that the backend deduplicates requests
/// itself.
pub(super) fn of(
    answer: &RequireApprovalResponse,
    idempotent: bool,
    removed: Vec<String>,
    hints: Hints,
    format: &ResponseFormat,
) -> CheckResponse {
    let outcome = answer.outcome();
    let Some(approval) = &answer.approval else {
        // A case of the policy allows the operation.
        if outcome == Outcome::NotRequired {
            // A budget has already counted this key.
            if answer.replayed && !idempotent {
                return Rejection::plain(RejectionKind::Repeated, REPEATED_MESSAGE)
                    .response(format);
            }
            return allow(None, removed);
        }
        return Rejection::unavailable("the authority gave no valid answer").response(format);
    };
    let about = |kind, reason: &str, retry_after| Rejection {
        kind,
        reason: reason.to_owned(),
        approval: ApprovalSummary::of(answer),
        obstacle: answer.obstacle.clone(),
        hints: Box::new(hints.clone()),
        retry_after,
    };
    let answer = match outcome {
        Outcome::Approved if !answer.replayed || idempotent => {
            let namespace = (NAMESPACE_FIELD.to_owned(), approval.namespace.clone().into());
            let dynamic_metadata = Some(prost_types::Struct { fields: [namespace].into() }.into());
            return CheckResponse { dynamic_metadata, ..allow(Some(&approval.id), removed) };
        }
        Outcome::Approved => about(RejectionKind::Repeated, REPEATED_MESSAGE, None),
        Outcome::Pending => {
            about(RejectionKind::Pending, &approval.reason, Some(PENDING_RETRY_SECONDS))
        }
        Outcome::Denied => {
            let denial =
                approval.verdicts.iter().find(|one| one.decision() == proto::Decision::Deny);
            let reason = denial.map_or("", |denial| denial.reason.as_str());
            // Rounded up, because a client that retries too early is refused again.
            let seconds = answer.retry_after.map(|wait| wait.seconds + i64::from(wait.nanos > 0));
            about(
                RejectionKind::Denied,
                reason,
                seconds.and_then(|seconds| seconds.try_into().ok()),
            )
        }
        Outcome::NotRequired | Outcome::Unspecified => {
            Rejection::unavailable("the authority gave no valid answer")
        }
    };
    answer.response(format)
}

impl Rejection {
    pub(super) fn plain(kind: RejectionKind, reason: impl ToString) -> Self {
        let (reason, obstacle) = (reason.to_string(), String::new());
        Self { kind, reason, approval: None, obstacle, hints: Box::default(), retry_after: None }
    }

    fn unavailable(reason: impl ToString) -> Self {
        Self {
            retry_after: Some(FAILURE_RETRY_SECONDS),
            ..Self::plain(RejectionKind::Unavailable, reason)
        }
    }

    /// For a check that consumes nothing, if its request [would pass](would_pass).
    pub(super) fn ready(answer: &RequireApprovalResponse) -> Self {
        let why = "the request is permitted, but has not run yet; repeat it";
        Self { approval: ApprovalSummary::of(answer), ..Self::plain(RejectionKind::Ready, why) }
    }

    /// For an ungated request while everything is stopped. Its sender need not know more.
    pub(super) fn stopped() -> Self {
        Self::plain(RejectionKind::Refused, "stopped")
    }

    /// For a request whose user is not known.
    pub(super) fn unknown_user(why: String) -> Self {
        Self::plain(RejectionKind::Refused, why)
    }

    /// The refusal rule, if this rejection keeps a gated request from reaching the gate.
    pub(super) fn rule(&self) -> RefusalRule {
        match self.kind {
            RejectionKind::Refused => RefusalRule::UnknownUser,
            _ => RefusalRule::InvalidOperation,
        }
    }

    /// Refuses a request.
    pub(super) fn response(self, format: &ResponseFormat) -> CheckResponse {
        let (code, label, _) = self.kind.codes();
        let json = header("content-type", "application/json");
        let (code, mut headers, body) = match format {
            ResponseFormat::Http(pending) => {
                let code =
                    if self.kind == RejectionKind::Pending { pending.0.into() } else { code };
                // Many clients, such as `tea`, print the field `message` of an error.
                let message = self.http_message();
                let mut body =
                    json!({ "status": label, "reason": self.reason, "message": message });
                if let Some(ApprovalSummary { id, action, .. }) = self.approval.as_deref() {
                    body["approval_id"] = id.as_str().into();
                    body["action"] = action.as_str().into();
                }
                if !self.hints.other_headers.is_empty() {
                    body["other_headers"] = self.hints.other_headers.clone().into();
                }
                if !self.hints.unnamed_values.is_empty() {
                    body["unnamed_values"] = self.hints.unnamed_values.clone().into();
                }
                if !self.obstacle.is_empty() {
                    body["obstacle"] = self.obstacle.as_str().into();
                }
                (code, vec![json], body.to_string())
            }
            ResponseFormat::Grpc(content_type) => {
                (200, self.grpc_headers(content_type), String::new())
            }
            ResponseFormat::JsonRpc(client) => {
                let result =
                    self.elicitation(client).unwrap_or_else(|| tool_error(&self.message()));
                let body = json!({ "jsonrpc": "2.0", "id": client.id, "result": result });
                (200, vec![json], body.to_string())
            }
        };
        headers.push(header(STATUS_HEADER, label));
        headers.extend(self.approval.map(|about| header(APPROVAL_ID_HEADER, &about.id)));
        headers.extend(self.retry_after.map(|wait| header("retry-after", &wait.to_string())));
        let response = DeniedHttpResponse { status: Some(HttpStatus { code }), headers, body };
        CheckResponse {
            status: Some(Status { code: Code::PermissionDenied.into() }),
            http_response: Some(HttpResponse::DeniedResponse(response)),
            dynamic_metadata: None,
        }
    }

    /// Asks the client to show the page of a pending approval and to repeat the call. Only once:
    /// people are slower than a client's retries.
    fn elicitation(&self, client: &ClientRequest) -> Option<Value> {
        let ApprovalSummary { id, title, url, .. } = self.approval.as_deref()?;
        let is_pending = self.kind == RejectionKind::Pending;
        let can_be_given = is_pending && !url.is_empty() && self.obstacle.is_empty();
        if !can_be_given || !client.shows_pages || client.shown.is_some() {
            return None;
        }
        let message = format!("An approver must decide: {title}. This page shows the state.");
        let params = json!({ "mode": "url", "message": message, "url": url });
        let request = json!({ "method": "elicitation/create", "params": params });
        let requests = Map::from_iter([(format!("{ELICITATION_KEY_PREFIX}{id}"), request)]);
        Some(json!({ "resultType": "input_required", "inputRequests": requests }))
    }

    /// A headers-only gRPC response.
    fn grpc_headers(&self, content_type: &str) -> Vec<HeaderValueOption> {
        let (_, label, code) = self.kind.codes();
        let about = self.approval.iter();
        let about = about.flat_map(|one| [("approval_id", &one.id), ("action", &one.action)]);
        let about: HashMap<String, String> =
            about.map(|(key, value)| (key.to_owned(), value.clone())).collect();
        let mut details = ErrorDetails::new();
        details.set_error_info(label.to_ascii_uppercase(), DOMAIN, about);
        if let Some(seconds) = self.retry_after {
            details.set_retry_info(Some(Duration::from_secs(seconds)));
        }
        let status = tonic::Status::with_error_details(code, self.message(), details);
        let response = status.into_http::<()>();
        // gRPC-Web clients expect their own content type.
        let headers = response.headers().iter().filter(|(name, _)| *name != "content-type");
        let headers =
            headers.filter_map(|(name, value)| Some(header(name.as_str(), value.to_str().ok()?)));
        headers.chain([header("content-type", content_type)]).collect()
    }

    /// The message in an HTTP body, for people and models.
    fn http_message(&self) -> String {
        let can_be_given = self.kind == RejectionKind::Pending && self.obstacle.is_empty();
        let Some(approval) = self.approval.as_deref().filter(|_| can_be_given) else {
            return self.message();
        };
        let ApprovalSummary { id, namespace, url, previous_denial, .. } = approval;
        let place = match namespace.as_str() {
            _ if !url.is_empty() => format!("at {url}"),
            "default" => format!("with `approval-authority approve {id}`"),
            _ => format!("with `approval-authority approve {id} --namespace {namespace}`"),
        };
        format!(
            "Nothing was executed, because this request needs an approval.{previous_denial}{} Repeat the same \
             request once a person has approved it {place}",
            self.hints.sentences()
        )
    }

    /// The message for a model.
    fn message(&self) -> String {
        let Self { reason, .. } = self;
        let id = self.approval.as_ref().map_or("", |about| &about.id);
        let wait = match self.retry_after {
            Some(0) | None => String::new(),
            Some(seconds) => format!(" Do not call again within {seconds} seconds."),
        };
        let denial = self.approval.as_ref().map_or("", |about| &about.previous_denial);
        let others = denial.to_owned() + &self.hints.sentences();
        match self.kind {
            RejectionKind::Pending if !self.obstacle.is_empty() => format!(
                "Approval {id} is pending, but it cannot be approved: {}. Nothing was executed.",
                self.obstacle
            ),
            RejectionKind::Pending => format!(
                "Approval {id} is pending. Nothing was executed. Call again with the same arguments after a person has \
                 approved it.{others}"
            ),
            RejectionKind::Denied => {
                format!("A person denied this call: {reason}. Nothing was executed.{wait}")
            }
            RejectionKind::Ready
            | RejectionKind::Refused
            | RejectionKind::Repeated
            | RejectionKind::Invalid
            | RejectionKind::Incomplete
            | RejectionKind::TooMany
            | RejectionKind::Unavailable => format!("Nothing was executed: {reason}.{wait}"),
        }
    }
}

impl From<Refusal> for Rejection {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Invalid(why) => Self::plain(RejectionKind::Invalid, why),
            Refusal::Incomplete(why) => Self::plain(RejectionKind::Incomplete, why),
            Refusal::Unlisted(why) => Self::plain(RejectionKind::Refused, why),
        }
    }
}

impl From<Error> for Rejection {
    fn from(error: Error) -> Self {
        let why = grpc_status::message(&error);
        match error {
            Error::Invalid(_) => Self::plain(RejectionKind::Invalid, why),
            Error::RoleMissing | Error::ActionUnknown | Error::Stopped { .. } => {
                Self::plain(RejectionKind::Refused, why)
            }
            // Its sender must not conclude that the first request never ran.
            Error::StoppedAfterUse { .. } => Self::plain(RejectionKind::Repeated, REPEATED_MESSAGE),
            // The last three concern a call that is repeated after its approval's page was shown.
            Error::IdempotencyKeyReused
            | Error::IdempotencyKeySpent
            | Error::NotApproved(_)
            | Error::ApprovalNotFound
            | Error::OtherOperation => Self::plain(RejectionKind::Repeated, why),
            Error::TooManyPending { .. } => Self {
                retry_after: Some(PENDING_RETRY_SECONDS),
                ..Self::plain(RejectionKind::TooMany, why)
            },
            // Every error refuses the request. The arms above only choose a better message.
            _ => Self::unavailable(why),
        }
    }
}

/// The result of an MCP tool call that did not run, with a message for the model.
pub(crate) fn tool_error(message: &str) -> Value {
    let content = json!([{ "type": "text", "text": message }]);
    // Clients that implement MCP 2026-07-28 refuse a result without its type.
    json!({ "resultType": "complete", "content": content, "isError": true })
}

/// A header that replaces those of the same name.
fn header(name: &str, value: &str) -> HeaderValueOption {
    HeaderValueOption {
        header: Some(HeaderValue {
            key: name.to_owned(),
            value: value.to_owned(),
            raw_value: Default::default(),
        }),
        append_action: HeaderAppendAction::OverwriteIfExistsOrAdd.into(),
    }
}

#[cfg(test)]
mod tests;

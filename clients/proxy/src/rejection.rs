//! The responses that do not come from the backend.

use std::collections::HashMap;

use approval_api::{
    ext_authz::{APPROVAL_ID_HEADER, ErrorFormat, RejectionKind, STATUS_HEADER, tool_error},
    json,
    next_step::{self, NextStep},
};
use approval_client::proto::{HttpHeader, check_http_request_response::Rejection as HttpRejection};
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use serde_json::{Value, json};
use tonic::{Code, Status, codegen::Bytes};
use tonic_types::{ErrorDetails, StatusExt};
use uuid::Uuid;

/// The outcome of a request whose client has disconnected before it had another one.
pub(super) const ABANDONED: &str = "abandoned";

const BACKEND_FAILED: &str = "backend_failed";

/// The domain of the `google.rpc.ErrorInfo` in the authority's rejections.
const ERROR_DOMAIN: &str = "approvals.v1";

/// The text of one of the proxy's own rejections, as an extension of the response.
#[derive(Clone)]
struct Explanation {
    reason: String,
    message: String,
}

/// Boxed, because it is the error of many results.
pub(super) struct Rejection(pub(super) Box<Response<Full<Bytes>>>);

impl Rejection {
    pub(super) fn invalid(status: StatusCode, reason: &str) -> Self {
        Self::not_executed(status, "invalid", reason)
    }

    pub(super) fn refused(status: StatusCode, reason: &str) -> Self {
        Self::not_executed(status, "refused", reason)
    }

    pub(super) fn unauthenticated() -> Self {
        let reason = "the request does not have the proxy's client token";
        let mut rejection = Self::not_executed(StatusCode::UNAUTHORIZED, "unauthenticated", reason);
        // Git sends its password only after this challenge.
        let challenge = HeaderValue::from_static("Basic realm=\"approvalctl proxy\"");
        rejection.0.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        rejection
    }

    /// The same for every cause, so that nobody learns of other users' requests.
    pub(super) fn unknown_status_url() -> Self {
        let reason = "you have no held request with this status URL";
        Self::new(
            StatusCode::NOT_FOUND,
            "not_found",
            reason,
            "You have no held request with this status URL.",
        )
    }

    pub(super) fn abandoned() -> Self {
        Self::not_executed(StatusCode::BAD_REQUEST, ABANDONED, "the client has disconnected")
    }

    pub(super) fn past_deadline() -> Self {
        Self::not_executed(StatusCode::GATEWAY_TIMEOUT, ABANDONED, "its deadline has passed")
    }

    /// The request may be valid, because a busy proxy or a slow network also causes this.
    pub(super) fn body_timed_out() -> Self {
        let reason = "the body did not arrive in time";
        Self::not_executed(StatusCode::REQUEST_TIMEOUT, "unavailable", reason)
    }

    pub(super) fn unavailable(reason: &str) -> Self {
        let mut rejection =
            Self::not_executed(StatusCode::SERVICE_UNAVAILABLE, "unavailable", reason);
        rejection.0.headers_mut().insert(header::RETRY_AFTER, 1.into());
        rejection
    }

    pub(super) fn invalid_answer() -> Self {
        Self::unavailable("the authority gave no valid answer")
    }

    pub(super) fn backend_failed() -> Self {
        let reason = "the backend sent no valid response";
        let message = format!("The request may have been executed, but {reason}.");
        Self::new(StatusCode::BAD_GATEWAY, BACKEND_FAILED, reason, &message)
    }

    pub(super) fn not_sent(reason: &str) -> Self {
        let message = format!("This request was not sent to the backend: {reason}.");
        Self::new(StatusCode::BAD_GATEWAY, "not_sent", reason, &message)
    }

    /// Replaces the `repeated` of a retried check, which may refer to its own first attempt.
    pub(super) fn into_outcome_unknown(self) -> Self {
        let reason = "the authority's response was lost, and the operation has been let through";
        let message = "The outcome is unknown. This request was not sent to the backend, but an \
            identical one may have been. Check the backend before you ask for a new approval.";
        let mut unknown = Self::new(StatusCode::CONFLICT, "outcome_unknown", reason, message);
        if let Some(id) = self.0.headers().get(APPROVAL_ID_HEADER) {
            unknown.0.headers_mut().insert(APPROVAL_ID_HEADER, id.clone());
        }
        unknown
    }

    /// Turns one of the proxy's own rejections into a gRPC response without a body. The authority's
    /// already have that form.
    pub(super) fn into_grpc(mut self, content_type: HeaderValue, is_approved: bool) -> Self {
        let Some(Explanation { message, .. }) = self.0.extensions_mut().remove() else {
            return self;
        };
        let code = match self.0.status() {
            // Clients retry UNAVAILABLE, so it must not hide that an approved call may have run.
            StatusCode::BAD_GATEWAY if is_approved && self.label() == BACKEND_FAILED => {
                Code::Unknown
            }
            StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::REQUEST_TIMEOUT => Code::Unavailable,
            StatusCode::BAD_REQUEST => Code::InvalidArgument,
            StatusCode::CONFLICT => Code::Unknown,
            StatusCode::GATEWAY_TIMEOUT => Code::DeadlineExceeded,
            StatusCode::UNAUTHORIZED => Code::Unauthenticated,
            _ => Code::PermissionDenied,
        };
        let reason = self.label().to_ascii_uppercase();
        let details =
            ErrorDetails::with_error_info(reason, ERROR_DOMAIN, HashMap::<String, String>::new());
        let mut response: Response<Full<Bytes>> =
            Status::with_error_details(code, message, details).into_http();
        response.headers_mut().extend(self.0.headers().clone());
        response.headers_mut().insert(header::CONTENT_TYPE, content_type);
        Self(Box::new(response))
    }

    /// Turns the proxy's own `unavailable` into a tool result if `body` is a tool call, because MCP
    /// clients treat a 503 as a broken connection. The authority's rejections already have that
    /// form.
    pub(super) fn for_tool_call(mut self, body: &[u8]) -> Self {
        if self.is(RejectionKind::Unavailable)
            && let Some(id) = tool_call_id(body)
            && let Some(Explanation { message, .. }) = self.0.extensions_mut().remove()
        {
            let result = tool_error(&next_step::refusal(message, NextStep::TellUser));
            let response = json!({ "jsonrpc": "2.0", "id": id, "result": result });
            *self.0.status_mut() = StatusCode::OK;
            *self.0.body_mut() = Full::from(response.to_string());
        }
        self
    }

    /// Gives one of the proxy's own rejections the form that its client reads.
    pub(super) fn in_format(mut self, format: ErrorFormat) -> Self {
        if let Some(Explanation { reason, message }) = self.0.extensions_mut().remove() {
            let body = format.body(self.0.status().as_u16(), self.label(), &reason, &message);
            *self.0.body_mut() = Full::from(body.to_string());
        }
        self
    }

    /// The machine-readable status, such as `pending_approval`.
    pub(super) fn label(&self) -> &str {
        self.header(STATUS_HEADER).unwrap_or(RejectionKind::Refused.label())
    }

    pub(super) fn is(&self, kind: RejectionKind) -> bool {
        self.label() == kind.label()
    }

    pub(super) fn approval(&self) -> Option<Uuid> {
        self.header(APPROVAL_ID_HEADER)?.parse().ok()
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.0.headers().get(name)?.to_str().ok()
    }

    /// Says that this request was not executed. It claims nothing more, because the request may be
    /// the retry of one that has run.
    fn not_executed(status: StatusCode, label: &'static str, reason: &str) -> Self {
        Self::new(status, label, reason, &format!("This request was not executed: {reason}."))
    }

    /// Creates a rejection in the format of the authority's rejections.
    fn new(status: StatusCode, label: &'static str, reason: &str, message: &str) -> Self {
        let body = ErrorFormat::Plain.body(status.as_u16(), label, reason, message);
        let mut response = Response::new(Full::from(body.to_string()));
        *response.status_mut() = status;
        response
            .extensions_mut()
            .insert(Explanation { reason: reason.to_owned(), message: message.to_owned() });
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(STATUS_HEADER, HeaderValue::from_static(label));
        Self(Box::new(response))
    }
}

impl From<HttpRejection> for Rejection {
    fn from(HttpRejection { status, headers, body }: HttpRejection) -> Self {
        let status = status.try_into().ok().and_then(|status| StatusCode::from_u16(status).ok());
        let mut response = Response::new(Full::from(body));
        *response.status_mut() = status.unwrap_or(StatusCode::FORBIDDEN);
        *response.headers_mut() = headers.into_iter().filter_map(to_header).collect();
        Self(Box::new(response))
    }
}

/// The request's id, if the body is a call of an MCP tool.
fn tool_call_id(body: &[u8]) -> Option<Value> {
    let message = json::members(json::written(body).ok()?)?;
    if json::text(message.get("method")?)? != "tools/call" {
        return None;
    }
    serde_json::from_str(message.get("id")?.get()).ok()
}

/// A header that the authority sets. `None` if it is not valid in HTTP.
pub(super) fn to_header(header: HttpHeader) -> Option<(HeaderName, HeaderValue)> {
    Some((header.name.try_into().ok()?, HeaderValue::from_maybe_shared(header.value).ok()?))
}

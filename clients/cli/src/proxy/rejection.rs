//! The responses that do not come from the backend.

use approval_api::ext_authz::{APPROVAL_ID_HEADER, RejectionKind, STATUS_HEADER};
use approval_client::proto::envoy::{DeniedHttpResponse, HeaderValueOption};
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use serde_json::json;
use tonic::codegen::Bytes;
use uuid::Uuid;

use super::record::ABANDONED;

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
        let challenge = HeaderValue::from_static("Basic realm=\"approval-authority proxy\"");
        rejection.0.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        rejection
    }

    pub(super) fn abandoned() -> Self {
        Self::not_executed(StatusCode::BAD_REQUEST, ABANDONED, "the client has disconnected")
    }

    pub(super) fn unavailable(reason: &str) -> Self {
        let mut rejection =
            Self::not_executed(StatusCode::SERVICE_UNAVAILABLE, "unavailable", reason);
        rejection.0.headers_mut().insert(header::RETRY_AFTER, 1.into());
        rejection
    }

    pub(super) fn backend_failed() -> Self {
        let reason = "the backend sent no valid response";
        let message = format!("The request may have been executed, but {reason}.");
        Self::new(StatusCode::BAD_GATEWAY, "backend_failed", reason, &message)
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

    /// It speaks only of this request, which may be the retry of one that has run.
    fn not_executed(status: StatusCode, label: &'static str, reason: &str) -> Self {
        Self::new(status, label, reason, &format!("This request was not executed: {reason}."))
    }

    /// In the format of the authority's rejections.
    fn new(status: StatusCode, label: &'static str, reason: &str, message: &str) -> Self {
        let body = json!({ "status": label, "reason": reason, "message": message });
        let mut response = Response::new(Full::from(body.to_string()));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(STATUS_HEADER, HeaderValue::from_static(label));
        Self(Box::new(response))
    }
}

impl From<DeniedHttpResponse> for Rejection {
    fn from(DeniedHttpResponse { status, headers, body }: DeniedHttpResponse) -> Self {
        let status =
            status.and_then(|status| StatusCode::from_u16(status.code.try_into().ok()?).ok());
        let mut response = Response::new(Full::from(body));
        *response.status_mut() = status.unwrap_or(StatusCode::FORBIDDEN);
        *response.headers_mut() = headers.into_iter().filter_map(to_header).collect();
        Self(Box::new(response))
    }
}

/// A header that the authority sets. `None` if it is not valid in HTTP.
pub(super) fn to_header(option: HeaderValueOption) -> Option<(HeaderName, HeaderValue)> {
    let header = option.header?;
    Some((header.key.try_into().ok()?, header.value.try_into().ok()?))
}

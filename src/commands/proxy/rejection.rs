//! The responses that do not come from the backend.

use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use serde_json::json;
use tonic::codegen::Bytes;

use crate::{
    proto::envoy::{DeniedHttpResponse, HeaderValueOption},
    proxy::response::STATUS_HEADER,
};

/// Boxed, because it is the error of many results.
pub(super) struct Rejection(pub(super) Box<Response<Full<Bytes>>>);

impl Rejection {
    pub(super) fn invalid(status: StatusCode, reason: &str) -> Self {
        Self::not_executed(status, "invalid", reason)
    }

    pub(super) fn refused(reason: &str) -> Self {
        Self::not_executed(StatusCode::FORBIDDEN, "refused", reason)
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

    fn not_executed(status: StatusCode, label: &'static str, reason: &str) -> Self {
        Self::new(status, label, reason, &format!("Nothing was executed: {reason}."))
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

//! Which errors are worth a retry, including those of a load balancer.

use std::error::Error as _;

use http::StatusCode;
use prost::Message;
use tonic::{Code, Status};
use tonic_types::{RetryInfo, pb};

use crate::reason;

/// How our message about a response that is not gRPC begins.
const HTTP_ERROR_PREFIX: &str = "the server or its load balancer answered HTTP ";

/// Whether a retry may succeed.
pub fn is_temporary(status: &Status) -> bool {
    match status.code() {
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => true,
        Code::ResourceExhausted => retry_info(status).is_some(),
        // The authority's own errors have a reason, so this is a load balancer's.
        Code::Internal | Code::Unknown => reason(status).is_empty() && !is_rejected_by_http(status),
        // An error with a source comes from the connection, not from a server.
        _ => status.source().is_some(),
    }
}

/// The status's `RetryInfo` as it was sent. `StatusExt` would convert its delay without checking
/// the range.
pub(super) fn retry_info(status: &Status) -> Option<pb::RetryInfo> {
    let details = pb::Status::decode(status.details()).ok()?.details;
    let detail = details.iter().find(|detail| detail.type_url == RetryInfo::TYPE_URL)?;
    pb::RetryInfo::decode(detail.value.as_slice()).ok()
}

/// Whether the server rejected the call. A server failure is an outage, although not retried.
pub(super) fn is_refusal(status: &Status) -> bool {
    let is_failure = matches!(status.code(), Code::Internal | Code::Unknown | Code::DataLoss);
    is_rejected_by_http(status) || !(is_temporary(status) || is_failure)
}

/// Whether the response was an HTTP 4xx that a retry would get again, such as 431 for a long token.
pub(super) fn is_rejected_by_http(status: &Status) -> bool {
    http_status(status).is_some_and(|http| {
        http.is_client_error()
            && !matches!(http, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS)
    })
}

/// The HTTP status of a response that was not gRPC, such as a load balancer's error page.
pub fn http_status(status: &Status) -> Option<StatusCode> {
    // tonic reports it only in its message, which depends on whether the response has a body.
    let prefixes =
        [HTTP_ERROR_PREFIX, "mapped from HTTP status code ", "receiving response with status: "];
    let (_, rest) = prefixes.iter().find_map(|prefix| status.message().split_once(prefix))?;
    let http: StatusCode = rest.get(..3)?.parse().ok()?;
    (http != StatusCode::OK && reason(status).is_empty()).then_some(http)
}

/// Gives an error page the code that gRPC specifies for its HTTP status. tonic 0.14.11 reads the
/// page as a message, and complains about its "compression flag".
pub(super) fn explain_error_page(status: Status) -> Status {
    let Some(http) = http_status(&status) else { return status };
    let code = match http.as_u16() {
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502..=504 => Code::Unavailable,
        _ => Code::Unknown,
    };
    Status::new(code, format!("{HTTP_ERROR_PREFIX}{http}"))
}

#[cfg(test)]
mod tests {
    use std::{collections::HashMap, sync::Arc, time::Duration};

    use tonic_types::{ErrorDetails, StatusExt};

    use super::*;

    #[test]
    fn only_temporary_errors_are_retried() {
        for code in (1..=16).map(Code::from) {
            let expected =
                matches!(code, Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled);
            let details = ErrorDetails::with_error_info("ANY", "approvals.v1", HashMap::new());
            assert_eq!(
                is_temporary(&Status::with_error_details(code, "", details)),
                expected,
                "{code:?}"
            );

            let is_outage = matches!(code, Code::Internal | Code::Unknown);
            assert_eq!(is_temporary(&Status::new(code, "")), expected || is_outage, "{code:?}");
        }

        let later = ErrorDetails::with_retry_info(Some(Duration::from_secs(3)));
        assert!(is_temporary(&Status::with_error_details(Code::ResourceExhausted, "", later)));

        let mut broken = Status::permission_denied("transport error");
        broken.set_source(Arc::new(std::io::Error::other("reset")));
        assert!(is_temporary(&broken));
    }
}

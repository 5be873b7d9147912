//! The status URL of a held request: `GET /_approvals/NAMESPACE/ID?wait=SECONDS`.

use std::time::Duration;

use approval_api::{
    ext_authz::{MAX_STATUS_WAIT, PENDING_RETRY_SECONDS, RejectionKind, STATUS_HEADER},
    names::Namespace,
};
use approval_client::proto::{
    GetHttpRequestStatusResponse, get_http_request_status_response::Status,
};
use http::{
    HeaderValue, Method, Response, StatusCode,
    header::{CONTENT_TYPE, HOST, RETRY_AFTER},
    request::Parts,
    uri::{Authority, PathAndQuery},
};
use http_body_util::Full;
use serde_json::json;
use tonic::codegen::Bytes;
use uuid::Uuid;

use super::{headers::FORWARDED_HOST, rejection::Rejection};

/// No request below this path reaches the backend.
const RESERVED_PATH: &str = "/_approvals";

/// The longest name in the DNS, with a port.
const MAX_HOST_BYTES: usize = 260;

/// The start of the status URLs for the sender of a request. Empty if its host is unusable.
///
/// A sign-in proxy can have another scheme and host. Anybody can forge its headers, but only the
/// sender reads the result.
pub(super) fn url_prefix(Parts { uri, headers, .. }: &Parts, has_tls: bool) -> String {
    let first = |name: &str| Some(headers.get(name)?.to_str().ok()?.split(',').next()?.trim());
    let scheme =
        if has_tls || first("x-forwarded-proto") == Some("https") { "https" } else { "http" };
    let hosts =
        [first(FORWARDED_HOST), uri.authority().map(Authority::as_str), first(HOST.as_str())];
    let host = hosts.into_iter().flatten().find(|host| is_plain_host(host));
    host.map(|host| format!("{scheme}://{host}{RESERVED_PATH}")).unwrap_or_default()
}

/// Readers paste the URL into a shell.
fn is_plain_host(host: &str) -> bool {
    (1..=MAX_HOST_BYTES).contains(&host.len())
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-:[]".contains(&byte))
}

/// What a request for a status URL asks.
#[derive(Clone)]
pub(super) struct StatusQuery {
    pub(super) namespace: Namespace,
    pub(super) id: Uuid,
    pub(super) wait: Duration,
}

impl StatusQuery {
    /// `None` if the path is not reserved.
    pub(super) fn parse(method: &Method, target: &PathAndQuery) -> Option<Result<Self, Rejection>> {
        let path = target.path().strip_prefix(RESERVED_PATH)?.strip_prefix('/')?;
        Some(Self::parse_reserved(method, path, target.query().unwrap_or_default()))
    }

    fn parse_reserved(method: &Method, path: &str, query: &str) -> Result<Self, Rejection> {
        if method != Method::GET && method != Method::HEAD {
            let why = "a status URL supports only GET";
            return Err(Rejection::refused(StatusCode::METHOD_NOT_ALLOWED, why));
        }

        let (namespace, id) = path.split_once('/').ok_or_else(Rejection::unknown_status_url)?;
        let (Ok(namespace), Ok(id)) = (Namespace::parse(namespace), Uuid::try_parse(id)) else {
            return Err(Rejection::unknown_status_url());
        };

        let seconds = query.split('&').find_map(|field| field.strip_prefix("wait="));
        let seconds = seconds.map_or(Ok(0), str::parse).map_err(|_| {
            let why = "wait must be a whole number of seconds, such as ?wait=50";
            Rejection::invalid(StatusCode::BAD_REQUEST, why)
        })?;
        Ok(Self { namespace, id, wait: Duration::from_secs(seconds).min(MAX_STATUS_WAIT) })
    }

    pub(super) fn response(
        &self,
        answer: GetHttpRequestStatusResponse,
    ) -> Result<Response<Full<Bytes>>, Rejection> {
        let status = answer.status();
        let label = match status {
            Status::Pending => RejectionKind::Pending.label(),
            Status::Approved => "approved",
            Status::Used => "used",
            Status::Denied => RejectionKind::Denied.label(),
            Status::ChangeRequested => "change_requested",
            Status::Closed => "closed",
            Status::Unspecified => return Err(Rejection::invalid_answer()),
        };
        let mut body = json!({
            "approval_status": label,
            "approval_id": self.id.to_string(),
            "message": answer.explanation,
        });
        if !answer.reason.is_empty() {
            body["reason"] = answer.reason.into();
        }

        let mut response = Response::new(Full::from(format!("{body}\n")));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response.headers_mut().insert(STATUS_HEADER, HeaderValue::from_static(label));
        if status == Status::Pending {
            // A client that has waited here need not wait again, and would miss the decision.
            let seconds = PENDING_RETRY_SECONDS.saturating_sub(self.wait.as_secs());
            response.headers_mut().insert(RETRY_AFTER, seconds.into());
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    #[test]
    fn url_has_the_origin_that_the_client_uses() {
        let forwarded = [("x-forwarded-host", "shop.test, lb"), ("x-forwarded-proto", "https")];
        for (headers, has_tls, expected) in [
            (&[][..], false, "http://[::1]:8081/_approvals"),
            (&[], true, "https://[::1]:8081/_approvals"),
            (&forwarded, false, "https://shop.test/_approvals"),
            (&[("x-forwarded-host", "a'$(id)")], false, "http://[::1]:8081/_approvals"),
        ] {
            let mut request = Request::get("/").header(HOST, "[::1]:8081");
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            let (head, ()) = request.body(()).unwrap().into_parts();
            assert_eq!(url_prefix(&head, has_tls), expected);
        }
    }

    #[test]
    fn wait_is_at_most_50_seconds() {
        for (query, expected) in
            [("", Some(0)), ("a=1&wait=7", Some(7)), ("wait=600", Some(50)), ("wait=-1", None)]
        {
            let target = format!("/_approvals/acme/{}?{query}", Uuid::max()).parse().unwrap();
            let parsed = StatusQuery::parse(&Method::GET, &target).unwrap();
            assert_eq!(parsed.ok().map(|query| query.wait.as_secs()), expected, "{query}");
        }
    }
}

#[cfg(test)]
mod fuzz_tests {
    use approval_fuzz::{mutate, mutations, run};
    use http::Request;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reserved_path_is_never_forwarded_and_names_its_request() {
        let valid = "/_approvals/acme/01890000-0000-7000-8000-00000000000a?wait=30";
        run("status URLs", &["read", "rejected", "forwarded"], mutations(), |mutations| {
            let Ok(target) = PathAndQuery::try_from(mutate(valid.as_bytes(), &mutations)) else {
                return Ok("no target");
            };

            let parsed = StatusQuery::parse(&Method::GET, &target);

            prop_assert_eq!(parsed.is_some(), target.path().starts_with("/_approvals/"));
            let Some(parsed) = parsed else { return Ok("forwarded") };
            let Ok(StatusQuery { namespace, id, wait }) = parsed else { return Ok("rejected") };
            let path = format!("/_approvals/{namespace}/{id}");
            // A UUID can also be written in upper case, without dashes, or in braces.
            let normalize = |path: &str| path.replace(['-', '{', '}'], "").to_ascii_lowercase();
            prop_assert_eq!(normalize(target.path()), normalize(&path));
            prop_assert!(wait <= MAX_STATUS_WAIT);
            Ok("read")
        });
    }

    #[test]
    fn forged_host_adds_no_path_and_nothing_that_a_shell_runs() {
        run("forwarded hosts", &["used", "ignored"], mutations(), |mutations| {
            let host = mutate(b"shop.test:8443, lb", &mutations);
            let Ok(request) = Request::get("/").header(FORWARDED_HOST, host).body(()) else {
                return Ok("no header");
            };

            let prefix = url_prefix(&request.into_parts().0, true);

            let Some(host) = prefix.strip_circumfix("https://", RESERVED_PATH) else {
                prop_assert_eq!(prefix, "");
                return Ok("ignored");
            };
            prop_assert!(!host.contains(|c| " \t/\\@?#;|&`$'\"<>(){}*!".contains(c)), "{host}");
            Ok("used")
        });
    }
}

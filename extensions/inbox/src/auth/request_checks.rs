//! The checks on every request. The page responds only on its own host name and rejects cross-site
//! forms. Its security headers disable every browser feature that it does not need.

use std::{sync::Arc, time::Duration};

use approval_service::urls::PublicUrl;
use axum::{
    Router,
    extract::{Request, State},
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use reqwest::Url;
use tokio::time::timeout;
use tower_http::csrf::CsrfLayer;

use crate::{Inbox, assets::Immutable, pages::resubmit::preserve_form, view::layout::Problem};

/// The timeout for a page. It starts after the form has been read.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// No third-party or inline scripts, styles or frames, because requester input could contain them.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src 'self'; \
    manifest-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

const SECURITY_HEADERS: [(HeaderName, HeaderValue); 5] = [
    (header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONTENT_SECURITY_POLICY)),
    (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    (header::X_FRAME_OPTIONS, HeaderValue::from_static("DENY")),
    // With `no-referrer`, browsers hide the origin of our own forms, too.
    (header::REFERRER_POLICY, HeaderValue::from_static("same-origin")),
    // A site that has opened one of our pages cannot navigate it away just as the user clicks.
    (
        HeaderName::from_static("cross-origin-opener-policy"),
        HeaderValue::from_static("same-origin"),
    ),
];

/// Limits the size of forms and the duration of requests.
pub(crate) fn with_limits(app: Router<Arc<Inbox>>) -> Router<Arc<Inbox>> {
    app.layer(middleware::from_fn(limit_time)).layer(middleware::from_fn(preserve_form))
}

async fn limit_time(request: Request, next: Next) -> Response {
    timeout(REQUEST_TIMEOUT, next.run(request)).await.unwrap_or_else(|_| {
        let text = "Check whether your decision was recorded before you try again.";
        let next = ("Back to inbox", "/".to_owned());
        let status = StatusCode::SERVICE_UNAVAILABLE;
        Problem { next, ..Problem::new(status, "The request timed out", text) }.into_response()
    })
}

/// The checks and headers of all responses.
pub(crate) fn with_security_checks(
    app: Router<Arc<Inbox>>,
    public_url: &PublicUrl,
) -> Router<Arc<Inbox>> {
    let allowed = Arc::new(AllowedHosts::of(public_url.url()));
    app.layer(CsrfLayer::new()).layer(middleware::from_fn_with_state(allowed, check_host)).layer(
        middleware::map_response(async |mut response: Response| {
            let caching = match response.extensions().get() {
                Some(Immutable) => "max-age=31536000, immutable",
                None => "no-store",
            };
            response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static(caching));
            response.headers_mut().extend(SECURITY_HEADERS);
            response
        }),
    )
}

/// The accepted values of `Host`.
struct AllowedHosts(Vec<String>);

impl AllowedHosts {
    fn of(url: &Url) -> Self {
        let port = url.port().map_or_else(String::new, |port| format!(":{port}"));
        let mut hosts = vec![url.host_str().unwrap_or_default()];
        if url.scheme() == "http" {
            // The usual names of the loopback interface.
            hosts.extend(["127.0.0.1", "localhost", "[::1]"]);
        }
        Self(hosts.into_iter().map(|host| format!("{host}{port}")).collect())
    }

    fn matches(&self, headers: &HeaderMap) -> bool {
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
        host.is_some_and(|host| self.0.iter().any(|name| name.eq_ignore_ascii_case(host)))
    }
}

/// Refuses requests for other hosts. Otherwise a website could point its own name at this machine
/// and read the page (DNS rebinding).
async fn check_host(
    State(allowed): State<Arc<AllowedHosts>>,
    request: Request,
    next: Next,
) -> Response {
    if allowed.matches(request.headers()) {
        return next.run(request).await;
    }
    let host = allowed.0.join(" or ");
    let message = format!("This page answers only to {host}: see inbox.public_url.\n");
    // Load balancers such as GKE's Ingress check `/` by address, and accept only 200.
    let is_health_check =
        request.uri().path() == "/" && [Method::GET, Method::HEAD].contains(request.method());
    let status = if is_health_check { StatusCode::OK } else { StatusCode::MISDIRECTED_REQUEST };
    (status, message).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_public_host_is_allowed() {
        let answers = |url: &str, host: &'static str| {
            let headers = HeaderMap::from_iter([(header::HOST, HeaderValue::from_static(host))]);
            AllowedHosts::of(&Url::parse(url).unwrap()).matches(&headers)
        };
        assert!(answers("https://approvals.example.com", "approvals.example.com"));
        assert!(answers("https://approvals.example.com", "Approvals.example.com"));
        assert!(answers("https://approvals.example.com:8443", "approvals.example.com:8443"));
        assert!(!answers("https://approvals.example.com:8443", "approvals.example.com"));
        assert!(!answers("https://approvals.example.com", "127.0.0.1"));
        assert!(answers("http://127.0.0.1:8080", "localhost:8080"));
        assert!(!answers("http://127.0.0.1:8080", "evil.example:8080"));
    }
}

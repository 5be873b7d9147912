//! The log line and the metrics of a request.

use std::{borrow::Cow, sync::LazyLock};

use approval_api::{escape::Sentence, ext_authz::ErrorFormat, names::OnBehalfOf};
use http::{HeaderValue, Method, Request, StatusCode, Uri};
use prometheus::{
    IntCounter, IntCounterVec, IntGauge, TextEncoder, register_int_counter,
    register_int_counter_vec, register_int_gauge,
};
use uuid::Uuid;

use super::{grpc, rejection::ABANDONED};

/// The outcome of a request that needs no approval. It is the only one that is not logged.
pub(super) const ALLOWED: &str = "allowed";
pub(super) const APPROVED: &str = "approved";
/// The outcome of a request for a status URL.
pub(super) const STATUS: &str = "status";
pub(super) const WEBSOCKET: &str = "websocket";

/// The outcomes that are exported before their first request, so that an alert sees them rise.
const OUTCOMES: [&str; 16] = [
    ABANDONED,
    ALLOWED,
    APPROVED,
    STATUS,
    WEBSOCKET,
    "backend_failed",
    "denied",
    "incomplete",
    "invalid",
    "not_sent",
    "outcome_unknown",
    "pending_approval",
    "refused",
    "repeated",
    "unauthenticated",
    "unavailable",
];

/// The prefixes of the metrics that apply to a proxy. The others would trigger the server's alerts.
const EXPORTED_METRICS: [&str; 7] = [
    "approval_authority_build_info",
    "approval_authority_expires",
    "approval_authority_failing",
    "approval_authority_log_lines_dropped",
    "approval_authority_ready",
    "approval_proxy_",
    "process_",
];

const MAX_LOGGED_PATH_CHARS: usize = 256;

#[allow(clippy::expect_used)]
pub(super) static METRICS: LazyLock<Metrics> =
    LazyLock::new(|| Metrics::register().expect("names and labels are constants"));

pub(super) struct Metrics {
    requests: IntCounterVec,
    open_requests: IntGauge,
    pub(super) approvals_in_doubt: IntCounter,
}

impl Metrics {
    fn register() -> prometheus::Result<Self> {
        let requests = register_int_counter_vec!(
            "approval_proxy_requests_total",
            "Requests, by outcome",
            &["outcome"]
        )?;
        for outcome in OUTCOMES {
            requests.with_label_values(&[outcome]);
        }
        Ok(Self {
            requests,
            open_requests: register_int_gauge!(
                "approval_proxy_open_requests",
                "Requests that have no response yet"
            )?,
            approvals_in_doubt: register_int_counter!(
                "approval_proxy_approvals_in_doubt_total",
                "Requests that may have consumed an approval without reporting a result"
            )?,
        })
    }
}

/// The page in Prometheus's text format.
pub(super) fn metrics_page() -> prometheus::Result<String> {
    LazyLock::force(&METRICS);
    let mut families = prometheus::gather();
    families.retain(|family| EXPORTED_METRICS.iter().any(|name| family.name().starts_with(name)));
    TextEncoder::new().encode_to_string(&families)
}

/// Logs and counts a request when it is dropped, so also if its client disconnects.
pub(super) struct RequestRecord {
    method: Method,
    uri: Uri,
    /// The content type of a gRPC call, whose rejection needs a gRPC status.
    pub(super) grpc_type: Option<HeaderValue>,
    pub(super) error_format: ErrorFormat,
    pub(super) user: Option<OnBehalfOf>,
    pub(super) outcome: Cow<'static, str>,
    pub(super) status: Option<StatusCode>,
    pub(super) approval: Option<Uuid>,
}

impl RequestRecord {
    pub(super) fn new<B>(request: &Request<B>) -> Self {
        METRICS.open_requests.inc();
        let method = request.method().clone();
        let uri = request.uri().clone();
        let grpc_type = grpc::content_type(request.headers()).cloned();
        Self {
            method,
            uri,
            grpc_type,
            error_format: ErrorFormat::of(|name| request.headers().get(name)?.to_str().ok()),
            user: None,
            outcome: ABANDONED.into(),
            status: None,
            approval: None,
        }
    }

    /// The method and the path. The query is left out, because it can hold any credential.
    pub(super) fn request(&self) -> String {
        let line = format!("{} {}", self.method, approval_secrets::mask(self.uri.path()));
        Sentence(&line.chars().take(MAX_LOGGED_PATH_CHARS).collect::<String>()).to_string()
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        METRICS.open_requests.dec();
        METRICS.requests.with_label_values(&[&*self.outcome]).inc();
        if self.outcome != ALLOWED {
            tracing::info!(
                outcome = %self.outcome,
                status = self.status.map(|status| status.as_u16()),
                approval = self.approval.map(tracing::field::display),
                user = self.user.as_ref().map(OnBehalfOf::as_str),
                "{}", self.request()
            );
        }
    }
}

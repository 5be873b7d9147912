//! The values that change between two attempts of one request. An approval does not cover them.

use super::credentials::SIGN_IN_HEADERS;
use crate::{
    original_header,
    read::form_fields::{Field, matches_pattern},
};

/// Credentials, and headers that clients and proxies renew automatically. A final `*` matches any
/// suffix.
const STANDARD_HEADERS: &[&str] = &[
    "accept",
    "accept-encoding",
    "accept-language",
    "amz-sdk-*",
    "authorization",
    "b3",
    "baggage",
    "cache-control",
    "cf-connecting-ip",
    "cf-ray",
    "connect-timeout-ms",
    "connection",
    "cookie",
    "date",
    "dpop",
    "expect",
    "grpc-accept-encoding",
    "grpc-previous-rpc-attempts",
    "grpc-tags-bin",
    "grpc-timeout",
    "grpc-trace-bin",
    "keep-alive",
    "kubectl-session",
    "last-event-id",
    "mcp-method",
    "mcp-name",
    "mcp-protocol-version",
    "mcp-session-id",
    "origin",
    "pragma",
    "priority",
    "private-token",
    "proxy-authorization",
    "referer",
    "sec-*",
    "signature",
    "signature-input",
    "te",
    "traceparent",
    "tracestate",
    "trailer",
    "transfer-encoding",
    "user-agent",
    "via",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-security-token",
    "x-amzn-trace-id",
    "x-api-key",
    "x-b3-*",
    "x-correlation-id",
    "x-envoy-*",
    "x-forwarded-client-cert",
    "x-forwarded-for",
    "x-forwarded-port",
    "x-forwarded-proto",
    "x-goog-api-client",
    "x-ms-client-request-id",
    "x-ms-date",
    "x-real-ip",
    "x-request-id",
    "x-stainless-*",
    "x-stripe-client-telemetry",
];

/// Headers that the gate covers or checks in another way. That does not extend to grpc-gateway's
/// copies of them, so an approval covers the copies.
const CHECKED_HEADERS: &[&str] = &[
    "content-length",
    // Covered with the body.
    "content-type",
    // A gated call is uncompressed or gzip, and its message says which.
    "grpc-encoding",
    "host",
    "idempotency-key",
    // The proxy removes or replaces it.
    "x-approval-id",
];

/// Headers that CDNs, load balancers and tracing agents add to each request. A prefix is listed
/// only if the vendor's own API does not use it: `Fastly-Soft-Purge` changes an operation.
const VENDOR_HEADERS: &[&str] = &[
    // RFC 8586
    "cdn-loop",
    // Azure Front Door, Application Gateway and App Service
    "x-appgw-trace-id",
    "x-arr-log-id",
    "x-azure-clientip",
    "x-azure-ja4-fingerprint",
    "x-azure-ref",
    "x-azure-requestchain",
    "x-azure-requestchainv2",
    "x-azure-socketip",
    "x-client-ip",
    "x-client-port",
    // CloudFront
    "cloudfront-*",
    "x-amz-cf-id",
    // Datadog
    "x-datadog-*",
    // Dynatrace
    "x-dtc",
    "x-dtpc",
    "x-dynatrace",
    // Elastic APM
    "elastic-apm-traceparent",
    // Fastly
    "fastly-client",
    "fastly-client-ip",
    "fastly-ff",
    "fastly-orig-accept-encoding",
    "fastly-ssl",
    "fastly-temp-xff",
    "x-forwarded-server",
    "x-timer",
    "x-varnish",
    // Google Cloud Load Balancing
    "x-cloud-trace-context",
    // Heroku
    "connect-time",
    "total-route-time",
    "x-request-start",
    // Milvus
    "client-request-unixmsec",
    // New Relic
    "newrelic",
    "x-newrelic-id",
    "x-newrelic-transaction",
    // Postman
    "postman-token",
    // Sentry
    "sentry-trace",
];

/// The query field that marks a presigned URL (AWS Signature Version 4).
const PRESIGNED_MARKER: &str = "X-Amz-Algorithm";

/// The query fields that replace `Authorization` and `X-Amz-Date` in a presigned URL.
const PRESIGNED_FIELDS: &[&str] =
    &["X-Amz-Credential", "X-Amz-Date", "X-Amz-Expires", "X-Amz-Security-Token", "X-Amz-Signature"];

/// `name` is in lower case.
pub(crate) fn is_volatile_header(name: &str) -> bool {
    let mut patterns = STANDARD_HEADERS.iter().chain(VENDOR_HEADERS).chain(SIGN_IN_HEADERS);
    let original = original_header(name);
    CHECKED_HEADERS.contains(&name) || patterns.any(|pattern| matches_pattern(pattern, original))
}

/// The names of the fields that change each time a query is signed.
pub(crate) fn volatile_query_fields(query: &[Field]) -> &'static [&'static str] {
    if query.iter().any(|(name, _)| name == PRESIGNED_MARKER) { PRESIGNED_FIELDS } else { &[] }
}

//! Observed backends, and the counts of requests in both modes.

use std::net::SocketAddr;

use approval_api::proto::v1alpha::{BackendTraffic, GetTrafficRequest};
use approval_service::proto::envoy::{
    AttributeContext, CheckRequest, CheckResponse, Header, HttpRequest, Request,
    check_response::HttpResponse,
};
use test_support::{edit::Edit, harness::Caller, raw_http::exchange, server::policy_text};
use tokio::net::TcpStream;

mod counts;
mod mode;
mod refusals;
mod websockets;

const SHOP: &str = r#"
[actions.refund]
fields = { amount = "number" }

[[actions.refund.cases]]
when = "context.amount == 1"
allow = true

[[actions.refund.cases]]
when = "context.amount > 0 && context.amount <= 20"
allow = true
budget = { name = "small refunds", max_calls = 1, window = "24h" }

[backends.shop]
mode = "observe"

[[backends.shop.routes]]
request = "DELETE /workspaces/{workspace_id}"
action = "delete_workspace"

[[backends.shop.routes]]
request = "DELETE /secrets/{workspace_id}"
action = "secret_write"

[[backends.shop.routes]]
request = "POST /refunds/{workspace_id}"
action = "refund"
context = { amount = "query:amount" }

[[backends.shop.routes]]
request = "PUT /uploads/{rest...}"
allow = true

[[backends.shop.routes]]
request = "GET /workspaces/{id}"
allow = true
"#;

const DELETE: &str = "DELETE /workspaces/w1";

fn observing() -> String {
    policy_text() + SHOP
}

pub(super) fn enforcing() -> String {
    observing().unset("backends.shop.mode")
}

pub(super) async fn check_with(
    proxy: &Caller,
    line: &str,
    headers: &[(&str, &str)],
    extensions: &[(&str, &str)],
) -> HttpResponse {
    response(proxy, line, headers, extensions).await.http_response.unwrap()
}

async fn response(
    proxy: &Caller,
    line: &str,
    headers: &[(&str, &str)],
    extensions: &[(&str, &str)],
) -> CheckResponse {
    let (method, path) = line.split_once(' ').unwrap();
    let header = |(key, value): &(&str, &str)| Header {
        key: (*key).to_owned().into(),
        value: (*value).to_owned().into(),
    };
    let http = HttpRequest {
        method: method.to_owned(),
        path: path.to_owned(),
        headers: headers.iter().map(header).collect(),
        ..Default::default()
    };
    let extensions = [("backend", "shop"), ("user", "sam")].iter().chain(extensions);
    let attributes = AttributeContext {
        request: Some(Request { http: Some(http) }),
        context_extensions: extensions.map(|&(key, value)| (key.into(), value.into())).collect(),
        ..Default::default()
    };
    let request = CheckRequest { attributes: Some(attributes) };
    let response = proxy.authorization.clone().check(request).await.unwrap();
    response.into_inner()
}

/// `pass`, `stopped`, or the status in the body of a refusal.
pub(super) fn outcome(response: &HttpResponse) -> String {
    let HttpResponse::DeniedResponse(denied) = response else { return "pass".to_owned() };
    let body: serde_json::Value = serde_json::from_str(&denied.body).unwrap();
    let field = if body["reason"] == "stopped" { "reason" } else { "approval_status" };
    body[field].as_str().unwrap().to_owned()
}

async fn check(proxy: &Caller, line: &str) -> String {
    outcome(&check_with(proxy, line, &[], &[]).await)
}

/// The status of `/check/shop`, as nginx asks it.
async fn forward_auth(server: SocketAddr, line: &str, user: &str) -> u16 {
    let (method, path) = line.split_once(' ').unwrap();
    let headers = [
        ("authorization", "Bearer backend-token-for-tests"),
        ("x-forwarded-method", method),
        ("x-forwarded-host", "api"),
        ("x-forwarded-uri", path),
        ("x-no-body", "1"),
        ("x-user", user),
    ];
    let connection = TcpStream::connect(server).await.unwrap();
    exchange(connection, "GET /check/shop", &headers, "").await.status
}

/// The traffic of the policy's only backend.
pub async fn traffic(viewer: &Caller) -> BackendTraffic {
    let response = viewer.reports.clone().get_traffic(GetTrafficRequest::default()).await;
    response.unwrap().into_inner().backends.remove(0)
}

/// `COUNT OUTCOME` for each group that is not a wildcard write, with the rule of a refusal.
pub fn outcomes(traffic: &BackendTraffic) -> Vec<String> {
    let groups = traffic.refusals.iter().chain(&traffic.held).chain(&traffic.other_groups);
    let lines = groups.map(|one| format!("{} {} {}", one.request_count, one.outcome, one.rule));
    let mut lines: Vec<String> = lines.map(|line| line.trim().to_owned()).collect();
    lines.sort();
    lines
}

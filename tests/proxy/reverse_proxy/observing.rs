//! The proxy and `wait` in front of a backend that is only observed.

use test_support::{metrics::until_waiting, server::policy_text};

use super::{DELETE, ReverseProxyApi};

const OBSERVED: &str = r#"
[backends.api]
mode = "observe"
wait = "50s"

[[backends.api.routes]]
request = "DELETE /workspaces/{workspace_id}"
action = "delete_workspace"
enforce = true

[[backends.api.routes]]
request = "PUT /files/{workspace_id}"
action = "delete_workspace"
"#;

#[tokio::test]
async fn only_enforced_routes_wait_and_nothing_passes_without_the_authority() {
    let mut api = ReverseProxyApi::with(&(policy_text() + OBSERVED), "").await;
    let admin = api.server.admin().await;
    let proxy = api.proxy().await;
    let headers = [("content-type", "application/octet-stream"), ("x-approval-id", "forged")];
    // The second body is too long for a check.
    for body in ["short".to_owned(), "x".repeat(1_000_000)] {
        assert_eq!(proxy.send("PUT /files/w1", &headers, &body).await.status, 200);
        let got = api.backend.last();
        assert!(got.body() == body.as_bytes());
        assert!(!got.headers().contains_key("x-approval-id"));
    }
    assert!(api.alice.listed().await.is_empty());

    let (answer, approval) = tokio::join!(proxy.send(DELETE, &[], ""), async {
        until_waiting(admin, 1).await;
        api.alice.approve(&api.alice.listed().await[0].id).await
    });
    assert_eq!(answer.status, 200);
    assert_eq!(api.backend.last().headers()["x-approval-id"], approval.id);

    api.server.stop().await;
    assert_eq!(proxy.send("PUT /files/w1", &[], "").await.outcome(), "503 unavailable");
    assert_eq!(api.backend.count(), 3);
}

#[tokio::test]
async fn stop_refuses_observed_requests_in_either_case() {
    let api = ReverseProxyApi::with(&(policy_text() + OBSERVED), "").await;
    let proxy = api.proxy().await;
    api.server.caller("admin").await.put_workspace("Acme", "").await.unwrap();
    api.alice.stop("Acme", "").await.unwrap();
    for (workspace, status) in [("acme", 403), ("ACME", 403), ("acme2", 200)] {
        let answer = proxy.send(&format!("PUT /files/{workspace}"), &[], "").await;
        assert_eq!(answer.status, status, "{workspace}");
    }
}

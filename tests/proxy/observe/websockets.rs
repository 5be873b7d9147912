//! What `Check` says about upgrades.

use approval_service::proto::envoy::check_response::HttpResponse;
use test_support::{fixture::Fixture, harness::Caller, server::tokens_text};

use super::{check_with, enforcing, observing, outcome, outcomes, response, traffic};

const EVENTS: &str = r#"
[[backends.shop.routes]]
request = "GET /events"
allow = true
websocket = true
"#;

const UPGRADE: [(&str, &str); 1] = [("upgrade", "websocket")];

/// Whether an allowed handshake keeps its `Upgrade` header.
async fn may_upgrade(proxy: &Caller, line: &str) -> bool {
    let response = response(proxy, line, &UPGRADE, &[]).await;
    let Some(HttpResponse::OkResponse(changes)) = response.http_response else { panic!("{line}") };
    !changes.headers_to_remove.contains(&"upgrade".to_owned())
}

#[tokio::test]
async fn upgrade_passes_on_its_route_or_while_observed_and_others_are_counted() {
    let Fixture { server, backend: proxy, .. } =
        Fixture::with_policy(&(observing() + EVENTS)).await;
    for line in ["GET /events", "GET /workspaces/w1", "GET /unlisted"] {
        assert!(may_upgrade(&proxy, line).await, "{line}");
    }
    server.reload(&(enforcing() + EVENTS), &tokens_text()).await;
    assert!(may_upgrade(&proxy, "GET /events").await);
    assert!(!may_upgrade(&proxy, "GET /workspaces/w1").await);
    let observed = "1 would_refuse unlisted_websocket";
    let expected = ["1 refused unlisted_websocket", observed, observed, "2 allowed"];
    assert_eq!(outcomes(&traffic(&server.caller("viewer").await).await), expected);

    let offers_http2 = [("upgrade", "h2c")];
    let refund = check_with(&proxy, "POST /refunds/w1?amount=1", &offers_http2, &[]).await;
    assert_eq!(outcome(&refund), "pass");

    server.caller("alice").await.stop("", "").await.unwrap();
    assert_eq!(outcome(&check_with(&proxy, "GET /events", &UPGRADE, &[]).await), "stopped");
}

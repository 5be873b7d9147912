//! Refused routes and actions, in both modes.

use approval_service::proto::envoy::check_response::HttpResponse;
use test_support::{fixture::Fixture, server::tokens_text};

use super::{check, check_with, enforcing, observing, outcomes, traffic};

const REFUSALS: &str = r#"
[[backends.shop.routes]]
request = "DELETE /orders"
refuse = "orders are kept"

[[actions.delete_workspace.refuse]]
when = "workspace == 'prod'"
reason = "not in production"
"#;

#[tokio::test]
async fn refusals_are_waived_when_observed_and_give_their_reason_when_enforced() {
    let Fixture { database, server, backend: proxy, .. } =
        Fixture::with_policy(&(observing() + REFUSALS)).await;
    let refused = [
        ("DELETE /orders", "orders are kept"),
        ("DELETE /workspaces/prod", "not in production"),
        ("DELETE /workspaces/PROD.json", "not in production"),
    ];

    for (line, _) in refused {
        assert_eq!(check(&proxy, line).await, "pass", "{line}");
    }

    server.reload(&(enforcing() + REFUSALS), &tokens_text()).await;
    for (line, reason) in refused {
        let response = check_with(&proxy, line, &[], &[]).await;
        assert_eq!(super::outcome(&response), "refused_by_policy");
        let HttpResponse::DeniedResponse(denied) = response else { panic!("{response:?}") };
        let message =
            format!("This request was not forwarded, because the policy refuses it: {reason}");
        assert!(denied.body.contains(&message), "{}", denied.body);
        assert_eq!(denied.status.map(|status| status.code), Some(403));
    }

    assert_eq!(database.count("SELECT count(*) FROM approval_authority.events").await, 0);
    let expected =
        ["1 refused policy", "1 would_refuse policy", "2 refused policy", "2 would_refuse policy"];
    assert_eq!(outcomes(&traffic(&server.caller("viewer").await).await), expected);
}

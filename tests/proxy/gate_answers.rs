//! Each outcome of the gate, for each kind of check. Only a check that may consume ever passes.

use approval_client::proto::{ApprovalState, Decision};
use test_support::{
    fixture::Fixture,
    harness::{Caller, assert_error},
};
use tonic::Code;
use uuid::Uuid;

use super::observe::{check_with, enforcing, outcome};

const PENDING: &str = "pending_approval";

/// The context extensions for `Consumes::Nothing`, `PollOnly`, `Only` and `Any`, in this order.
fn kinds_of_check(approval_id: &str) -> [Vec<(&str, &str)>; 4] {
    let named = ("approval_id", approval_id);
    let consume_nothing = ("consume", "false");
    [vec![consume_nothing], vec![consume_nothing, named], vec![named], vec![]]
}

async fn answer(proxy: &Caller, line: &str, extensions: &[(&str, &str)]) -> String {
    outcome(&check_with(proxy, line, &[], extensions).await)
}

#[tokio::test]
async fn approval_lets_only_a_consuming_check_pass() {
    let Fixture { database: _database, server: _server, backend: proxy, alice, .. } =
        Fixture::with_policy(&enforcing()).await;
    for (state, expected) in [
        (ApprovalState::Pending, [PENDING; 4]),
        (ApprovalState::Denied, ["denied"; 4]),
        (ApprovalState::Approved, ["ready", "ready", "pass", "pass"]),
        (ApprovalState::Consumed, [PENDING, "repeated", "repeated", PENDING]),
    ] {
        for (kind, expected) in expected.into_iter().enumerate() {
            let line = format!("DELETE /workspaces/{state:?}{kind}");
            assert_eq!(answer(&proxy, &line, &[]).await, PENDING);
            let id = alice.newest().await.id;
            if state == ApprovalState::Denied {
                alice.decide(&id, Decision::Deny).await.unwrap();
            } else if state != ApprovalState::Pending {
                alice.approve(&id).await;
            }
            if state == ApprovalState::Consumed {
                assert_eq!(answer(&proxy, &line, &[]).await, "pass");
            }

            assert_eq!(answer(&proxy, &line, &kinds_of_check(&id)[kind]).await, expected, "{line}");
            let new_state = if expected == "pass" { ApprovalState::Consumed } else { state };
            assert_eq!(alice.state(&id).await, new_state, "{line}");
        }
    }
}

#[tokio::test]
async fn case_or_budget_lets_only_a_consuming_check_pass() {
    let fixture = Fixture::with_policy(&enforcing()).await;
    let unknown_id = Uuid::new_v4().to_string();
    for (line, expected) in [
        ("POST /refunds/w1?amount=1", ["ready", "repeated", "repeated", "pass"]),
        // The budget has room for one call.
        ("POST /refunds/w1?amount=5", ["ready", "repeated", "repeated", "pass"]),
        ("POST /refunds/w1?amount=5", [PENDING, "repeated", "repeated", PENDING]),
    ] {
        for (kind, expected) in kinds_of_check(&unknown_id).iter().zip(expected) {
            assert_eq!(answer(&fixture.backend, line, kind).await, expected, "{line} {kind:?}");
        }
    }
}

#[tokio::test]
async fn replay_passes_only_if_the_proxy_repeats_its_own_consuming_check() {
    for (headers, replay) in [(&[][..], "pass"), (&[("idempotency-key", "k1")], "repeated")] {
        let Fixture { database: _database, server: _server, backend: proxy, alice, .. } =
            Fixture::with_policy(&enforcing()).await;
        let delete = "DELETE /workspaces/w1";

        assert_eq!(answer(&proxy, delete, &[]).await, PENDING);
        let id = alice.approve(&alice.newest().await.id).await.id;

        for (user, line, expected) in [
            ("sam", delete, [PENDING, "repeated", replay, replay]),
            ("kim", "POST /refunds/w1?amount=5", [PENDING, "repeated", "repeated", replay]),
        ] {
            let sender = [("user", user), ("request_id", user)];
            assert_eq!(outcome(&check_with(&proxy, line, headers, &sender).await), "pass");
            for (mut kind, expected) in kinds_of_check(&id).into_iter().zip(expected) {
                kind.extend(sender);
                let response = check_with(&proxy, line, headers, &kind).await;
                assert_eq!(outcome(&response), expected, "{line} {headers:?} {kind:?}");
            }
        }
    }
}

#[tokio::test]
async fn check_fails_with_a_reason_if_the_policy_has_no_routes() {
    let fixture = Fixture::new().await;
    let error = fixture.backend.check_http(Default::default()).await;
    assert_error(error, Code::FailedPrecondition, "NO_ROUTES");
}

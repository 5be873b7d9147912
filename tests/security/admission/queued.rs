//! A large call queues again after it has read the tree, and must not miss what changes meanwhile.

use std::pin::pin;

use approval_client::proto::Outcome;
use approval_limits::Limit::LargeRequests;
use approval_service::proto::envoy::{
    AttributeContext, CheckRequest, HttpRequest, Request, check_response::HttpResponse,
};
use test_support::{
    fixture::Fixture,
    harness::{binding, refusal},
    poll::eventually,
    requests::large_request,
    server::policy_text,
};

use super::AliceTurns;

const OBSERVED: &str = r#"
[backends.shop]
mode = "observe"

[[backends.shop.routes]]
request = "DELETE /{workspace_id}"
action = "delete_workspace"
context = { note = "query:note" }
"#;

/// Alice is a requester in `team`, but not in `other`.
async fn start(policy: &str) -> (Fixture, AliceTurns) {
    let policy = policy_text() + policy + &binding("requester", "alice", "workspaces = ['team']");
    let fixture = Fixture::with_policy(&policy).await;
    for root in ["team", "other"] {
        fixture.admin.put_workspace(root, "").await.unwrap();
    }

    let turns = AliceTurns(fixture.server.service().await);
    (fixture, turns)
}

#[tokio::test]
async fn queued_call_loses_its_exemption_after_a_move() {
    let (Fixture { alice, admin, .. }, turns) = start("").await;
    for (parent, expected) in
        [("team", Ok(Outcome::NotRequired)), ("other", Err("ROLE_MISSING".to_owned()))]
    {
        admin.put_workspace("w1", "team").await.unwrap();
        let mut held = turns.hold(&[LargeRequests]).await;
        let mut call = pin!(alice.ask(large_request("w1", "unlisted", 10_000)));
        turns.assert_waits("parsing", &mut call).await;
        turns.lend(LargeRequests, &mut held).await;
        turns.assert_waits("the policy", &mut call).await;

        admin.put_workspace("w1", parent).await.unwrap();
        drop(held);
        let outcome = call.await.map(|answer| answer.outcome());
        assert_eq!(outcome.map_err(|status| refusal(&status).1), expected, "{parent}");
    }
}

fn large_check() -> CheckRequest {
    let path = format!("/w1?note={}", "x".repeat(10_000));
    let http = HttpRequest { method: "DELETE".to_owned(), path, ..Default::default() };
    let extensions = [("backend", "shop"), ("user", "sam")].into_iter();
    let attributes = AttributeContext {
        request: Some(Request { http: Some(http) }),
        context_extensions: extensions.map(|(key, value)| (key.into(), value.into())).collect(),
        ..Default::default()
    };
    CheckRequest { attributes: Some(attributes) }
}

#[tokio::test]
async fn observed_request_obeys_a_stop_that_began_while_it_queued() {
    let (Fixture { mut alice, bob, admin, .. }, turns) = start(OBSERVED).await;
    admin.put_workspace("w1", "team").await.unwrap();

    // The check waits only 300 ms for its second turn, which a busy machine can miss.
    eventually("a stop begins while the check queues", async || {
        let mut held = turns.hold(&[LargeRequests]).await;
        let mut check = pin!(alice.authorization.check(large_check()));
        turns.assert_waits("parsing", &mut check).await;
        turns.lend(LargeRequests, &mut held).await;
        tokio::select! {
            _ = &mut check => return false,
            () = turns.until_waiting(1) => {}
        }

        let stop = bob.stop("", "").await.unwrap();
        let is_queued = turns.0.limiter().waiting() == 1;
        drop(held);
        let response = check.await.unwrap().into_inner().http_response;
        if is_queued {
            assert!(matches!(response, Some(HttpResponse::DeniedResponse(_))), "{response:?}");
        }

        bob.resume(&stop).await.unwrap();
        is_queued
    })
    .await;
}

//! The response to each outcome, and the requests that reach the backend.

use approval_client::proto;
use serde_json::json;
use test_support::{
    backend::Backend,
    database::Database,
    envoy::{Envoy, Front},
    fixture::Fixture,
    harness::id,
    server::ServerBuilder,
};

use super::{FrontedApi, HELD, policy, with_each_front};

async fn an_approved_request_reaches_the_backend_once(front: Front) {
    let api = FrontedApi::behind(front).await;
    let held = api.envoy.delete("w1").await;
    assert_eq!(held.outcome(), HELD);
    assert!(held.headers.contains("retry-after: 10"), "{held:?}");
    assert!(held.headers.contains("content-type: application/json"), "{held:?}");
    let status_url = format!("http://api/_approvals/default/{}", held.id());
    let has_status_url = matches!(front, Front::Builtin);
    let waiting = if has_status_url {
        format!(" To wait for the decision, GET {status_url}?wait=50 with the same credentials.")
    } else {
        String::new()
    };
    let message = format!(
        "This attempt was not executed, because this request needs an approval.{waiting} Repeat \
         the same request once a person has approved it with `approvalctl approve {}`",
        held.id()
    );
    let mut expected = json!({
        "approval_status": "pending_approval",
        "approval_id": held.id(),
        "action": "delete_workspace",
        "reason": "api: DELETE /workspaces/w1",
        "message": message,
        "error": message,
    });
    if has_status_url {
        expected["status_url"] = status_url.into();
    }
    assert_eq!(held.json(), expected);
    assert_eq!(api.envoy.delete("w1").await.id(), held.id(), "asking again joins it");
    assert_eq!(api.backend.lines(), [] as [&str; 0]);

    api.alice.approve(&held.id()).await;
    let forged = [("x-approval-id", "forged"), ("X-Approval-Id", "too")];
    let passed = api.envoy.send("DELETE /workspaces/w1", &forged, "").await;
    assert_eq!(passed.status, 200);
    assert_eq!(passed.body.as_str(), "done");
    let executed = api.backend.executed();
    assert_eq!(executed.len(), 1);
    assert_eq!(executed[0].approvals, [held.id()]);
    assert!(!executed[0].has_timeout, "a slow call would get 504, and still run");

    let next = api.envoy.delete("w1").await;
    assert_eq!(next.outcome(), HELD, "it was good for once");
    assert_ne!(next.id(), held.id());
    assert_eq!(api.backend.executed().len(), 1);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn message_of_a_held_request_links_to_the_inbox() {
    let database = Database::new().await;
    let server = ServerBuilder::new(&database.url).policy(&policy()).inbox().start().await;
    let envoy = Envoy::start(server.address, Backend::start().await.address).await;
    let held = envoy.delete("w1").await;
    let message = held.json()["message"].to_string();
    let page = format!("/approvals/{}", held.id());
    assert!(message.contains("approved it at https://") && message.contains(&page), "{message}");
}

async fn other_requests_pass_without_a_forged_approval(front: Front) {
    let api = FrontedApi::behind(front).await;
    let passed = api.envoy.send("GET /workspaces/w1", &[("x-approval-id", "forged")], "").await;
    assert_eq!(passed.status, 200);
    let executed = api.backend.executed();
    assert_eq!(executed.len(), 1, "{executed:?}");
    assert_eq!(executed[0].approvals.len(), 0, "{executed:?}");
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn a_denied_request_gets_the_approvers_reason() {
    let api = FrontedApi::new().await;
    let held = api.envoy.delete("w1").await;
    api.alice.deny(&held.id()).await;
    let denied = api.envoy.delete("w1").await;
    assert_eq!(denied.status, 403);
    let answer = denied.json();
    assert_eq!(answer["approval_status"], json!("denied"));
    assert_eq!(answer["reason"], json!("as discussed"));
    let wait = denied.headers.split("retry-after: ").nth(1).and_then(|rest| rest.lines().next());
    let wait: u64 = wait.and_then(|wait| wait.parse().ok()).unwrap();
    assert!((800..=900).contains(&wait), "{wait}");
    assert_eq!(api.backend.lines(), [] as [&str; 0]);
}

async fn no_path_variant_gets_around_a_denial(front: Front) {
    let api = FrontedApi::behind(front).await;
    let send = async |line: &str| api.envoy.send(line, &[], "").await;
    let approved = send("DELETE /workspaces/w1?x=1").await;
    api.alice.approve(&approved.id()).await;
    let pending = send("DELETE /workspaces/w1?x=2").await;
    api.alice.deny(&send("DELETE /workspaces/w1").await.id()).await;
    for line in [
        "DELETE /workspaces/w1?x=1",
        "DELETE /workspaces/w1?y=2",
        "DELETE /workspaces/w1/",
        "DELETE /WORKSPACES/%57%31",
    ] {
        assert_eq!(send(line).await.outcome(), "403 denied", "{line}");
    }
    assert_eq!(send("DELETE /workspaces/w2").await.outcome(), HELD, "nobody denied that");

    assert!(api.alice.get(&pending.id()).await.unwrap().cancellation.is_some());
    assert_eq!(send("DELETE /workspaces/w1?x=2").await.outcome(), "403 denied");
    assert_eq!(api.backend.lines(), [] as [&str; 0]);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn a_repeated_idempotency_key_passes_only_to_an_idempotent_backend() {
    let api = FrontedApi::new().await;

    for (line, key, again) in
        [("DELETE /workspaces/w1", "one", 409), ("POST /idempotent/w2", "\"two\"", 200)]
    {
        let key = [("Idempotency-Key", key)];
        let held = api.envoy.send(line, &key, "").await;
        assert_eq!(held.outcome(), HELD, "{held:?}");
        api.alice.approve(&held.id()).await;

        assert_eq!(api.envoy.send(line, &key, "").await.status, 200);
        let repeated = api.envoy.send(line, &key, "").await;
        assert_eq!(repeated.status, again, "{repeated:?}");
    }

    let expected = ["DELETE /workspaces/w1", "POST /idempotent/w2", "POST /idempotent/w2"];
    assert_eq!(api.backend.lines(), expected);

    let key = [("Idempotency-Key", "one")];
    let other = api.envoy.send("DELETE /workspaces/w3", &key, "").await;
    assert_eq!(other.status, 409, "the key is for another request: {other:?}");

    let two = [("Idempotency-Key", "two"), ("Idempotency-Key", "three")];
    assert_eq!(api.envoy.send("POST /idempotent/w2", &two, "").await.status, 400);
}

async fn approval_does_not_match_another_body_or_query(front: Front) {
    let api = FrontedApi::behind(front).await;
    let send = async |query: &str, body: &str| {
        api.envoy.send(&format!("DELETE /workspaces/w1{query}"), &[], body).await
    };
    let held = send("?a=1", "one").await;
    api.alice.approve(&held.id()).await;
    for (query, body) in [("?a=1", "two"), ("?a=2", "one"), ("", "one"), ("?a=1", "")] {
        assert_eq!(send(query, body).await.outcome(), HELD, "{query} {body}");
    }
    assert_eq!(send("?a=1", "one").await.status, 200);
    assert_eq!(api.backend.lines(), ["DELETE /workspaces/w1?a=1"]);
}

async fn approval_does_not_match_another_header(front: Front) {
    let api = FrontedApi::behind(front).await;
    let send =
        async |headers: &[(&str, &str)]| api.envoy.send("DELETE /workspaces/w1", headers, "").await;
    let held = send(&[("Stripe-Account", "a"), ("Traceparent", "1")]).await;
    api.alice.approve(&held.id()).await;
    let unreadable = send(&[("Stripe-Account", "caf\u{e9}")]).await;
    assert_eq!(unreadable.status, 400, "a byte that is not UTF-8: {unreadable:?}");
    let other = send(&[("Stripe-Account", "b")]).await;
    assert_eq!(&*other.outcome(), HELD);
    assert_eq!(other.json()["other_headers"], json!(["stripe-account"]));
    assert_eq!(send(&[]).await.outcome(), HELD);
    assert_eq!(send(&[("Stripe-Account", "a"), ("Traceparent", "2")]).await.status, 200);
    assert_eq!(api.backend.lines(), ["DELETE /workspaces/w1"]);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn the_proxy_needs_the_requester_role() {
    let Fixture { server, .. } = Fixture::with_policy(&policy()).await;
    let backend = Backend::start().await;
    for token in ["alice-token-for-tests", "nobody", ""] {
        let token = ("Bearer %ENVIRONMENT(BACKEND)%", &*format!("Bearer {token}"));
        let envoy = Envoy::with(server.address, backend.address, &[token]).await;
        for line in ["DELETE /workspaces/w1", "GET /"] {
            assert_eq!(envoy.send(line, &[], "").await.status, 503, "{line}");
        }
    }
    assert_eq!(backend.lines(), [] as [&str; 0]);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn without_routes_the_service_is_off() {
    let Fixture { server, .. } = Fixture::new().await;
    let backend = Backend::start().await;
    let envoy = Envoy::start(server.address, backend.address).await;
    assert_eq!(envoy.send("GET /", &[], "").await.status, 503);
    assert_eq!(backend.lines(), [] as [&str; 0]);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn a_request_and_a_call_to_the_gate_are_different_operations() {
    let api = FrontedApi::new().await;
    let asked = api.server.caller("backend").await.require("w1", "delete_workspace").await;
    api.alice.approve(&id(&asked)).await;
    assert_eq!(api.envoy.delete("w1").await.outcome(), HELD);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn no_sender_makes_envoy_repeat_a_request() {
    let trusting = "stat_prefix: http
          use_remote_address: true
          internal_address_config: { cidr_ranges: [{ address_prefix: 127.0.0.0, prefix_len: 8 }] }";
    let api = FrontedApi::with(&[("stat_prefix: http", trusting)], 1).await;
    let retry = [("x-envoy-retry-on", "5xx"), ("x-envoy-max-retries", "3")];
    assert_eq!(api.envoy.send("GET /x", &retry, "").await.status, 503);
    assert_eq!(api.backend.lines(), ["GET /x"]);
}

async fn key_that_passed_before_a_stop_is_reported_as_repeated_and_never_passes_again(
    front: Front,
) {
    let api = FrontedApi::behind(front).await;
    let requests = [("DELETE /workspaces/w1", "one"), ("POST /idempotent/w2", "two")];
    let send = async |(line, key)| api.envoy.send(line, &[("Idempotency-Key", key)], "").await;
    for request in requests {
        api.alice.approve(&send(request).await.id()).await;
        assert_eq!(send(request).await.status, 200);
    }
    let assert_repeated = async || {
        for request in requests {
            let answer = send(request).await;
            assert_eq!(answer.status, 409);
            assert_eq!(answer.json()["approval_status"], json!("repeated"));
        }
    };
    let stop_id = api.alice.stop("", "").await.unwrap();
    assert_repeated().await;
    assert_eq!(send(("DELETE /workspaces/w1", "new")).await.outcome(), "403 refused");
    api.alice.resume(&stop_id).await.unwrap();
    assert_repeated().await;
    assert_eq!(api.backend.lines().len(), 2);
}

async fn approval_for_one_header_with_a_comma_does_not_pass_two_headers(front: Front) {
    let api = FrontedApi::behind(front).await;
    let send =
        async |headers: &[(&str, &str)]| api.envoy.send("DELETE /workspaces/w1", headers, "").await;
    api.alice.approve(&send(&[("X-Only", "a,b")]).await.id()).await;
    let two = send(&[("X-Only", "a"), ("X-Only", "b")]).await;
    assert_eq!(&*two.outcome(), HELD);
    assert_eq!(two.json()["other_headers"], json!(["x-only"]));
    assert_eq!(send(&[("X-Only", "a,b")]).await.status, 200);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn retry_learns_the_approval_and_the_result_of_the_earlier_request() {
    let api = FrontedApi::new().await;
    let send = async |workspace: &str, key| {
        let line = format!("DELETE /workspaces/{workspace}");
        api.envoy.send(&line, &[("Idempotency-Key", key)], "").await.json()
    };
    let held = send("w1", "a").await;
    let id = api.alice.approve(held["approval_id"].as_str().unwrap()).await.id;
    api.envoy.send("DELETE /workspaces/w1", &[("Idempotency-Key", "a")], "").await;
    let message = |which: &str, result: &str| {
        format!(
            "This request was not forwarded, because {which} request with this Idempotency-Key \
             was let through with approval {id}. {result}."
        )
    };
    let unknown = "Its result is unknown, so check whether it took effect";
    assert_eq!(send("w1", "a").await["message"], message("an earlier", unknown));

    api.server
        .caller("backend")
        .await
        .report(&id, proto::OperationResult::Succeeded, "")
        .await
        .unwrap();
    let repeated = send("w1", "a").await;
    assert_eq!(repeated["message"], message("an earlier", "It succeeded"));
    assert_eq!(repeated["approval_id"], json!(id));
    assert_eq!(repeated["result"], json!("succeeded"));
    assert_eq!(send("w2", "a").await["message"], message("a different", "It succeeded"));

    api.alice.stop("", "").await.unwrap();
    assert_eq!(send("w1", "a").await["message"], message("an earlier", "It succeeded"));
    let stopped = api.envoy.send("POST /uploads/a", &[("Idempotency-Key", "b")], "").await;
    assert!(stopped.body.contains("may have been executed"), "{stopped:?}");
}

with_each_front!(
    approval_for_one_header_with_a_comma_does_not_pass_two_headers,
    an_approved_request_reaches_the_backend_once,
    other_requests_pass_without_a_forged_approval,
    no_path_variant_gets_around_a_denial,
    approval_does_not_match_another_body_or_query,
    approval_does_not_match_another_header,
    key_that_passed_before_a_stop_is_reported_as_repeated_and_never_passes_again,
);

//! Requests that pass in observe mode, and the places that report the mode.

use approval_client::proto::ApprovalState;
use approval_service::proto::envoy::check_response::HttpResponse;
use nix::sys::signal::Signal;
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    metrics::numbers,
    poll::eventually,
    program::{Person, bare, run},
    server::{ServerBuilder, tokens_text},
};

use super::{
    DELETE, check, check_with, enforcing, forward_auth, observing, outcome, outcomes, traffic,
};

#[tokio::test]
async fn observed_requests_pass_without_an_approval_an_event_or_a_budget() {
    let Fixture { database, server, backend: proxy, .. } = Fixture::with_policy(&observing()).await;
    let refund = "POST /refunds/w1?amount=5";
    let others = ["POST /refunds/w1?amount=1", "POST /refunds/w1", "POST /other", "DELETE //a"];
    for line in [DELETE, refund, refund].into_iter().chain(others) {
        assert_eq!(check(&proxy, line).await, "pass", "{line}");
    }
    let waiting = check_with(&proxy, DELETE, &[], &[("consume", "false")]).await;
    assert_eq!(outcome(&waiting), "pass");
    let forged = [("x-approval-id", "7"), ("x-envoy-retry-on", "5xx")];
    for line in [DELETE, "POST /other"] {
        let response = check_with(&proxy, line, &forged, &[]).await;
        let HttpResponse::OkResponse(changes) = response else { panic!("{response:?}") };
        assert_eq!(changes.headers_to_remove, forged.map(|(name, _)| name));
        assert!(changes.headers.is_empty());
    }
    assert_eq!(database.count("SELECT count(*) FROM approval_authority.events").await, 0);
    let expected = [
        "1 exempt",
        "1 would_refuse ambiguous_path",
        "1 would_refuse invalid_operation",
        "2 would_refuse unlisted_route",
        "2 would_use_budget",
        "3 would_hold",
    ];
    assert_eq!(outcomes(&traffic(&server.caller("viewer").await).await), expected);

    server.reload(&enforcing(), &tokens_text()).await;
    assert_eq!(check(&proxy, DELETE).await, "pending_approval");
    assert_eq!(check(&proxy, refund).await, "pass", "the budget is unused");
    assert_eq!(check(&proxy, refund).await, "pending_approval");
}

#[tokio::test]
async fn secret_in_a_value_that_the_route_reads_would_be_refused() {
    let policy = observing()
        .add_key("backends.shop.routes.2.context.url", "query:url")
        .add_key("actions.refund.cases.0.extra_fields", inline("['url']"))
        .add_key("actions.refund.cases.1.extra_fields", inline("['url']"));
    let Fixture { server, backend: proxy, .. } = Fixture::with_policy(&policy).await;

    // A case allows the first without storing it. A budget would store the second.
    for amount in [1, 5, 50] {
        let line = format!("POST /refunds/w1?amount={amount}&url=redis://:hunter2@cache");
        assert_eq!(check(&proxy, &line).await, "pass", "{line}");
    }

    let traffic = traffic(&server.caller("viewer").await).await;
    assert_eq!(outcomes(&traffic), ["1 exempt", "2 would_refuse invalid_operation"]);
}

#[tokio::test]
async fn stop_applies_to_every_path_variant() {
    let Fixture { backend: proxy, alice, admin, .. } = Fixture::with_policy(&observing()).await;
    admin.put_workspace("team", "").await.unwrap();
    admin.put_workspace("w1", "team").await.unwrap();
    let lines = [DELETE, "DELETE //workspaces/w1", "DELETE /workspaces/w2", "GET /workspaces/w1"];

    for (workspace, requester, expected) in [
        ("team", "", ["stopped", "stopped", "pass", "pass"]),
        ("*", "sam", ["stopped"; 4]),
        ("*", "tokens:backend", ["stopped"; 4]),
        ("w1", "sam", ["stopped", "stopped", "pass", "pass"]),
    ] {
        let id = alice.stop(workspace, requester).await.unwrap();
        eventually("the server has seen the stop", async || check(&proxy, DELETE).await != "pass")
            .await;

        for (line, expected) in lines.into_iter().zip(expected) {
            assert_eq!(check(&proxy, line).await, expected, "{workspace} {requester} {line}");
        }
        assert_eq!(check(&proxy, "DELETE /workspaces/w1.json").await, "stopped", "{workspace}");
        let of_kim = outcome(&check_with(&proxy, DELETE, &[], &[("user", "kim")]).await);
        assert_eq!(of_kim == "pass", requester == "sam", "{workspace} {requester}");

        alice.resume(&id).await.unwrap();
        eventually("the server has seen the resume", async || {
            check(&proxy, DELETE).await != "stopped"
        })
        .await;
    }
}

/// Several moves, because a poll may bring the carried stop before the check.
#[tokio::test]
async fn workspace_stays_stopped_just_after_another_server_has_moved_it() {
    let Fixture { database, server, backend: proxy, .. } = Fixture::with_policy(&observing()).await;
    let other = ServerBuilder::new(&database.url).start().await;
    let admin = other.caller("admin").await;
    for root in ["staging", "production"] {
        admin.put_workspace(root, "").await.unwrap();
    }
    server.caller("alice").await.stop("staging", "").await.unwrap();
    for workspace in ["w1", "w2", "w3", "w4"] {
        for parent in ["staging", "production"] {
            admin.put_workspace(workspace, parent).await.unwrap();
            assert_eq!(check(&proxy, &format!("DELETE /workspaces/{workspace}")).await, "stopped");
        }
    }
}

#[tokio::test]
async fn stop_elsewhere_spares_a_backend_with_one_workspace() {
    let policy = observing()
        .must_replace("/{workspace_id}", "/{id}")
        .add_key("backends.shop.routes.0.workspace_id", "shop")
        .add_key("backends.shop.routes.1.workspace_id", "shop")
        .add_key("backends.shop.routes.2.workspace_id", "shop");
    let Fixture { backend: proxy, alice, .. } = Fixture::with_policy(&policy).await;
    alice.stop("elsewhere", "").await.unwrap();
    alice.stop("shop", "sam").await.unwrap();
    eventually("the server has seen the stop", async || {
        check(&proxy, "POST /other").await != "pass"
    })
    .await;
    assert_eq!(outcome(&check_with(&proxy, "POST /other", &[], &[("user", "kim")]).await), "pass");
}

#[tokio::test]
async fn approval_that_a_check_names_is_consumed_after_a_switch_to_observe_mode() {
    let Fixture { server, backend: proxy, alice, .. } = Fixture::with_policy(&enforcing()).await;
    assert_eq!(check(&proxy, DELETE).await, "pending_approval");
    let id = alice.newest().await.id;
    alice.approve(&id).await;
    server.reload(&observing(), &tokens_text()).await;
    assert_eq!(outcome(&check_with(&proxy, DELETE, &[], &[("approval_id", &id)]).await), "pass");
    assert_eq!(alice.state(&id).await, ApprovalState::Consumed);
    assert_eq!(outcomes(&traffic(&server.caller("admin").await).await), ["1 approved", "1 held"]);
}

#[tokio::test]
async fn log_status_metrics_and_policy_check_name_the_observed_backend() {
    let policy = observing().add_key("backends.shop.routes.1.enforce", true);
    let config = r#"
        [proxy]
        on_behalf_of = "header:x-user"
"#;
    let Fixture { server: mut process, .. } =
        Fixture::spawn_with(|server| server.policy(&policy).config(config)).await;
    let address = process.address;
    let admin = process.admin().await;
    for (line, user, status) in [
        (DELETE, "sam", 200),
        (DELETE, "", 200),
        ("POST /hooks/Secret1?token=Secret2", "sam", 200),
        ("POST /hooks/Secret3", "sam", 200),
        ("DELETE /secrets/w1", "sam", 403),
        ("DELETE //secrets/w1", "sam", 403),
    ] {
        assert_eq!(forward_auth(address, line, user).await, status, "{line} {user}");
    }
    let gauge = "approval_authority_backend_observed{backend=\"shop\"}";
    let metrics = numbers(admin).await;
    assert_eq!(metrics[gauge], 1.0);
    for (outcome, count) in [("would_hold", 1), ("would_refuse", 3), ("held", 1), ("refused", 1)] {
        let name = format!("approval_authority_proxy_requests_total{{outcome=\"{outcome}\"}}");
        assert_eq!(metrics[&name], f64::from(count), "{outcome}");
    }
    let status = Person::of("alice", address).runs(&["status"]).await;
    assert!(status.out.contains("shop: requests pass without an approval"), "{status:?}");
    let warning = "the backend shop is only observed";
    let file = process.file("policy.toml");
    let checked = run(bare(&["policy", "check", file.to_str().unwrap()])).await;
    assert!(checked.out.contains(warning), "{checked:?}");

    process.write("policy.toml", &enforcing());
    process.signal(Signal::SIGHUP);
    let log = process.logs("reloaded the policy").await.join("\n");
    assert_eq!(log.matches("/hooks/{id}").count(), 1, "{log}");
    assert!(log.contains("unknown_user") && !log.contains("Secret"), "{log}");
    assert!(!numbers(admin).await.contains_key(gauge));
    process.write("policy.toml", &policy);
    process.signal(Signal::SIGHUP);
    process.logs(warning).await;
}

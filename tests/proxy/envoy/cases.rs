//! A case with `allow` lets small refunds pass.

use serde_json::json;
use test_support::{
    backend::Backend,
    database::Database,
    edit::{Edit, inline},
    envoy::{Envoy, Front},
    fixture::Fixture,
    harness::request,
    raw_http::Answer,
    server::{ServerBuilder, policy_text, tokens_text},
};

use super::{FrontedApi, HELD, with_each_front};

const REFUNDS: &str = r#"
[actions.refund]
fields = { amount = "number" }
[[actions.refund.cases]]
when = "context.amount > 0 && context.amount <= 20"
allow = true
extra_fields = ["currency"]

[[backends.api.routes]]
request = "POST /refunds/{workspace_id}"
action = "refund"
context = { amount = "body:/amount", currency = "body:/currency" }
"#;

#[tokio::test]
#[ignore = "needs Envoy"]
async fn a_small_refund_passes_if_the_route_names_all_of_it() {
    let Fixture { server, .. } = Fixture::with_policy(&format!("{}{REFUNDS}", policy_text())).await;
    let backend = Backend::start().await;
    let envoy = Envoy::start(server.address, backend.address).await;

    let refund = async |query: &str, body: &str| {
        let line = format!("POST /refunds/w1{query}");
        let headers = [("content-type", "application/json"), ("x-approval-id", "forged")];
        envoy.send(&line, &headers, body).await.outcome()
    };
    let plain = r#"{"amount": 10, "currency": "EUR"}"#;

    assert_eq!(refund("", plain).await, "200");
    assert_eq!(refund("", plain).await, "200", "nobody needs to approve it");
    assert_eq!(refund("", r#"{"amount": 10, "refund": {"amount": 5000}}"#).await, HELD);
    assert_eq!(refund("?total=5000", plain).await, HELD);
    assert_eq!(refund("", r#"{"amount": 50, "currency": "EUR"}"#).await, HELD);
    assert_eq!(refund("", r#"{"amount": "1e1"}"#).await, "400 invalid");

    let executed = backend.executed();
    assert_eq!(executed.len(), 2, "{executed:?}");
    assert!(executed.iter().all(|one| one.approvals.is_empty()), "{executed:?}");
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn form_of_a_named_user_is_charged_to_a_budget_and_a_held_one_says_why() {
    let database = Database::new().await;
    let budget = "{ name = 'small', sum = 'amount', max_sum = 0.3, max_calls = 9, window = '1h' }";
    let policy = policy_text() + &REFUNDS.add_key("actions.refund.cases.0.budget", inline(budget));
    // The name sounds secret, and there is no redaction key.
    let config = r#"
        [proxy]
        on_behalf_of = "header:x-auth-request-user"
"#;
    let server = ServerBuilder::new(&database.url).policy(&policy).config(config).spawn().await;
    let backend = Backend::start().await;
    let envoy = Envoy::start(server.address, backend.address).await;

    let refund = async |body: &str| {
        let form = ("content-type", "application/x-www-form-urlencoded");
        let headers = [form, ("x-auth-request-user", "sam"), ("x-datadog-trace-id", "1")];
        envoy.send("POST /refunds/w1", &headers, body).await
    };

    assert_eq!(
        refund("amount=0.1&total=5000").await.json()["unnamed_values"],
        json!(["body:/total"])
    );
    for _ in 0..3 {
        assert_eq!(refund("amount=0.10&currency=EUR").await.status, 200);
    }

    let over = refund("amount=0.01").await.json();
    assert_eq!(over["approval_status"], json!("pending_approval"));
    assert_eq!(over.get("unnamed_values"), None);

    assert_eq!(backend.executed().len(), 3);
}

/// The client chooses the key, and the budget counts it once.
#[tokio::test]
#[ignore = "needs Envoy"]
async fn repeated_key_cannot_exceed_a_budget() {
    let refunds = REFUNDS.add_key(
        "actions.refund.cases.0.budget",
        inline("{ name = 'small', max_calls = 2, window = '1h' }"),
    );
    let Fixture { server, .. } = Fixture::with_policy(&(policy_text() + &refunds)).await;
    let backend = Backend::start().await;
    let envoy = Envoy::start(server.address, backend.address).await;
    for (key, outcome) in [("a", "200"), ("a", "409 repeated"), ("b", "200"), ("c", HELD)] {
        let headers = [("content-type", "application/json"), ("idempotency-key", key)];
        let actual =
            envoy.send("POST /refunds/w1", &headers, r#"{"amount": 10, "currency": "EUR"}"#).await;
        assert_eq!(actual.outcome(), outcome, "{key}");
    }
    assert_eq!(backend.executed().len(), 2);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn denial_blocks_the_budget_for_a_path_variant_of_the_request() {
    let budget = "{ name = 'small', max_calls = 1, window = '5m' }";
    let policy = policy_text() + &REFUNDS.add_key("actions.refund.cases.0.budget", inline(budget));
    let Fixture { database, server, alice, .. } = Fixture::with_policy(&policy).await;
    let backend = Backend::start().await;
    let envoy = Envoy::start(server.address, backend.address).await;

    let headers = [("content-type", "application/json")];
    let refund = async |body| envoy.send("POST /refunds/w1", &headers, body).await;
    let plain = r#"{"amount":10,"currency":"EUR"}"#;
    let reordered = r#"{"currency": "EUR", "amount": 10.0}"#;

    assert_eq!(refund(plain).await.status, 200);
    let held = refund(plain).await.id();

    database.set_clock_offset("6 minutes").await;
    let open = refund(reordered).await;
    assert_eq!(open.outcome(), HELD, "a request is open");

    alice.deny(&held).await;
    // The other request has expired, and the block has ten minutes left.
    database.set_clock_offset("24 hours 11 minutes").await;
    assert_eq!(refund(reordered).await.outcome(), HELD);
    assert_eq!(backend.executed().len(), 1);
}

/// The route does not name the version, so all deploys of a service share a denial hash.
#[tokio::test]
#[ignore = "needs Envoy"]
async fn run_makes_a_request_stale_that_differs_only_in_unnamed_parts() {
    let deploys = r#"
        [actions.deploy]
        series_key = []
        [[backends.api.routes]]
        request = "POST /deploy/{workspace_id}"
        action = "deploy"
"#;
    let Fixture { server, alice, .. } = Fixture::with_policy(&(policy_text() + deploys)).await;
    let backend = Backend::start().await;
    let envoy = Envoy::start(server.address, backend.address).await;
    let deploy =
        async |version| envoy.send(&format!("POST /deploy/prod?version={version}"), &[], "").await;

    for version in [41, 42] {
        alice.approve(&deploy(version).await.id()).await;
    }

    assert_eq!(deploy(42).await.status, 200);

    let again = alice.get(&deploy(41).await.id()).await.unwrap();
    assert!(again.stale_time().is_some(), "{again:?}");
    assert_eq!(backend.lines(), ["POST /deploy/prod?version=42"]);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn approved_dry_run_does_not_hand_the_denied_request_to_the_budget() {
    let budget = "{ name = 'small', max_calls = 9, window = '5m' }";
    let policy = policy_text() + &REFUNDS.add_key("actions.refund.cases.0.budget", inline(budget));
    let Fixture { database, server, alice, .. } = Fixture::with_policy(&policy).await;
    let backend = Backend::start().await;
    let envoy = Envoy::start(server.address, backend.address).await;

    let refund = async |query: &str| {
        let line = format!("POST /refunds/w1{query}");
        let headers = [("content-type", "application/json")];
        envoy.send(&line, &headers, r#"{"amount":10}"#).await
    };

    alice.deny(&refund("?note=1").await.id()).await;
    database.set_clock_offset("1 hour").await;

    alice.approve(&refund("?dry_run=true").await.id()).await;
    assert_eq!(refund("?dry_run=true").await.status, 200);

    assert_eq!(refund("").await.outcome(), HELD);
}

const PATH_VARIANTS: [&str; 4] = ["w1", "W1", "w1.json", "w1%20"];

async fn refund(api: &FrontedApi, target: &str) -> Answer {
    let headers = [("content-type", "application/json")];
    api.envoy.send(&format!("POST /refunds/{target}"), &headers, r#"{"amount":10}"#).await
}

fn with_budget(calls: u32) -> String {
    let budget = format!("{{ name = 'b', max_calls = {calls}, window = '5m' }}");
    policy_text() + &REFUNDS.add_key("actions.refund.cases.0.budget", inline(&budget))
}

async fn stop_refuses_path_variants_of_its_workspace(front: Front) {
    let api = FrontedApi::behind(front).await;
    let admin = api.server.caller("admin").await;
    admin.put_workspace("w1", "").await.unwrap();
    api.alice.stop("w1", "").await.unwrap();
    for policy in [with_budget(9), policy_text() + REFUNDS] {
        api.server.reload(&policy, &tokens_text()).await;
        for workspace in PATH_VARIANTS {
            assert_eq!(refund(&api, workspace).await.outcome(), "403 refused", "{workspace}");
        }
        assert_eq!(refund(&api, "W2.json").await.status, 200);
    }
}

async fn budget_allows_no_path_variant_of_a_held_or_denied_request(front: Front) {
    let api = FrontedApi::behind(front).await;
    api.server.reload(&with_budget(1), &tokens_text()).await;
    assert_eq!(refund(&api, "w1").await.status, 200);
    let held = refund(&api, "w1").await.id();
    api.server.reload(&with_budget(9), &tokens_text()).await;
    assert_eq!(refund(&api, "w1.xml").await.outcome(), HELD, "a request is open");

    api.alice.deny(&held).await;
    for (workspace, outcome) in PATH_VARIANTS.iter().zip(["403 denied", "403 denied", HELD, HELD]) {
        assert_eq!(refund(&api, workspace).await.outcome(), outcome, "{workspace}");
    }
    api.database.set_clock_offset("12 hours").await;
    assert_eq!(refund(&api, "w1.csv").await.outcome(), HELD, "the block outlasts the cooldown");
    assert_eq!(refund(&api, "w2.json").await.status, 200);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn denial_holds_path_variants_even_without_its_block() {
    let api = FrontedApi::new().await;
    api.server.reload(&with_budget(1), &tokens_text()).await;
    assert_eq!(refund(&api, "w2").await.status, 200);
    let denied = refund(&api, "w1").await.id();
    api.alice.deny(&denied).await;
    let unblock = "DELETE FROM approval_authority.budget_blocks";
    api.database.execute(unblock).await;
    api.server.reload(&with_budget(9), &tokens_text()).await;
    assert_eq!(refund(&api, "w1.json").await.outcome(), HELD);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn key_of_a_path_variant_is_not_replayed_after_a_stop() {
    let api = FrontedApi::new().await;
    let budgeted = with_budget(9).add_key("backends.api.routes.0.idempotent", true);
    api.server.reload(&budgeted, &tokens_text()).await;
    api.server.caller("admin").await.put_workspace("w1", "").await.unwrap();
    let headers = [("content-type", "application/json"), ("idempotency-key", "a")];
    let refund = async || api.envoy.send("POST /refunds/W1", &headers, r#"{"amount":10}"#).await;
    assert_eq!(refund().await.status, 200);
    let stop_id = api.alice.stop("w1", "").await.unwrap();
    api.alice.resume(&stop_id).await.unwrap();
    let repeated = refund().await;
    assert_eq!(repeated.outcome(), "409 repeated");
    assert!(repeated.body.contains("was let through. Its result is unknown"), "{repeated:?}");
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn stop_ignores_case_only_behind_a_proxy() {
    let api = FrontedApi::new().await;
    let budgeted = with_budget(9).add_key("backends.api.routes.0.idempotent", true);
    api.server.reload(&budgeted, &tokens_text()).await;
    api.server.caller("admin").await.put_workspace("Acme", "").await.unwrap();
    let headers = [("content-type", "application/json"), ("idempotency-key", "a")];
    let keyed = async || api.envoy.send("POST /refunds/acme", &headers, r#"{"amount":10}"#).await;
    assert_eq!(keyed().await.status, 200);

    let stop_id = api.alice.stop("Acme", "").await.unwrap();
    for policy in [policy_text() + REFUNDS, budgeted] {
        api.server.reload(&policy, &tokens_text()).await;
        for workspace in ["Acme", "acme", "ACME", "aCme.json"] {
            assert_eq!(refund(&api, workspace).await.outcome(), "403 refused", "{workspace}");
        }
        assert_eq!(refund(&api, "acme2").await.status, 200);
    }
    let backend = api.server.caller("backend").await;
    backend.ask(request("acme", "delete_workspace")).await.unwrap();

    api.alice.resume(&stop_id).await.unwrap();
    assert_eq!(keyed().await.outcome(), "409 repeated");
}

with_each_front!(
    stop_refuses_path_variants_of_its_workspace,
    budget_allows_no_path_variant_of_a_held_or_denied_request,
);

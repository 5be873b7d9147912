//! Gated GraphQL mutations, with and without a budget.

use serde_json::json;
use test_support::{
    backend::Backend,
    envoy::{Envoy, Front},
    fixture::Fixture,
    raw_http::Answer,
    reverse_proxy::ReverseProxy,
    server::policy_text,
};

use super::{FrontedApi, with_each_front};

const RULES: &str = r#"
[actions.refund]
fields = { amount = "number" }
[[actions.refund.cases]]
when = "context.amount > 0 && context.amount <= 20"
allow = true
budget = { name = "small", sum = "amount", max_sum = 30, max_calls = 9, window = "1h" }

[backends.shop.graphql]
path = "/graphql"

[[backends.shop.graphql.rules]]
field = "query *"
allow = true

[[backends.shop.graphql.rules]]
field = "mutation refund"
action = "refund"
workspace_id = "w1"
context = { amount = "arguments:/amount" }
"#;

const REFUND: &str = "mutation ($amount: Int!) { refund(amount: $amount) }";

async fn gated_api(front: Front) -> FrontedApi {
    let backend = Backend::start().await;
    let Fixture { database, server, alice, .. } =
        Fixture::with_policy(&(policy_text() + RULES)).await;
    let envoy = match front {
        Front::Envoy => Envoy::for_backend("shop", server.address, backend.address).await,
        Front::Builtin => {
            let to = format!("http://{}", backend.address);
            let arguments = ["--backend", "shop", "--to", to.as_str(), "--user", "agent"];
            ReverseProxy::with(server.address, &arguments).await.into()
        }
    };
    FrontedApi { envoy, backend, server, alice, database }
}

async fn post(api: &FrontedApi, body: serde_json::Value) -> Answer {
    let headers = [("content-type", "application/json")];
    api.envoy.send("POST /graphql", &headers, &body.to_string()).await
}

async fn refund(api: &FrontedApi, amount: u32) -> Answer {
    post(api, json!({ "query": REFUND, "variables": { "amount": amount } })).await
}

/// The message of a response's GraphQL error.
#[track_caller]
fn error(answer: &Answer) -> String {
    let body = answer.json();
    body["errors"][0]["message"].as_str().unwrap_or_else(|| panic!("{answer:?}")).to_owned()
}

/// The id of the request that a held operation's error names.
async fn held(api: &FrontedApi, answer: Answer) -> String {
    let message = error(&answer);
    assert!(answer.status == 200 && message.contains("needs an approval"), "{answer:?}");
    let listed = api.alice.listed().await;
    let mut ids = listed.into_iter().map(|approval| approval.id);
    ids.find(|id| message.contains(id.as_str())).unwrap()
}

async fn mutation_is_held_with_a_graphql_error_and_runs_once(front: Front) {
    let api = gated_api(front).await;
    assert_eq!(post(&api, json!({ "query": "{ orders }" })).await.body, "done");
    let id = held(&api, refund(&api, 500).await).await;
    api.alice.approve(&id).await;
    assert_ne!(held(&api, refund(&api, 501).await).await, id);
    assert_eq!(refund(&api, 500).await.body, "done");
    assert_ne!(held(&api, refund(&api, 500).await).await, id);

    let executed = api.backend.executed();
    let approvals: Vec<_> = executed.into_iter().map(|one| one.approvals).collect();
    assert_eq!(approvals, [vec![], vec![id]]);
}

async fn budget_counts_each_mutation_and_allows_no_unread_argument(front: Front) {
    let api = gated_api(front).await;
    let send = async |document: &str| post(&api, json!({ "query": document })).await;
    for document in [
        "mutation { refund(amount: 1, all: true) }",
        "mutation { refund(amount: 2) { again(amount: 500) } }",
    ] {
        held(&api, send(document).await).await;
    }
    let twice = send("mutation { a: refund(amount: 3) b: refund(amount: 3) }").await;
    assert!(error(&twice).contains("only top-level field"), "{twice:?}");

    assert_eq!(refund(&api, 15).await.body, "done");
    assert_eq!(send("mutation { other: refund(amount: 15) }").await.body, "done");
    let id = held(&api, refund(&api, 4).await).await;
    assert!(api.alice.get(&id).await.unwrap().budget_excess.is_some());
    assert_eq!(api.backend.executed().len(), 2);
    api.alice.approve(&id).await;
    assert_eq!(refund(&api, 4).await.body, "done");
}

with_each_front!(
    mutation_is_held_with_a_graphql_error_and_runs_once,
    budget_counts_each_mutation_and_allows_no_unread_argument,
);

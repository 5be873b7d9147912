//! Values that an approval covers and nobody sees.

use serde_json::json;
use test_support::{backend::Backend, edit::Edit, envoy::Envoy, fixture::Fixture};

use super::{CONFIG, policy};

const SECRETS: &str = r#"
[[backends.api.routes]]
request = "POST /secrets/{workspace_id}"
action = "secret_write"
redact = ["body:/value"]

[[backends.api.tools]]
tool = "set_password"
action = "secret_write"
workspace_id = "w2"
redact = ["arguments:/password"]
"#;

/// Pages, messages and subscribers get their values from the database.
#[tokio::test]
#[ignore = "needs Envoy"]
async fn a_hidden_value_is_bound_and_reaches_no_database_or_log() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "k".repeat(32)).unwrap();
    let config = CONFIG
        .add_key("proxy.pending_status", 423)
        .add_key("proxy.redaction_key_file", key.path().to_str().unwrap());
    let Fixture { database, mut server, .. } =
        Fixture::spawn_with(|server| server.policy(&(policy() + SECRETS)).config(&config)).await;
    let backend = Backend::start().await;
    let envoy = Envoy::start(server.address, backend.address).await;
    let write = async |value: &str, token: &str| {
        let headers = [("content-type", "application/json"), ("x-shop-token", token)];
        let body = json!({ "name": "in-sight", "value": value }).to_string();
        envoy.send("POST /secrets/w1", &headers, &body).await
    };
    let params = json!({ "name": "set_password", "arguments": { "password": "hunter1" } });
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
    assert!(envoy.send("POST /mcp", &[], &call.to_string()).await.body.contains("is pending"));

    server.caller("alice").await.approve(&write("hunter2", "hunter3").await.id()).await;
    assert_eq!(write("hunter4", "hunter3").await.status, 423);
    assert_eq!(write("hunter2", "hunter5").await.status, 423);
    assert_eq!(write("hunter2", "hunter3").await.status, 200);

    let log = server.logs("only in its headers").await.concat();
    assert!(log.contains("x-shop-token") && !log.contains("hunter"), "{log}");
    for (table, text, rows) in
        [("approvals", "in-sight", 3), ("approvals", "hunter", 0), ("events", "hunter", 0)]
    {
        let query = format!(
            "SELECT count(*) FROM approval_authority.{table} t WHERE t::text LIKE '%{text}%'"
        );
        assert_eq!(database.count(&query).await, rows, "{text} in {table}");
    }
}

/// No case allows a request with a hidden value, because its condition cannot read it.
#[tokio::test]
#[ignore = "needs Envoy"]
async fn budget_use_records_no_hidden_or_ignored_value() {
    const REFUNDS: &str = r#"
[actions.refund]
fields = { amount = "number" }
[[actions.refund.cases]]
when = "context.amount <= 20"
allow = true
budget = { name = "refunds", max_calls = 9, window = "1h" }

[[backends.api.routes]]
request = "POST /refunds/{workspace_id}"
action = "refund"
context = { amount = "body:/amount" }
redact = ["body:/card"]
ignore = ["header:x-shop-token"]
"#;
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "k".repeat(32)).unwrap();
    let config = CONFIG.add_key("proxy.redaction_key_file", key.path().to_str().unwrap());
    let Fixture { database, server, .. } =
        Fixture::spawn_with(|server| server.policy(&(policy() + REFUNDS)).config(&config)).await;
    let backend = Backend::start().await;
    let envoy = Envoy::start(server.address, backend.address).await;
    let headers = [("content-type", "application/json"), ("x-shop-token", "hunter2")];
    let response = envoy.send("POST /refunds/w1", &headers, r#"{"amount": 5}"#).await;
    assert_eq!(response.status, 200, "{}", response.body);
    let with_card = r#"{"amount": 5, "card": "hunter3"}"#;
    assert_ne!(envoy.send("POST /refunds/w1", &headers, with_card).await.status, 200);
    for (text, rows) in [("/refunds/w1", 1), ("hunter", 0)] {
        let query = format!(
            "SELECT count(*) FROM approval_authority.events t WHERE type = 'BUDGET_USED' AND t::text LIKE '%{text}%'"
        );
        assert_eq!(database.count(&query).await, rows, "{text}");
    }
}

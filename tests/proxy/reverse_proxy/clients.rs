//! Real clients print why a call is held, and their next attempt matches its approval.

use axum::{Router, routing::get};
use serde_json::json;
use test_support::{program::Person, tool::tool};

use super::*;

const POLICY: &str = r#"
[actions.refund]

[[backends.api.routes]]
request = "GET /{rest...}"
allow = true

[[backends.api.routes]]
request = "DELETE /api/v1/namespaces/{workspace_id}"
action = "delete_workspace"

[[backends.api.routes]]
request = "DELETE /v1/secret/{workspace_id}"
action = "delete_workspace"

[[backends.api.routes]]
request = "POST /v1/refunds"
action = "refund"
workspace_id = "w1"
"#;

/// This script reads first, because the SDK then reports that call's duration in a header of the
/// next.
const REFUND: &str = "
const [, sdk, port] = process.argv;
const stripe = require(sdk)('sk_test_1', { host: '127.0.0.1', port, protocol: 'http' });
stripe.balance.retrieve()
  .then(() => stripe.refunds.create({ charge: 'ch_1', amount: 500 }))
  .catch(error => { console.error(error.message); process.exit(1); });
";

/// Answers kubectl's discovery, and everything else with a success.
async fn backend() -> (SocketAddr, AbortOnDropHandle<()>) {
    let namespaces = json!({ "name": "namespaces", "kind": "Namespace", "verbs": ["delete"] });
    let resources = json!({ "groupVersion": "v1", "resources": [namespaces] });
    let success = json!({ "kind": "Status", "apiVersion": "v1", "status": "Success" });
    let ok = |body: serde_json::Value| {
        ([("content-type", "application/json"), ("request-id", "req_1")], body.to_string())
    };
    let router = Router::new()
        .route("/api", get(ok(json!({ "kind": "APIVersions", "versions": ["v1"] }))))
        .route("/apis", get(ok(json!({ "kind": "APIGroupList", "groups": [] }))))
        .route("/api/v1", get(ok(resources)))
        .fallback(ok(success));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serving = async move { axum::serve(listener, router).await.unwrap() };
    (address, AbortOnDropHandle::new(tokio::spawn(serving)))
}

/// `command` builds the client's command from the proxy's address.
async fn prints_the_hold_and_then_passes(command: impl Fn(SocketAddr) -> Command) {
    let home = tempfile::tempdir().unwrap();
    let key = home.path().join("key");
    std::fs::write(&key, "k".repeat(32)).unwrap();
    let config = format!(
        r#"
        [proxy]
        redaction_key_file = {key:?}
"#
    );
    let api = ReverseProxyApi::with(&(policy_text() + POLICY), &config).await;
    let (backend, _serving) = backend().await;
    let proxy = api.proxy_to(backend, &["--user", "agent"]).await;
    let run = async || {
        let output = command(proxy.address).env("HOME", home.path()).output().await.unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };

    let (succeeded, printed) = run().await;
    assert!(!succeeded && printed.contains("this request needs an approval"), "{printed}");
    let (_, id) = printed.split_once("approvalctl approve ").unwrap();
    api.alice.approve(id.split('`').next().unwrap()).await;
    let (succeeded, printed) = run().await;
    assert!(succeeded, "{printed}");
    assert!(!run().await.0, "the approval is used");
}

#[tokio::test]
#[ignore = "needs third-party clients"]
async fn stripe_sdk_rejects_a_held_refund() {
    let sdk = tool("node-tests") + "/stripe";
    prints_the_hold_and_then_passes(|proxy| {
        let mut node = Command::new("node");
        node.args(["-e", REFUND, &sdk, &proxy.port().to_string()]);
        node
    })
    .await;
}

#[tokio::test]
#[ignore = "needs third-party clients"]
async fn kubectl_prints_why_a_deletion_is_held() {
    let kubectl = tool("kubectl");
    prints_the_hold_and_then_passes(|proxy| {
        let mut command = Command::new(&kubectl);
        command.args(["delete", "namespace", "w1", "--wait=false"]);
        command.arg(format!("--server=http://{proxy}")).env_remove("KUBECONFIG");
        command
    })
    .await;
}

#[tokio::test]
#[ignore = "needs third-party clients"]
async fn vault_cli_prints_why_a_deletion_is_held() {
    let vault = tool("vault");
    prints_the_hold_and_then_passes(|proxy| {
        let mut command = Command::new(&vault);
        command.args(["delete", "secret/w1"]);
        command.env("VAULT_ADDR", format!("http://{proxy}")).env("VAULT_TOKEN", "root");
        command
    })
    .await;
}

#[tokio::test]
async fn npm_gets_an_id_that_it_prints_and_that_approvers_can_use() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;
    let head = "HTTP/1.1\r\nhost: api\r\nuser-agent: npm/11.19.1\r\nconnection: close\r\n\r\n";
    let response =
        super::read_to_close(&mut proxy.open(&format!("{} {head}", super::DELETE)).await).await;
    let (_, rest) = response.split_once("approvalctl approve ").expect(&response);
    let (id, _) = rest.split_once('`').unwrap();
    let shown = Person::of("alice", api.server.address).runs(&["show", id]).await;
    assert!(id.len() == 32 && shown.code == Some(0), "{id}: {shown:?}");
}

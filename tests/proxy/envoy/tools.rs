//! An MCP server behind Envoy, called by the official Python client.

use std::{net::SocketAddr, path::Path, process::Stdio};

use serde_json::{Value, json};
use test_support::{
    database::Database,
    envoy::{Envoy, Front},
    fixture::Fixture,
    raw_http::send,
    server::{ServerBuilder, log_of, until},
    tool::tool,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    sync::mpsc,
};

use super::{FrontedApi, policy, with_each_front};

const EXAMPLE: &str = "examples/envoy/mcp_server.py";

fn repository(path: &str) -> std::path::PathBuf {
    Path::new(env!("CARGO_WORKSPACE_DIR")).join(path)
}

struct McpServer {
    address: SocketAddr,
    /// One line for each database that it has deleted.
    deleted: mpsc::UnboundedReceiver<String>,
    _child: Child,
}

impl McpServer {
    async fn start(python: &str, script: &str) -> Self {
        let mut command = Command::new(python);
        command.arg(repository(script)).arg("0").kill_on_drop(true);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut log = log_of(&mut child);
        let lines = until(&mut log, "running on http://").await;
        let (_, address) = lines.last().and_then(|line| line.split_once("http://")).unwrap();
        let address = address.split(' ').next().and_then(|text| text.parse().ok());
        let mut output = BufReader::new(child.stdout.take().unwrap()).lines();
        let (sender, deleted) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let _stderr = log;
            while let Ok(Some(line)) = output.next_line().await {
                // The rest is a log of requests.
                if line.starts_with("deleted") {
                    let _ = sender.send(line);
                }
            }
        });
        Self { address: address.unwrap(), deleted, _child: child }
    }
}

/// What the example's client prints when it calls the tool.
async fn client_output(python: &str, envoy: &Envoy) -> String {
    let mut client = Command::new(python);
    client.arg(repository("examples/envoy/mcp_client.py"));
    client.arg(format!("http://{}/mcp", envoy.address));
    let done = client.kill_on_drop(true).output().await.unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap().trim().to_owned()
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn a_model_reads_that_a_call_waits_for_an_approval() {
    let api = FrontedApi::new().await;
    let python = tool("python-tests");
    let mut server = McpServer::start(&python, EXAMPLE).await;
    let envoy = Envoy::start(api.server.address, server.address).await;
    let call = async || client_output(&python, &envoy).await;
    let pending = call().await;
    let id = pending.strip_prefix("Approval ").and_then(|rest| rest.split(' ').next());
    let id = id.unwrap_or_else(|| panic!("{pending}")).to_owned();
    assert!(pending.contains("Do not repeat the call now"), "{pending}");
    assert_eq!(call().await, pending, "asking again joins it");
    assert_eq!(server.deleted.try_recv().ok(), None, "nothing was deleted");

    api.alice.approve(&id).await;
    assert_eq!(call().await, "deleted orders");
    assert_eq!(server.deleted.recv().await.as_deref(), Some("deleted orders in p1"));
    let next = call().await;
    assert!(next.contains("is pending"), "it was good for once: {next}");
    let id = next.split(' ').nth(1).unwrap();
    api.alice.deny(id).await;
    let denied = call().await;
    assert!(denied.starts_with("A person denied this call: as discussed."), "{denied}");
    assert_eq!(server.deleted.try_recv().ok(), None, "once");
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn a_client_shows_the_page_of_the_approval_and_repeats_the_call() {
    let database = Database::new().await;
    let authority = ServerBuilder::new(&database.url).policy(&policy()).inbox().start().await;
    let python = tool("python-tests");
    let mut server = McpServer::start(&python, EXAMPLE).await;
    let envoy = Envoy::start(authority.address, server.address).await;
    let call = async || client_output(&python, &envoy).await;

    let shown = call().await;
    let (page, result) = shown.split_once('\n').unwrap();
    let (_, id) = page.rsplit_once("/approvals/").unwrap();
    assert!(page.starts_with("An approver must decide: Delete workspace p1."), "{page}");
    assert!(result.starts_with(&format!("Approval {id} is pending")), "{result}");

    authority.caller("alice").await.approve(id).await;
    assert_eq!(call().await, "deleted orders");
    assert_eq!(server.deleted.recv().await.as_deref(), Some("deleted orders in p1"));

    // The client is slow, and repeats the call after its approval was used.
    let late = json!({
        "jsonrpc": "2.0",
        "id": 7,
        "method": "tools/call",
        "params": {
            "name": "delete_database",
            "arguments": { "project": "p1", "name": "orders" },
            "inputResponses": { format!("approval-{id}"): { "action": "accept" } },
        },
    });
    let refused = envoy.send("POST /mcp", &[], &late.to_string()).await.body;
    assert!(refused.contains("This attempt was not executed"), "{refused}");
    let all = authority.caller("viewer").await.listed().await;
    assert_eq!(all.len(), 1, "nobody was asked again");
}

async fn a_call_without_a_client_gets_json_rpc(front: Front) {
    let api = FrontedApi::behind(front).await;
    let call = json!({
        "jsonrpc": "2.0",
        "id": "a-1",
        "method": "tools/call",
        "params": { "name": "delete_database", "arguments": { "project": "p1" } },
    });
    for path in ["/mcp", "/uploads/x"] {
        let held = api.envoy.send(&format!("POST {path}"), &[], &call.to_string()).await;
        assert_eq!(held.status, 200, "{held:?}");
        let held = held.json();
        assert_eq!(held["id"], json!("a-1"));
        assert_eq!(&held["result"]["isError"], &Value::Bool(true));
    }
    let batch = json!([call]).to_string();
    for body in ["", "{}", "[]", "{\"jsonrpc\":\"2.0\",\"id\":1,\"id\":2}", &batch] {
        assert_eq!(api.envoy.send("POST /mcp", &[], body).await.status, 400, "{body}");
    }
    assert_eq!(api.backend.lines(), [] as [&str; 0]);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn fastmcp_runs_only_the_approved_tool_in_the_approved_version() {
    let allowed_tools = r#"
        [[backends.api.tools]]
        tool = "list_*"
        allow = true
"#;
    let policy = policy() + allowed_tools;
    let Fixture { server: authority, .. } = Fixture::with_policy(&policy).await;
    let server =
        McpServer::start(&tool("python-tests"), "tests/proxy/envoy/backends/versions.py").await;
    let envoy = Envoy::start(authority.address, server.address).await;
    let call = async |address, account, params: &Value| {
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
        let json = "application/json";
        let headers = [("content-type", json), ("accept", json), ("x-account", account)];
        let answer = send(address, "POST /mcp", &headers, &call.to_string()).await.json();
        answer["result"]["content"][0]["text"].as_str().unwrap().to_owned()
    };
    let delete = |meta| json!({ "name": "delete_database", "arguments": { "project": "p1" }, "_meta": meta });
    let newest = delete(json!({}));
    let older = delete(json!({ "fastmcp": { "version": "1" } }));
    let inner = json!({ "name": "delete_database", "arguments": { "project": "p1" } });
    let indirect = json!({ "name": "call_tool", "arguments": inner });
    assert_eq!(call(server.address, "a", &older).await, "deleted p1 and its backups");
    assert_eq!(call(server.address, "a", &indirect).await, "deleted p1");

    let held = call(envoy.address, "a", &newest).await;
    authority.caller("alice").await.approve(held.split(' ').nth(1).unwrap()).await;
    for (account, params, expected) in [
        ("a", &json!({ "name": "list_databases" }), "orders"),
        ("a", &indirect, "does not list the tool"),
        ("a", &older, "is pending"),
        ("b", &newest, "only in these headers: x-account"),
        ("a", &delete(json!({ "progressToken": 2 })), "deleted p1"),
        ("a", &newest, "is pending"),
    ] {
        let text = call(envoy.address, account, params).await;
        assert!(text.contains(expected), "{params}: {text}");
    }
}

with_each_front!(a_call_without_a_client_gets_json_rpc,);

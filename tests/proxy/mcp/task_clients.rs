//! Real clients that support tasks, with a verdict that comes after `--wait`.

use std::fs;

use approval_client::proto::OperationResult;
use serde_json::json;
use test_support::{documents::root, tool::tool};
use tokio::process::Command;

use super::{GatedTools, Peer, wrapper};

/// `client` gets the wrapper's command as its last arguments. It reads a tool call from each line,
/// prints the status of its task, and then the text of its result.
async fn late_verdicts_reach(mut client: Command) {
    let tools = GatedTools::new().await;
    let log = tempfile::NamedTempFile::new().unwrap();
    let python = tool("python-tests");
    let script = root().join("tests/proxy/mcp/task_server.py");
    let server =
        [python.as_str(), script.to_str().unwrap(), log.path().to_str().unwrap(), "--plain"];
    let address = tools.server.address.to_string();
    let wrapper = wrapper(&address, &tools.token, &["--wait", "1s"], &server);
    client.arg(wrapper.as_std().get_program()).args(wrapper.as_std().get_args());
    let mut client = Peer::start(client);
    let drop_database =
        |name: &str| json!({ "name": "drop_database", "arguments": { "name": name } });

    let status = client.exchange(drop_database("staging")).await;
    let approval = tools.pending("staging").await.id;
    assert!(status.as_str().unwrap().contains(&approval), "{status}");
    tools.alice.approve(&approval).await;
    assert_eq!(client.receive().await, "dropped staging");
    assert_eq!(tools.alice.until_reported(&approval).await, OperationResult::Succeeded);

    client.exchange(drop_database("production")).await;
    tools.alice.ask_for_change(&tools.pending("production").await.id, "Dump it first").await;
    let result = client.receive().await;
    assert!(result.as_str().unwrap().contains("Dump it first"), "{result}");
    assert_eq!(fs::read_to_string(log.path()).unwrap(), "staging\n");
}

#[tokio::test]
#[ignore = "needs Node.js and FastMCP"]
async fn typescript_sdk_gets_the_result_after_a_late_verdict() {
    let mut node = Command::new("node");
    node.arg(root().join("tests/proxy/mcp/task_client.mjs")).arg(tool("node-tests"));
    late_verdicts_reach(node).await;
}

#[tokio::test]
#[ignore = "needs FastMCP"]
async fn fastmcp_gets_the_result_after_a_late_verdict() {
    let mut python = Command::new(tool("python-tests"));
    python.arg(root().join("tests/proxy/mcp/task_client.py"));
    late_verdicts_reach(python).await;
}

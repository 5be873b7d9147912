//! Tools that the server runs as tasks.

use std::fs;

use approval_client::proto::OperationResult;
use serde_json::{Value, json};
use test_support::{documents::root, poll::until_some, tool::tool};

use super::{GatedTools, Peer, call, text, wrapper};

fn request(id: u32, method: &str, params: Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params })
}

fn response(id: u32, result: Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": id, "result": result })
}

impl GatedTools {
    /// Sends a call, and approves it. Returns the approval's id.
    async fn approved(&self, client: &mut Peer, call: &Value, words: &str) -> String {
        client.send(call).await;
        self.alice.approve(&self.pending(words).await.id).await.id
    }

    async fn result_of(&self, id: &str) -> OperationResult {
        until_some("the result is reported", async || {
            let result = self.alice.get(id).await.unwrap().result();
            (result != OperationResult::Unspecified).then_some(result)
        })
        .await
    }
}

/// A request of a client that supports tasks and questions, in MCP 2026-07-28.
pub(super) fn modern(method: &str, mut params: Value) -> Value {
    params["_meta"] = json!({
        "io.modelcontextprotocol/protocolVersion": "2026-07-28",
        "io.modelcontextprotocol/clientInfo": { "name": "test", "version": "1" },
        "io.modelcontextprotocol/clientCapabilities": {
            "elicitation": { "form": {} },
            "extensions": { "io.modelcontextprotocol/tasks": {} },
        },
    });
    request(1, method, params)
}

async fn until_status(client: &mut Peer, task: &Value, status: &str) -> Value {
    until_some("the task has the status", async || {
        let state = client.exchange(modern("tasks/get", json!({ "taskId": task }))).await;
        (state["result"]["status"] == status).then(|| state["result"].clone())
    })
    .await
}

#[tokio::test]
#[ignore = "needs FastMCP"]
async fn fastmcp_task_drops_only_the_database_that_the_request_names() {
    let tools = GatedTools::new().await;
    let log = tempfile::NamedTempFile::new().unwrap();
    let python = tool("python-tests");
    let script = root().join("tests/proxy/mcp/task_server.py");
    let server = [python.as_str(), script.to_str().unwrap(), log.path().to_str().unwrap()];
    let address = tools.server.address.to_string();
    let mut client = Peer::start(wrapper(&address, &tools.token, &[], &server));
    let drop_database = |name: &str| {
        modern("tools/call", json!({ "name": "drop_database", "arguments": { "name": name } }))
    };

    tools.approved(&mut client, &drop_database(""), "drop_database").await;
    let task = client.receive().await["result"]["taskId"].take();
    let asking = until_status(&mut client, &task, "input_required").await;
    let question = asking["inputRequests"].as_object().unwrap().keys().next().unwrap().as_str();
    let update = |answer: Value| {
        modern("tasks/update", json!({ "taskId": task, "inputResponses": { question: answer } }))
    };

    let accept = json!({ "action": "accept", "content": { "name": "production" } });
    let refused = client.exchange(update(accept)).await;
    assert!(refused["error"].to_string().contains("it can only decline"), "{refused}");

    client.exchange(update(json!({ "action": "decline" }))).await;
    assert_eq!(text(&until_status(&mut client, &task, "completed").await), "kept all");

    let approval = tools.approved(&mut client, &drop_database("staging"), "staging").await;
    let task = client.receive().await["result"]["taskId"].take();
    until_status(&mut client, &task, "completed").await;
    assert_eq!(tools.result_of(&approval).await, OperationResult::Succeeded);
    assert_eq!(fs::read_to_string(log.path()).unwrap(), "staging\n");
}

#[tokio::test]
async fn answer_to_a_task_and_unknown_methods_never_reach_the_server() {
    let tools = GatedTools::new().await;
    let mut client = tools.around_cat(&[]);
    let update = |action: &str| {
        let params = json!({ "taskId": "t", "inputResponses": { "a": { "action": action } } });
        request(1, "tasks/update", params)
    };

    client.send(json!({ "jsonrpc": "2.0", "method": "notifications/steer" })).await;
    for (message, why) in [
        (update("accept"), "it can only decline"),
        (request(1, "tasks/steer", json!({})), "must have a known MCP method"),
    ] {
        let refused = client.exchange(message).await;
        assert_eq!(refused["id"], 1, "{refused}");
        assert!(refused["error"].to_string().contains(why), "{refused}");
    }
    client.passes(&update("decline")).await;
    for method in ["skills/list", "events/poll", "resources/directory/read"] {
        client.passes(&request(1, method, json!({}))).await;
    }
}

#[tokio::test]
async fn result_of_a_task_is_reported_when_the_client_gets_it() {
    use OperationResult::{Succeeded, Unknown};

    let tools = GatedTools::new().await;
    let address = tools.server.address.to_string();
    let flat = json!({ "resultType": "task", "taskId": "t", "status": "working" });
    let nested = json!({ "task": { "taskId": "t", "status": "working" } });
    let completed = |task: &str, is_error: bool| json!({ "taskId": task, "status": "completed", "result": { "isError": is_error } });
    let notification = json!({ "jsonrpc": "2.0", "method": "notifications/tasks", "params": completed("t", false) });
    let failed = json!({ "taskId": "t", "status": "failed" });
    let content = json!({ "content": [] });

    for (started, method, task, reply, expected) in [
        (&flat, "tasks/get", "t", response(2, completed("t", false)), Succeeded),
        (&flat, "tasks/get", "t", response(2, completed("t", true)), Unknown),
        (&flat, "tasks/get", "t", response(2, failed), Unknown),
        (&flat, "tasks/get", "other", response(2, completed("other", false)), Unknown),
        (&flat, "ping", "t", notification, Succeeded),
        (&nested, "tasks/result", "t", response(2, content.clone()), Succeeded),
        (&nested, "tasks/result", "other", response(2, content.clone()), Unknown),
        (&nested, "tasks/cancel", "t", response(2, content), Unknown),
    ] {
        // The server answers each of the two requests with one of its arguments, and exits.
        let script = r#"for line; do read -r _; echo "$line"; done"#;
        let lines = [response(1, started.clone()).to_string(), reply.to_string()];
        let server = ["sh", "-c", script, "server", lines[0].as_str(), lines[1].as_str()];
        let mut client = Peer::start(wrapper(&address, &tools.token, &[], &server));

        let write = call(1, "write", json!({ "path": "a.txt" }));
        let approval = tools.approved(&mut client, &write, "a.txt").await;
        client.receive().await;
        client.exchange(request(2, method, json!({ "taskId": task }))).await;

        assert_eq!(tools.result_of(&approval).await, expected, "{method}: {reply}");
    }
}

//! The official client and the reference servers, with the settings of `docs/guides/mcp.md`.

use std::{fs, path::Path};

use approval_client::proto::{self, ApprovalState};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    documents::{read, root},
    edit::Edit,
    poll::until_some,
    tool::tool,
};
use tokio::process::Command;

use super::{GatedTools, Peer, call, text};

/// A client of the documented settings. `server` replaces `npx` and its arguments.
fn client(tools: &GatedTools, server: &str, dir: &TempDir, options: &[&str]) -> Peer {
    let modules = tool("node-tests");
    let page = read("docs/guides/mcp.md");
    let settings = page.split("```").find_map(|block| block.strip_prefix("json")).unwrap();
    let settings = settings
        .must_replace("127.0.0.1:50051", &tools.server.address.to_string())
        .must_replace("/home/sam/.config/approvals/agent", &tools.token.path().to_string_lossy());
    let settings: Value = serde_json::from_str(&settings).unwrap();
    let documented = settings["mcpServers"]["files"]["args"].as_array().unwrap();
    let documented = documented.iter().filter_map(Value::as_str).take_while(|word| *word != "--");
    // Without a directory in its arguments, the filesystem server has only the client's roots.
    let server = format!("{modules}/.bin/{server}");
    let args: Vec<&str> =
        documented.chain(options.iter().copied()).chain(["--", &server]).collect();
    let env = json!({ "MEMORY_FILE_PATH": dir.path().join("memory.jsonl") });
    let command = test_support::program::ctl();
    let settings = json!({ "command": command, "args": args, "env": env, "stderr": "ignore" });
    let mut node = Command::new("node");
    node.arg(root().join("tests/proxy/mcp/client.mjs"));
    node.arg(modules).arg(settings.to_string()).arg(dir.path());
    Peer::start(node)
}

/// A client of the filesystem server, once the server has the answer to its `roots/list`.
async fn files(tools: &GatedTools) -> (Peer, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let mut client = client(tools, "mcp-server-filesystem", &dir, &[]);
    until_some("the server knows its directories", async || {
        let allowed = client.exchange(call(1, "list_allowed_directories", json!({}))).await;
        text(&allowed).contains('/').then_some(())
    })
    .await;
    (client, dir)
}

fn write(id: u32, file: &Path) -> Value {
    call(id, "write_file", json!({ "path": file, "content": "new" }))
}

#[tokio::test]
#[ignore = "needs Node.js"]
async fn held_call_returns_the_real_result_after_the_approval() {
    let tools = GatedTools::new().await;
    let (mut client, dir) = files(&tools).await;
    let file = dir.path().join("a.txt");
    fs::write(&file, "old").unwrap();
    client.send(write(2, &file)).await;
    let approval = tools.pending("a.txt").await;
    assert_eq!(approval.on_behalf_of, "sam");
    assert_eq!(approval.reason, "files: MCP: the tool write_file");
    let meanwhile = client.exchange(call(3, "read_text_file", json!({ "path": file }))).await;
    assert_eq!(text(&meanwhile), "old");

    tools.alice.approve(&approval.id).await;
    assert!(text(&client.receive().await).starts_with("Successfully wrote"));
    assert_eq!(fs::read_to_string(&file).unwrap(), "new");
    assert_eq!(tools.alice.until_reported(&approval.id).await, proto::OperationResult::Succeeded);

    // The approval was good for one call.
    fs::write(&file, "old").unwrap();
    client.send(write(4, &file)).await;
    tools.alice.deny(&tools.pending("a.txt").await.id).await;
    assert!(text(&client.receive().await).starts_with("A person denied this call: as discussed."));
    assert_eq!(fs::read_to_string(&file).unwrap(), "old");

    client.send(write(5, &dir.path().join("missing/b.txt"))).await;
    let approval = tools.alice.approve(&tools.pending("b.txt").await.id).await;
    assert_eq!(client.receive().await["result"]["isError"], true);
    assert_eq!(tools.alice.until_reported(&approval.id).await, proto::OperationResult::Unknown);
}

#[tokio::test]
#[ignore = "needs Node.js"]
async fn cancelled_call_never_runs() {
    let tools = GatedTools::new().await;
    let (mut client, dir) = files(&tools).await;
    let [cancelled, later] = ["a.txt", "b.txt"].map(|name| dir.path().join(name));
    client.send(write(2, &cancelled)).await;
    let approval = tools.pending("a.txt").await;
    assert!(client.exchange(json!({ "cancel": 2 })).await["error"].is_string());
    // The wrapper reads its lines in order, and approved calls take turns. So the first call would
    // run before this one.
    client.send(write(3, &later)).await;
    let later = tools.pending("b.txt").await;
    tools.alice.approve(&approval.id).await;
    tools.alice.approve(&later.id).await;
    assert_eq!(client.receive().await["id"], 3);
    tools.alice.until_reported(&later.id).await;
    assert_eq!(tools.alice.state(&approval.id).await, ApprovalState::Approved);
    assert!(!cancelled.exists());

    assert!(text(&client.exchange(write(4, &cancelled)).await).starts_with("Successfully wrote"));
    assert_eq!(tools.alice.state(&approval.id).await, ApprovalState::Consumed);
}

#[tokio::test]
#[ignore = "needs Node.js"]
async fn approvers_are_warned_of_an_argument_that_the_server_ignores() {
    let tools = GatedTools::new().await;
    let (mut client, dir) = files(&tools).await;
    let file = dir.path().join("a.txt");
    fs::write(&file, "old").unwrap();
    let warning = "Warning: the server may ignore arguments that the tool's schema does not name: \
                   dry_run.\nfiles: MCP: the tool edit_file";

    for (id, flag, reason, content) in
        [(2, "dryRun", "files: MCP: the tool edit_file", "old"), (3, "dry_run", warning, "new")]
    {
        let edits = json!([{ "oldText": "old", "newText": "new" }]);
        client
            .send(call(id, "edit_file", json!({ "path": file, "edits": edits, flag: true })))
            .await;
        let approval = tools.pending(flag).await;
        assert_eq!(approval.reason, reason);

        tools.alice.approve(&approval.id).await;
        client.receive().await;
        assert_eq!(fs::read_to_string(&file).unwrap(), content, "{flag}");
    }
}

#[tokio::test]
#[ignore = "needs Node.js"]
async fn memory_server_keeps_all_writes_that_are_approved_together() {
    let tools = GatedTools::new().await;
    let dir = tempfile::tempdir().unwrap();
    let mut client = client(&tools, "mcp-server-memory", &dir, &["--wait", "0s"]);
    let names = ["Ada", "Bea", "Cal", "Dov", "Eve"];
    let create = |id, name: &str| {
        let entity = json!({ "name": name, "entityType": "person", "observations": [] });
        call(id, "create_entities", json!({ "entities": [entity] }))
    };

    for name in names {
        assert!(text(&client.exchange(create(1, name)).await).contains("is pending"));
        tools.alice.approve(&tools.pending(name).await.id).await;
    }

    let together: Vec<_> =
        (2..).zip(names).map(|(id, name)| create(id, name).to_string()).collect();
    client.send(together.join("\n")).await;
    for _ in names {
        let response = client.receive().await;
        assert_eq!(response["result"]["isError"], Value::Null, "{response}");
    }

    let graph = client.exchange(call(9, "read_graph", json!({}))).await;
    assert!(names.iter().all(|name| text(&graph).contains(name)), "{graph}");
}

//! `approvalctl mcp`, between MCP clients and servers that speak stdio.

use std::{process::Stdio, time::Duration};

use approval_client::proto::{Approval, ApprovalState};
use serde_json::{Value, json};
use test_support::{
    database::Database,
    documents::recipe,
    fixture::Fixture,
    harness::{Caller, TestServer},
    poll::until_some,
    program::{Token, bare},
    server::policy_text,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::timeout,
};

mod both_paths;
mod held_tasks;
mod holding;
mod next_steps;
mod reference_servers;
mod secrets;
mod task_clients;
mod tasks;
mod transport;

/// Ends a test that would otherwise hang.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The policy of `docs/guides/mcp.md`: it allows reads, such as `read_*`, and holds all other
/// tools.
fn policy() -> String {
    policy_text() + &recipe("List the tools")
}

struct GatedTools {
    server: TestServer,
    alice: Caller,
    token: Token,
    database: Database,
}

impl GatedTools {
    async fn new() -> Self {
        Self::with_policy(&policy()).await
    }

    async fn with_policy(policy: &str) -> Self {
        let Fixture { database, server, alice, .. } = Fixture::with_policy(policy).await;
        Self { server, alice, token: Token::of("backend"), database }
    }

    /// The wrapper around `cat`, which returns every line that is forwarded. So a test can also
    /// play the server: it sends a response, which passes and comes back.
    fn around_cat(&self, options: &[&str]) -> Peer {
        Peer::start(wrapper(&self.server.address.to_string(), &self.token, options, &["cat"]))
    }

    /// No consumption commits until the returned connection is dropped.
    async fn block_consumption(&self) -> tokio_postgres::Client {
        let owner = self.database.connect().await;
        let block = "SELECT pg_advisory_lock(7);
            CREATE FUNCTION wait_for_test() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN PERFORM pg_advisory_xact_lock(7); RETURN NEW; END';
            CREATE TRIGGER wait_for_test BEFORE UPDATE ON approval_authority.approvals
                FOR EACH ROW WHEN (NEW.state = 'CONSUMED') EXECUTE FUNCTION wait_for_test()";
        owner.batch_execute(block).await.unwrap();
        owner
    }

    /// Waits for the pending request whose arguments contain these words.
    async fn pending(&self, words: &str) -> Approval {
        let matches = |approval: &Approval| {
            let context = approval.context.as_ref().map_or(&[][..], |context| context.as_encoded());
            approval.state() == ApprovalState::Pending
                && String::from_utf8_lossy(context).contains(words)
        };
        until_some("the request is pending", async || {
            self.alice.listed().await.into_iter().find(matches)
        })
        .await
    }
}

fn wrapper(authority: &str, token: &Token, options: &[&str], server: &[&str]) -> Command {
    let mut command = bare(&["mcp", "--server", authority, "--token-file"]);
    command.arg(token.path());
    if !options.contains(&"--backend") {
        command.args(["--backend", "files"]);
    }
    if !options.contains(&"--user") {
        command.args(["--user", "sam"]);
    }
    command.args(options).arg("--").args(server);
    command
}

/// A process that reads and writes lines of JSON.
struct Peer {
    child: Child,
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
}

impl Peer {
    fn start(mut command: Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        Self { input: child.stdin.take(), output, child }
    }

    async fn send(&mut self, line: impl std::fmt::Display) {
        let input = self.input.as_mut().unwrap();
        input.write_all(format!("{line}\n").as_bytes()).await.unwrap();
    }

    /// The next line, with its line feed. Empty at the end.
    async fn line(&mut self) -> String {
        let mut line = String::new();
        timeout(TIMEOUT, self.output.read_line(&mut line)).await.unwrap().unwrap();
        line
    }

    async fn receive(&mut self) -> Value {
        serde_json::from_str(&self.line().await).unwrap()
    }

    async fn exchange(&mut self, line: impl std::fmt::Display) -> Value {
        self.send(line).await;
        self.receive().await
    }

    /// Asserts that a message comes back from `cat`, and nothing before it.
    async fn passes(&mut self, message: &Value) {
        assert_eq!(&self.exchange(message).await, message);
    }

    async fn exit_code(&mut self) -> Option<i32> {
        timeout(TIMEOUT, self.child.wait()).await.unwrap().unwrap().code()
    }
}

fn call(id: u32, tool: &str, arguments: Value) -> Value {
    let params = json!({ "name": tool, "arguments": arguments });
    json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": params })
}

/// The text of a tool's result.
fn text(response: &Value) -> &str {
    response["result"]["content"][0]["text"].as_str().unwrap_or_else(|| panic!("{response}"))
}

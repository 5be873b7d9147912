//! `approvalctl mcp`, between MCP clients and servers that speak stdio.

use std::{process::Stdio, time::Duration};

use approval_client::proto::{self, Approval, ApprovalState};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::timeout,
};

use crate::{
    database::Database,
    documents::recipe,
    harness::{Caller, TestServer},
    poll::Wait,
    program::{Token, bare},
    server::{ServerBuilder, policy_text},
};

mod both_paths;
mod holding;
mod reference_servers;
mod transport;

/// Ends a test that would otherwise hang.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The policy of `docs/guides/mcp.md`: it allows reads, such as `read_*`, and holds all other
/// tools.
fn policy() -> String {
    policy_text() + &recipe("List the tools")
}

struct Scene {
    server: TestServer,
    alice: Caller,
    token: Token,
    database: Database,
}

impl Scene {
    async fn new() -> Self {
        Self::with_policy(&policy()).await
    }

    async fn with_policy(policy: &str) -> Self {
        let database = Database::new().await;
        let server = ServerBuilder::new(&database.url).policy(policy).start().await;
        let alice = server.caller("alice").await;
        Self { server, alice, token: Token::of("backend"), database }
    }

    /// The wrapper around `cat`, which returns every line that is forwarded. So a test can also
    /// play the server: it sends a response, which passes and comes back.
    fn around_cat(&self, options: &[&str]) -> Peer {
        Peer::start(wrapper(&self.server.address.to_string(), &self.token, options, &["cat"]))
    }

    async fn approvals(&self) -> Vec<Approval> {
        self.alice.list(Default::default()).await.expect("a list").approvals
    }

    /// Waits for the pending request whose arguments contain these words.
    async fn pending(&self, words: &str) -> Approval {
        let matches = |approval: &Approval| {
            let context = approval.context.as_ref().map_or(&[][..], |context| context.as_encoded());
            approval.state() == ApprovalState::Pending
                && String::from_utf8_lossy(context).contains(words)
        };
        until_some(async || self.approvals().await.into_iter().find(matches)).await
    }

    async fn state(&self, approval: &Approval) -> ApprovalState {
        self.alice.get(&approval.id).await.expect("an approval").state()
    }

    /// Waits until a result is reported.
    async fn result(&self, approval: &Approval) -> proto::OperationResult {
        until_some(async || {
            let result = self.alice.get(&approval.id).await.expect("an approval").result();
            (result != proto::OperationResult::Unspecified).then_some(result)
        })
        .await
    }
}

async fn until_some<T>(mut found: impl AsyncFnMut() -> Option<T>) -> T {
    let search = async {
        let wait = Wait::until("something is found");
        loop {
            match found().await {
                Some(found) => return found,
                None => wait.pause().await,
            }
        }
    };
    timeout(TIMEOUT, search).await.expect("in time")
}

fn wrapper(authority: &str, token: &Token, options: &[&str], server: &[&str]) -> Command {
    let mut command = bare(&["mcp", "--server", authority, "--token-file"]);
    command.arg(token.path());
    if !options.contains(&"--backend") {
        command.args(["--backend", "files"]);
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
        let mut child = command.spawn().expect("started");
        let output = BufReader::new(child.stdout.take().expect("piped"));
        Self { input: child.stdin.take(), output, child }
    }

    async fn send(&mut self, line: impl std::fmt::Display) {
        let input = self.input.as_mut().expect("open");
        input.write_all(format!("{line}\n").as_bytes()).await.expect("sent");
    }

    /// The next line, with its line feed. Empty at the end.
    async fn line(&mut self) -> String {
        let mut line = String::new();
        timeout(TIMEOUT, self.output.read_line(&mut line)).await.expect("in time").expect("text");
        line
    }

    async fn receive(&mut self) -> Value {
        serde_json::from_str(&self.line().await).expect("JSON")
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
        timeout(TIMEOUT, self.child.wait()).await.expect("in time").expect("a status").code()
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

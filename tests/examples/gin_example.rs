//! `examples/gin`, started with its own script.

use std::{net::SocketAddr, process::Stdio};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use reqwest::{Client, Response};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    documents::{read, root},
    edit::Edit,
    port::free_port,
    tool::{listening, tool},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};

use super::script::{Script, run_command};

const MINT: &str = "POST /tokens";
const DELETE: &str = "DELETE /workspaces/019b6e2b-3e07-7f52-a981-2b7ce8c4903d";
const ROUTES: [&str; 4] = [
    MINT,
    "PUT /workspaces/019b6e2b-3e07-7f52-a981-2b7ce8c4903d/secrets/DB_PASSWORD",
    "POST /workspaces/019b6e2b-3e07-7f52-a981-2b7ce8c4903d/deprovision",
    DELETE,
];

struct Example {
    address: SocketAddr,
    authority: Pid,
    client: Client,
    _script: Script,
    _dir: TempDir,
}

impl Example {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let mut run = run_command("gin", address, dir.path());
        // The first build can take longer than `listening` waits.
        go("build", &["-o", "/dev/null"]).await;
        run.stdout(Stdio::piped());
        let mut script = Script(listening(&mut run, address).await);
        let mut output = BufReader::new(script.0.stdout.as_mut().unwrap()).lines();
        let hint = output.next_line().await.unwrap().unwrap();
        let (_, authority) = hint.split_once("kill -CONT ").expect(&hint);
        let authority = Pid::from_raw(authority.parse().unwrap());
        Self { address, authority, client: Client::new(), _script: script, _dir: dir }
    }

    /// `route` is a method and a path.
    async fn send(&self, credential: &str, route: &str, body: Value) -> Response {
        let (method, path) = route.split_once(' ').unwrap();
        let url = format!("http://{}{path}", self.address);
        let request = self.client.request(method.parse().unwrap(), url);
        request.bearer_auth(credential).body(body.to_string()).send().await.unwrap()
    }

    async fn get(&self, path: &str) -> Value {
        let response = self.send("olivia-session", &format!("GET {path}"), json!({})).await;
        serde_json::from_str(&response.text().await.unwrap()).unwrap()
    }

    /// Calls as Sam's agent, and checks that the call has an effect only if the status is 200.
    async fn assert_agent_gets(&self, route: &str, status: u16) {
        let before = self.get("/workspaces").await;
        let body = json!({"value": "hunter2", "scopes": ["read"]});
        assert_eq!(self.send("sam-agent-key", route, body).await.status(), status, "{route}");
        assert_eq!(self.get("/workspaces").await != before, status == 200, "{route}");
    }

    /// Decides the newest pending request, and returns the status.
    async fn decide(&self, credential: &str, decision: &str) -> u16 {
        let request = &self.get("/approvals").await[0];
        assert!(!request.to_string().contains("hunter2"));
        let route = format!("POST /approvals/{}", request["id"].as_str().unwrap());
        let hash = &request["requestHash"];
        let verdict = json!({"decision": decision, "requestHash": hash, "reason": "as discussed"});
        self.send(credential, &route, verdict).await.status().as_u16()
    }
}

async fn go(subcommand: &str, options: &[&str]) {
    let mut command = Command::new(root().join("scripts/go"));
    command.current_dir(root().join("examples/gin"));
    command.args([subcommand, "-tags", "nomsgpack"]).args(options);
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
}

async fn read_until(stream: &mut Response, text: &str) -> String {
    let mut received = String::new();
    while !received.contains(text) {
        let chunk = stream.chunk().await.unwrap().expect(&received);
        received.push_str(&String::from_utf8_lossy(&chunk));
    }
    received
}

#[tokio::test]
#[ignore = "needs Go"]
async fn client_is_safe_inside_and_around_gin() {
    go("test", &["-count", "1"]).await;
}

#[tokio::test]
#[ignore = "needs Go and jq"]
async fn readme_works_and_its_events_arrive_live() {
    let jq = tool("jq");
    let example = Example::start().await;
    let mut events = example.send("olivia-session", "GET /approvals/events", json!({})).await;
    read_until(&mut events, "bookmark").await;

    let readme = read("examples/gin/README.md").must_replace("jq ", &format!("{jq} "));
    let readme = readme.must_replace("127.0.0.1:8000", &example.address.to_string());
    let commands: Vec<&str> = readme.lines().filter_map(|line| line.strip_prefix("$ ")).collect();
    let output = Command::new("bash").arg("-ec").arg(commands.join("\n")).output().await.unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    let mut unread: &str = &printed;
    for line in readme.lines().filter(|line| line.starts_with(['{', '"'])) {
        for part in line.split('…') {
            unread = unread.split_once(part).unwrap_or_else(|| panic!("{line}: {output:?}")).1;
        }
    }

    let received = read_until(&mut events, "WORKSPACE_DELETED").await;
    for kind in ["REQUESTED", "APPROVED", "CONSUMED", "RESULT_REPORTED"] {
        assert!(received.contains(kind), "{received}");
    }
    let mut refused = example.send("sam-session", "GET /approvals/events", json!({})).await;
    read_until(&mut refused, "ROLE_MISSING").await;

    for route in [MINT, ROUTES[1], "POST /approvals/any"] {
        let invalid = example.send("olivia-session", route, json!({})).await;
        assert_eq!(invalid.status(), 400, "{route}");
        assert!(invalid.text().await.unwrap().contains("the body is invalid"), "{route}");
    }
}

#[tokio::test]
#[ignore = "needs Go"]
async fn each_action_runs_only_after_a_signed_in_approver_agrees() {
    let example = Example::start().await;
    for route in ROUTES {
        let body = json!({"value": "hunter2", "scopes": ["read"]});
        assert_eq!(example.send("olivia-agent-key", route, body).await.status(), 202);
        let status = example.decide("olivia-session", "approve").await;
        assert_eq!(status, if route == MINT { 403 } else { 200 }, "her own agent: {route}");

        example.assert_agent_gets(route, 202).await;
        for credential in ["olivia-agent-key", "sam-agent-key", "sam-session", "gustav-session"] {
            assert_eq!(example.decide(credential, "approve").await, 403, "{credential}");
        }
        example.assert_agent_gets(route, 202).await;
        assert_eq!(example.decide("olivia-session", "approve").await, 200);
        example.assert_agent_gets(route, 200).await;
    }
    example.assert_agent_gets(DELETE, 404).await;
    example.assert_agent_gets(MINT, 202).await;
}

#[tokio::test]
#[ignore = "needs Go"]
async fn no_action_runs_after_a_denial_or_during_an_outage_and_the_tree_catches_up() {
    let example = Example::start().await;
    for route in ROUTES {
        example.assert_agent_gets(route, 202).await;
        assert_eq!(example.decide("olivia-session", "deny").await, 200);
        example.assert_agent_gets(route, 403).await;
    }

    let mut events = example.send("olivia-session", "GET /approvals/events", json!({})).await;
    read_until(&mut events, "bookmark").await;
    kill(example.authority, Signal::SIGSTOP).unwrap();
    // Each call retries until its deadline.
    let [mint, write, deprovision, delete] =
        ROUTES.map(|route| example.assert_agent_gets(route, 503));
    tokio::join!(mint, write, deprovision, delete);
    let by_person = example.send("sam-session", DELETE, json!({})).await;
    assert_eq!(by_person.status(), 200, "people are not gated");

    read_until(&mut events, "offline").await;
    kill(example.authority, Signal::SIGCONT).unwrap();
    read_until(&mut events, "WORKSPACE_DELETED").await;
}

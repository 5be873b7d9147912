//! Held calls that the wrapper keeps as tasks.

use std::{fs, process::Stdio};

use approval_client::proto::{ApprovalState, OperationResult};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use test_support::{
    edit::Edit,
    poll::until_some,
    relay::Relay,
    server::{log_of, until},
};
use tokio::sync::mpsc;

use super::{GatedTools, Peer, call, tasks::modern, text, wrapper};

/// Appends each line to the file `$0`, and returns it. The test answers in the server's name: its
/// line `{"id":…,"result":{}}` passes the wrapper, and is replaced by the file `$0.reply`.
const SERVER: &str = r#"while read -r line; do
    printf '%s\n' "$line" >> "$0"
    case $line in *'"result":{}'*) cat "$0.reply"; rm "$0.reply";; *) printf '%s\n' "$line";; esac
done"#;

/// A client of a wrapper that does not wait, and the server behind it.
struct Agent {
    peer: Peer,
    log: String,
    wrapper_log: mpsc::UnboundedReceiver<String>,
    /// The messages that have reached the server, and that the test has not looked at.
    forwarded: Vec<Value>,
}

impl Agent {
    fn start(tools: &GatedTools, log: &NamedTempFile) -> Self {
        Self::through(&tools.server.address.to_string(), tools, log)
    }

    fn through(authority: &str, tools: &GatedTools, log: &NamedTempFile) -> Self {
        let log = log.path().to_str().unwrap().to_owned();
        let server = ["sh", "-c", SERVER, &log];
        let mut wrapper = wrapper(authority, &tools.token, &["--wait", "0s"], &server);
        wrapper.stderr(Stdio::piped());
        let mut peer = Peer::start(wrapper);
        Self { wrapper_log: log_of(&mut peer.child), peer, log, forwarded: Vec::new() }
    }

    async fn response(&mut self) -> Value {
        loop {
            let message = self.peer.receive().await;
            if message["method"].is_null() {
                assert_eq!(message["id"], 1, "the client got a response that is not its own");
                return message;
            }
            self.forwarded.push(message);
        }
    }

    async fn request(&mut self, method: &str, params: Value) -> Value {
        self.peer.send(modern(method, params)).await;
        self.response().await
    }

    /// Calls a gated tool, and returns its task.
    async fn write(&mut self, path: &str) -> Value {
        let task = self.request("tools/call", write(path)).await["result"].take();
        assert_eq!(task["resultType"], "task", "{task}");
        task
    }

    async fn about(&mut self, method: &str, task: &Value) -> Value {
        self.request(method, json!({ "taskId": task["taskId"] })).await
    }

    async fn poll_until(&mut self, task: &Value, is_done: impl Fn(&Value) -> bool) -> Value {
        until_some("the task has the state", async || {
            Some(self.about("tasks/get", task).await["result"].take()).filter(&is_done)
        })
        .await
    }

    async fn ended(&mut self, task: &Value) -> Value {
        self.poll_until(task, |state| state["status"] != "working").await
    }

    /// Polls until the server gets a message, which must have this method.
    async fn until_forwarded(&mut self, task: &Value, method: &str) -> Value {
        let message = until_some("the server gets a message", async || {
            self.about("tasks/get", task).await;
            self.forwarded.pop()
        })
        .await;
        assert_eq!(message["method"], method, "{message}");
        message
    }

    /// Lets the server answer a request. The id comes last, as in the TypeScript SDK.
    async fn reply(&mut self, request: &Value, field: &str, value: Value) {
        let id = &request["id"];
        let line = format!("{{\"{field}\":{value},\"jsonrpc\":\"2.0\",\"id\":{id}}}\n");
        fs::write(format!("{}.reply", self.log), line).unwrap();
        self.peer.send(json!({ "jsonrpc": "2.0", "id": id, "result": {} })).await;
    }

    /// How many tool calls have reached the server, through any wrapper with this log.
    async fn runs(&mut self) -> usize {
        // The server has handled all earlier lines when it returns this one.
        let ping = json!({ "jsonrpc": "2.0", "id": 0, "method": "ping" });
        self.peer.send(&ping).await;
        while self.peer.receive().await != ping {}
        fs::read_to_string(&self.log).unwrap().matches("tools/call").count()
    }

    /// Gets a task approved and forwarded. Returns it, the approval's id and the forwarded call.
    async fn running(&mut self, tools: &GatedTools, path: &str) -> (Value, String, Value) {
        let task = self.write(path).await;
        let approval = tools.alice.approve(&tools.pending(path).await.id).await.id;
        let forwarded = self.until_forwarded(&task, "tools/call").await;
        (task, approval, forwarded)
    }
}

fn write(path: &str) -> Value {
    json!({ "name": "write", "arguments": { "path": path } })
}

fn content(text: &str) -> Value {
    json!({ "resultType": "complete", "content": [{ "type": "text", "text": text }] })
}

async fn start() -> (GatedTools, NamedTempFile, Agent) {
    let tools = GatedTools::new().await;
    let log = NamedTempFile::new().unwrap();
    let agent = Agent::start(&tools, &log);
    (tools, log, agent)
}

#[tokio::test]
async fn only_a_poll_runs_the_call_and_overlapping_polls_run_it_once() {
    let (tools, _log, mut agent) = start().await;
    let task = agent.write("a.txt").await;
    let approval = tools.pending("a.txt").await.id;
    let message = task["statusMessage"].as_str().unwrap();
    assert!(message.ends_with(&format!("A person must approve request {approval}")), "{task}");
    assert!(task["taskId"].as_str().unwrap().starts_with("approvalctl-not-run-until-approved-"));

    tools.alice.approve(&approval).await;
    assert_eq!(agent.write("a.txt").await["taskId"], task["taskId"]);
    assert_eq!(agent.runs().await, 0);
    assert_eq!(tools.alice.state(&approval).await, ApprovalState::Approved);

    for _ in 0..20 {
        agent.peer.send(modern("tasks/get", json!({ "taskId": task["taskId"] }))).await;
    }
    for _ in 0..20 {
        assert_eq!(agent.response().await["result"]["status"], "working");
    }
    let forwarded = agent.until_forwarded(&task, "tools/call").await;
    assert_eq!(forwarded["params"], modern("tools/call", write("a.txt"))["params"]);
    assert_ne!(forwarded["id"], 1);
    assert_eq!(agent.write("a.txt").await["taskId"], task["taskId"], "while it runs");

    agent.reply(&forwarded, "result", content("written")).await;
    let ended = agent.ended(&task).await;
    assert_eq!(ended["status"], "completed");
    assert_eq!(ended["result"], content("written"));
    assert_eq!(agent.ended(&task).await, ended, "the result is kept");
    assert_eq!(tools.alice.until_reported(&approval).await, OperationResult::Succeeded);
    assert_eq!(agent.runs().await, 1);
    assert_eq!(tools.alice.listed().await.len(), 1);

    assert_ne!(agent.write("a.txt").await["taskId"], task["taskId"], "it needs a new approval");
    agent.peer.input = None;
    assert_eq!(agent.peer.exit_code().await, Some(0));
    assert_eq!(tools.alice.newest().await.state(), ApprovalState::Pending);
}

#[tokio::test]
async fn refusal_before_the_poll_ends_the_task_with_a_result_for_the_model() {
    let (tools, _log, mut agent) = start().await;

    for (ending, words) in [
        ("denial", "A person denied this call: as discussed"),
        ("question", "asked for a change: \"Dump it first\""),
        ("revocation", "revoked"),
        ("expiry", "expired"),
        ("stop", "stopped"),
    ] {
        let task = agent.write(ending).await;
        let id = tools.pending(ending).await.id;
        match ending {
            "denial" => drop(tools.alice.deny(&id).await),
            "question" => drop(tools.alice.ask_for_change(&id, "Dump it first").await),
            "expiry" => tools.database.set_clock_offset("30 days").await,
            "revocation" => {
                tools.alice.approve(&id).await;
                tools.alice.revoke(&id, "not now").await.unwrap();
            }
            _ => {
                tools.alice.approve(&id).await;
                tools.alice.stop("", "").await.unwrap();
            }
        }

        let ended = agent.ended(&task).await;
        assert_eq!(ended["status"], "completed");
        assert_eq!(ended["result"]["isError"], true);
        assert!(text(&ended).contains(words), "{ended}");
    }
    assert_eq!(agent.runs().await, 0);
    assert_eq!(tools.alice.listed().await.len(), 5);
}

#[tokio::test]
async fn repeat_of_a_cancelled_task_uses_a_later_approval() {
    let (tools, _log, mut agent) = start().await;
    let cancelled = agent.write("a.txt").await;
    let approval = tools.pending("a.txt").await.id;
    agent.about("tasks/cancel", &cancelled).await;
    assert_eq!(agent.ended(&cancelled).await["status"], "cancelled");

    let repeated = agent.write("a.txt").await;
    assert_ne!(repeated["taskId"], cancelled["taskId"]);
    tools.alice.approve(&approval).await;
    assert_eq!(agent.ended(&cancelled).await["status"], "cancelled");
    assert_eq!(agent.runs().await, 0);

    agent.until_forwarded(&repeated, "tools/call").await;
    assert_eq!(agent.runs().await, 1);
    assert_eq!(tools.alice.state(&approval).await, ApprovalState::Consumed);
    assert_eq!(tools.alice.listed().await.len(), 1);
}

#[tokio::test]
async fn early_cancellation_runs_nothing_and_a_late_one_is_passed_on() {
    let (tools, _log, mut agent) = start().await;
    let task = agent.write("a.txt").await;
    let approval = tools.alice.approve(&tools.pending("a.txt").await.id).await.id;

    assert_eq!(agent.about("tasks/cancel", &task).await["result"]["resultType"], "complete");
    assert_eq!(agent.ended(&task).await["status"], "cancelled");
    assert_eq!(tools.alice.state(&approval).await, ApprovalState::Approved);
    assert_eq!(agent.runs().await, 0);

    let (task, approval, forwarded) = agent.running(&tools, "b.txt").await;
    agent.about("tasks/cancel", &task).await;
    let passed_on = agent.until_forwarded(&task, "notifications/cancelled").await;
    assert_eq!(passed_on["params"]["requestId"], forwarded["id"]);
    assert_eq!(agent.ended(&task).await["status"], "cancelled");
    assert_eq!(tools.alice.until_reported(&approval).await, OperationResult::Unknown);

    // The client must not get a late response either.
    agent.reply(&forwarded, "result", content("written")).await;
    agent.peer.passes(&json!({ "jsonrpc": "2.0", "id": 0, "method": "ping" })).await;
}

#[tokio::test]
async fn cancellation_during_the_consumption_runs_nothing() {
    let (tools, _log, mut agent) = start().await;
    let task = agent.write("a.txt").await;
    let approval = tools.alice.approve(&tools.pending("a.txt").await.id).await.id;
    let block = tools.block_consumption().await;
    agent.about("tasks/get", &task).await;
    tools.database.until_a_lock_is_waited_for().await;

    agent.about("tasks/cancel", &task).await;
    assert_eq!(agent.about("tasks/get", &task).await["result"]["status"], "working");
    drop(block);

    assert_eq!(agent.ended(&task).await["status"], "cancelled");
    assert_eq!(tools.alice.until_reported(&approval).await, OperationResult::Failed);
    assert_eq!(agent.runs().await, 0);
}

#[tokio::test]
async fn question_error_and_oversized_result_end_the_task() {
    use OperationResult::{Succeeded, Unknown};

    let (tools, _log, mut agent) = start().await;
    let question = json!({ "resultType": "input_required", "requestState": "s" });
    let error = json!({ "code": -32603, "message": "disk full" });
    let large = content(&"x".repeat(4 << 20));

    for (path, field, value, status, words, result) in [
        ("a.txt", "result", question, "completed", "the tool asked a question", Unknown),
        ("b.txt", "error", error, "failed", "disk full", Unknown),
        ("c.txt", "result", large, "completed", "larger than 4 MiB", Succeeded),
    ] {
        let (task, approval, forwarded) = agent.running(&tools, path).await;
        agent.reply(&forwarded, field, value).await;

        let ended = agent.ended(&task).await;
        assert_eq!(ended["status"], status);
        assert!(ended[field].to_string().contains(words), "{ended}");
        assert_eq!(tools.alice.until_reported(&approval).await, result, "{path}");
    }
}

#[tokio::test]
async fn client_sees_one_task_if_the_server_starts_its_own() {
    let (tools, _log, mut agent) = start().await;

    for ending in ["completed", "input_required", "cancel"] {
        let (task, approval, forwarded) = agent.running(&tools, ending).await;
        let own = json!({ "resultType": "task", "taskId": "own", "status": "working" });
        agent.reply(&forwarded, "result", own).await;
        let poll = agent.until_forwarded(&task, "tasks/get").await;
        assert_eq!(poll["params"], modern("tasks/get", json!({ "taskId": "own" }))["params"]);

        if ending == "cancel" {
            agent.about("tasks/cancel", &task).await;
        } else {
            let state = json!({ "taskId": "own", "status": ending, "result": content("written") });
            agent.reply(&poll, "result", state).await;
        }

        let ended = agent.ended(&task).await;
        assert_eq!(ended["taskId"], task["taskId"]);
        let result = tools.alice.until_reported(&approval).await;
        if ending == "completed" {
            assert_eq!(ended["result"], content("written"));
            assert_eq!(result, OperationResult::Succeeded);
        } else {
            assert_eq!(ended["result"]["isError"] == true, ending == "input_required", "{ended}");
            assert_eq!(
                agent.until_forwarded(&task, "tasks/cancel").await["params"]["taskId"],
                "own"
            );
            assert_eq!(result, OperationResult::Unknown);
        }
    }
}

#[tokio::test]
async fn kill_between_any_two_steps_never_runs_the_tool_twice() {
    // The step after which the wrapper is killed, and how often the tool has run after a retry.
    for (step, expected_runs) in [
        ("held", 0),
        ("approved", 1),
        ("cancelled", 1),
        ("consumed", 0),
        ("forwarded", 1),
        ("answered", 1),
    ] {
        let (tools, log, mut agent) = start().await;
        let task = agent.write("a.txt").await;
        let approval = tools.pending("a.txt").await.id;
        if step != "held" {
            tools.alice.approve(&approval).await;
        }
        let mut block = None;
        match step {
            "cancelled" => {
                agent.about("tasks/cancel", &task).await;
                agent.ended(&task).await;
            }
            "consumed" => {
                block = Some(tools.block_consumption().await);
                agent.about("tasks/get", &task).await;
                tools.database.until_a_lock_is_waited_for().await;
            }
            "forwarded" => drop(agent.until_forwarded(&task, "tools/call").await),
            "answered" => {
                let forwarded = agent.until_forwarded(&task, "tools/call").await;
                agent.reply(&forwarded, "result", content("written")).await;
                agent.ended(&task).await;
            }
            _ => {}
        }

        agent.peer.child.kill().await.unwrap();
        drop(block);

        let mut agent = Agent::start(&tools, &log);
        assert_eq!(agent.about("tasks/get", &task).await["error"]["code"], -32602, "{step}");
        agent.peer.send(modern("tools/call", write("a.txt"))).await;
        agent.peer.receive().await;
        let runs = agent.runs().await;
        // If the authority notices the kill before its commit, the retry gets the approval.
        let may_be_unspent = step == "consumed" && runs == 1;
        assert!(runs == expected_runs || may_be_unspent, "{step}: {runs}");
    }
}

#[tokio::test]
async fn task_asks_again_after_a_failover() {
    let (tools, _log, mut agent) = start().await;
    let task = agent.write("a.txt").await;
    let first = tools.alice.approve(&tools.pending("a.txt").await.id).await.id;

    tools.database.change_timeline().await;
    tools.alice.until_state(&first, ApprovalState::Cancelled).await;

    let state =
        agent.poll_until(&task, |state| state["statusMessage"] != task["statusMessage"]).await;
    let second = tools.pending("a.txt").await.id;
    assert!(state["statusMessage"].as_str().unwrap().contains(&second), "{state}");
    tools.alice.approve(&second).await;
    agent.until_forwarded(&task, "tools/call").await;
    assert_eq!(agent.runs().await, 1);
}

#[tokio::test]
#[ignore = "slow"]
async fn outage_before_or_during_the_consumption_leaves_the_task_working_and_keeps_its_approval() {
    let tools = GatedTools::new().await;
    let log = NamedTempFile::new().unwrap();
    let relay = Relay::new(tools.server.address, Default::default()).await;
    let mut agent = Agent::through(&relay.address.to_string(), &tools, &log);
    let task = agent.write("a.txt").await;
    let approval = tools.alice.approve(&tools.pending("a.txt").await.id).await.id;

    relay.pause(true);
    agent.about("tasks/get", &task).await;
    until(&mut agent.wrapper_log, "the authority is unavailable").await;
    relay.pause(false);

    let block = tools.block_consumption().await;
    assert_eq!(agent.about("tasks/get", &task).await["result"]["status"], "working");
    tools.database.until_a_lock_is_waited_for().await;

    relay.pause(true);
    drop(block);
    let state =
        agent.poll_until(&task, |state| state["statusMessage"] != task["statusMessage"]).await;
    assert_eq!(state["status"], "working");
    assert_eq!(tools.alice.state(&approval).await, ApprovalState::Consumed);

    relay.pause(false);
    agent.until_forwarded(&task, "tools/call").await;
    assert_eq!(agent.runs().await, 1);
    assert_eq!(tools.alice.listed().await.len(), 1);
}

#[tokio::test]
async fn other_clients_and_calls_beyond_the_limit_get_no_task() {
    let policy = super::policy().set("defaults.max_pending", 100);
    let tools = GatedTools::with_policy(&policy).await;
    let log = NamedTempFile::new().unwrap();
    let mut agent = Agent::start(&tools, &log);
    let task = agent.write("a.txt").await;

    let undeclared = agent.peer.exchange(call(1, "write", json!({ "path": "a.txt" }))).await;
    assert!(text(&undeclared).contains("Give the user"), "{undeclared}");
    let mut poll = modern("tasks/get", json!({ "taskId": task["taskId"] }));
    poll["params"]["_meta"].take();
    assert_eq!(agent.peer.exchange(poll).await["error"]["code"], -32021);

    for number in 1..64 {
        agent.write(&format!("{number}.txt")).await;
    }
    let beyond = agent.request("tools/call", write("b.txt")).await;
    assert!(text(&beyond).contains("Give the user"), "{beyond}");
    assert_eq!(agent.write("a.txt").await["taskId"], task["taskId"]);
    agent.peer.passes(&call(2, "read_file", json!({}))).await;
}

#[tokio::test]
async fn oldest_task_that_was_cancelled_or_read_makes_room_and_an_unread_result_stays() {
    let policy = super::policy().set("defaults.max_pending", 100);
    let tools = GatedTools::with_policy(&policy).await;
    let log = NamedTempFile::new().unwrap();
    let mut agent = Agent::start(&tools, &log);

    let (unread, approval, forwarded) = agent.running(&tools, "unread").await;
    agent.reply(&forwarded, "result", content("written")).await;
    tools.alice.until_reported(&approval).await;
    let read = agent.write("denied").await;
    tools.alice.deny(&tools.pending("denied").await.id).await;
    agent.ended(&read).await;
    let cancelled = agent.write("cancelled").await;
    agent.about("tasks/cancel", &cancelled).await;
    for number in 3..64 {
        agent.write(&format!("{number}.txt")).await;
    }

    for (path, dropped) in [("a.txt", read), ("b.txt", cancelled)] {
        agent.write(path).await;
        assert_eq!(agent.about("tasks/get", &dropped).await["error"]["code"], -32602, "{path}");
    }

    let beyond = agent.request("tools/call", write("c.txt")).await;
    assert!(text(&beyond).contains("is pending"), "{beyond}");
    assert_eq!(agent.ended(&unread).await["result"], content("written"));
    agent.write("c.txt").await;
}

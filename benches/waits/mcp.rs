//! Results and tasks, through `approvalctl mcp`.

use std::{path::Path, process::Stdio};

use approval_client::proto::{ListApprovalsRequest, RequireApprovalResponse};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
};

use crate::{
    bench::{Bench, Deployment, contexts, table::Row},
    terminal,
    timing::median_ms,
};

pub const TOOLS: &str = r#"
[actions.change_files]

[[backends.files.tools]]
tool = "read"
allow = true

[[backends.files.tools]]
tool = "write"
action = "change_files"
workspace_id = "shop"
"#;

/// Answers each request with the file `$0`, followed by the request's id.
const SERVER: &str =
    r#"while read -r line; do id=${line#*'"id":'}; cat "$0"; echo "${id%%[,\}]*}}"; done"#;

pub const SMALL_RESULT_BYTES: usize = 1_000;
const LARGE_RESULT_BYTES: usize = 1_000_000;

/// The wrapper keeps no more.
const MAX_TASKS: usize = 64;

/// The client of a server whose results all have the same size.
pub struct Client {
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    _child: Child,
    _result: NamedTempFile,
}

impl Client {
    pub fn through_wrapper(bench: &Bench, result_bytes: usize) -> Self {
        let arguments = ["mcp", "--backend", "files", "--user", "sam", "--wait", "0s", "--", "sh"];
        Self::start(terminal::command(bench, "backend", &arguments), result_bytes)
    }

    pub fn direct(result_bytes: usize) -> Self {
        Self::start(Command::new("sh"), result_bytes)
    }

    fn start(mut shell: Command, result_bytes: usize) -> Self {
        const LINE: &str = "    let name = \"an ordinary line\"; // 40\n";
        let text = LINE.repeat(result_bytes / LINE.len());
        let content = json!({ "content": [{ "type": "text", "text": text }] });
        let result = NamedTempFile::new().unwrap();
        std::fs::write(&result, format!(r#"{{"jsonrpc":"2.0","result":{content},"id":"#)).unwrap();

        shell.args(["-c", SERVER]).arg(result.path()).kill_on_drop(true);
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = shell.spawn().unwrap();
        Self {
            input: child.stdin.take().unwrap(),
            output: BufReader::with_capacity(1 << 16, child.stdout.take().unwrap()),
            _child: child,
            _result: result,
        }
    }

    /// Returns the line of the response.
    pub async fn request(&mut self, method: &str, params: &Value) -> Vec<u8> {
        let line = format!(r#"{{"id":1,"jsonrpc":"2.0","method":"{method}","params":{params}}}"#);
        self.input.write_all((line + "\n").as_bytes()).await.unwrap();
        let mut response = Vec::new();
        assert_ne!(self.output.read_until(b'\n', &mut response).await.unwrap(), 0);
        response
    }

    /// Calls the gated tool, and returns the parameters that poll its task.
    async fn start_task(&mut self, arguments: Value) -> Value {
        let call = with_tasks(json!({ "name": "write", "arguments": arguments }));
        let response = self.request("tools/call", &call).await;
        let response: Value = serde_json::from_slice(&response).unwrap();
        assert_eq!(response["result"]["resultType"], "task", "{response}");
        with_tasks(json!({ "taskId": response["result"]["taskId"] }))
    }

    async fn poll_ms(&mut self, task: &Value) -> f64 {
        median_ms(async || drop(self.request("tasks/get", task).await)).await
    }
}

fn with_tasks(mut params: Value) -> Value {
    params["_meta"] = json!({
        "io.modelcontextprotocol/protocolVersion": "2026-07-28",
        "io.modelcontextprotocol/clientInfo": { "name": "bench", "version": "1" },
        "io.modelcontextprotocol/clientCapabilities": {
            "extensions": { "io.modelcontextprotocol/tasks": {} },
        },
    });
    params
}

async fn start(program: &Path) -> Bench {
    let mut deployment = Deployment::default();
    deployment.policy += TOOLS;
    Bench::deploy(program, &deployment).await
}

pub async fn measure_results(program: &Path) -> Vec<Row> {
    let bench = start(program).await;
    let call = json!({ "name": "read", "arguments": {} });

    let mut rows = Vec::new();
    for (size, bytes) in [("1 KB", SMALL_RESULT_BYTES), ("1 MB", LARGE_RESULT_BYTES)] {
        let mut times = Vec::new();
        for mut client in [Client::through_wrapper(&bench, bytes), Client::direct(bytes)] {
            let read = async || assert!(client.request("tools/call", &call).await.len() > bytes);
            times.push(median_ms(read).await);
        }
        let work = format!("a result of {size} through the MCP wrapper / directly");
        rows.push(Row::ratio(&work, times[0], times[1], "ms"));
    }
    rows
}

pub async fn measure_tasks(program: &Path) -> Vec<Row> {
    let bench = start(program).await;
    let small_result = poll_finished_ms(&bench, SMALL_RESULT_BYTES).await;
    let large_result = poll_finished_ms(&bench, LARGE_RESULT_BYTES).await;

    let mut client = Client::through_wrapper(&bench, SMALL_RESULT_BYTES);
    let first = client.start_task(json!({ "number": 0 })).await;
    let poll_alone = client.poll_ms(&first).await;

    let mut count = 1;
    let small = median_ms(async || {
        client.start_task(json!({ "number": count })).await;
        count += 1;
    });
    let small = small.await;
    let large = median_ms(async || {
        client.start_task(contexts::terraform_plan(count)).await;
        count += 1;
    });
    let large = large.await;

    for number in count..MAX_TASKS {
        client.start_task(json!({ "number": number })).await;
    }
    let poll_among_all = client.poll_ms(&first).await;

    vec![
        Row::ratio("a new task with arguments of 60 KB / of one number", large, small, "ms"),
        Row::ratio("polling one of 64 held tasks / the only one", poll_among_all, poll_alone, "ms"),
        Row::ratio("polling a task with a result of 1 MB / 1 KB", large_result, small_result, "ms"),
    ]
}

async fn poll_finished_ms(bench: &Bench, result_bytes: usize) -> f64 {
    let mut client = Client::through_wrapper(bench, result_bytes);
    let task = client.start_task(json!({ "bytes": result_bytes })).await;

    let mut alice = bench.caller("alice").await;
    let listed = alice.0.list_approvals(ListApprovalsRequest::default()).await.unwrap();
    let approval = listed.into_inner().approvals.into_iter().next();
    alice.approve(&RequireApprovalResponse { approval, ..Default::default() }).await;

    loop {
        let response = client.request("tasks/get", &task).await;
        let response: Value = serde_json::from_slice(&response).unwrap();
        if response["result"]["status"] != "working" {
            assert!(response.to_string().len() > result_bytes, "{response}");
            return client.poll_ms(&task).await;
        }
    }
}

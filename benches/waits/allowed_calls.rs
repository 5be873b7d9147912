//! The time that the proxy, the hook and the MCP wrapper add to an allowed call.

use std::{path::Path, process::Stdio, time::Instant};

use axum::Router;
use serde_json::json;
use tokio::{
    io::AsyncWriteExt,
    net::TcpListener,
    process::{Child, Command},
};

use crate::{
    bench::{
        Bench, Deployment,
        table::{Sample, Scenario},
    },
    mcp, terminal,
    timing::median_of,
};

const CALLS_PER_TURN: usize = 100;

pub struct AllowedCalls {
    bench: Bench,
    http: reqwest::Client,
    backend_url: String,
    proxy_url: String,
    _proxy: Child,
    wrapped_tools: mcp::Client,
    direct_tools: mcp::Client,
}

impl Scenario for AllowedCalls {
    async fn start(program: &Path) -> Self {
        let mut deployment = Deployment::default();
        deployment.policy += mcp::TOOLS;
        let bench = Bench::deploy(program, &deployment).await;

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend_url = format!("http://{}", listener.local_addr().unwrap());
        let backend: Router = Router::new().fallback(async || "ok");
        tokio::spawn(async move { axum::serve(listener, backend).await });
        let (proxy, proxy_url) = terminal::start_proxy(&bench, &backend_url).await;

        Self {
            http: reqwest::Client::builder().no_proxy().build().unwrap(),
            backend_url,
            proxy_url,
            _proxy: proxy,
            wrapped_tools: mcp::Client::through_wrapper(&bench, mcp::SMALL_RESULT_BYTES),
            direct_tools: mcp::Client::direct(mcp::SMALL_RESULT_BYTES),
            bench,
        }
    }

    async fn measure(&mut self) -> Vec<Sample> {
        let hook = ["hook", "--workspace", "w1", "--user", "sam"];
        let mut cat = Command::new("cat");
        vec![
            Sample {
                work: "a GET through the proxy / directly".to_owned(),
                ms: self.get_ms(&self.proxy_url).await,
                reference_ms: self.get_ms(&self.backend_url).await,
            },
            Sample {
                work: "the hook for a harmless command / `cat` in its place".to_owned(),
                ms: hook_ms(&mut terminal::command(&self.bench, "backend", &hook)).await,
                reference_ms: hook_ms(&mut cat).await,
            },
            Sample {
                work: "a tool call through the MCP wrapper / directly".to_owned(),
                ms: tool_call_ms(&mut self.wrapped_tools).await,
                reference_ms: tool_call_ms(&mut self.direct_tools).await,
            },
        ]
    }
}

impl AllowedCalls {
    async fn get_ms(&self, url: &str) -> f64 {
        call_ms(async || {
            let response = self.http.get(format!("{url}/files")).send().await.unwrap();
            assert_eq!(response.text().await.unwrap(), "ok");
        })
        .await
    }
}

async fn hook_ms(hook: &mut Command) -> f64 {
    let event = json!({
        "hook_event_name": "PreToolUse",
        "cwd": "/srv/shop",
        "tool_name": "Bash",
        "tool_input": { "command": "git status && cargo test --workspace | tail -n 20" },
    });
    let event = event.to_string();
    hook.stdin(Stdio::piped()).stdout(Stdio::null());

    call_ms(async || {
        let mut child = hook.spawn().unwrap();
        child.stdin.take().unwrap().write_all(event.as_bytes()).await.unwrap();
        assert!(child.wait().await.unwrap().success());
    })
    .await
}

async fn tool_call_ms(client: &mut mcp::Client) -> f64 {
    let call = json!({ "name": "read", "arguments": {} });
    call_ms(async || {
        assert!(client.request("tools/call", &call).await.len() > mcp::SMALL_RESULT_BYTES);
    })
    .await
}

/// The median of many calls, because each is short.
async fn call_ms(mut call: impl AsyncFnMut()) -> f64 {
    let mut times = Vec::new();
    for _ in 0..CALLS_PER_TURN {
        let start = Instant::now();
        call().await;
        times.push(start.elapsed());
    }
    median_of(times)
}

//! What a held call's size costs its status URL, and the search for secrets at each entrance.

use std::path::Path;

use approval_api::digest::Context;
use approval_client::proto::{RequireApprovalRequest, context::object};
use serde_json::{Value, json};
use tokio::{net::TcpListener, process::Child};

use crate::{
    bench::{Bench, Deployment, contexts, table::Row},
    mcp, terminal,
    timing::median_ms,
};

const ROUTE: &str = r#"
[[backends.api.routes]]
request = "PUT /documents/{workspace_id}"
action = "change_files"
"#;

/// Each part makes the recogniser look closer, but none is a secret.
const SUSPICIOUS_LINE: &str = "DB_PASSWORD=${DB_PASSWORD} https://sam@db/a?key=name task-list\n";
const SUSPICIOUS_COMMAND: &str =
    "curl -u \"$LOGIN\" https://db/a?key=name | mysql -P 3306 -u sam\n";

/// `approvalctl proxy`, before a backend that no held request reaches.
struct Proxy {
    url: String,
    client: reqwest::Client,
    _child: Child,
    _backend: TcpListener,
}

impl Proxy {
    async fn start(bench: &Bench) -> Self {
        let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend_url = format!("http://{}", backend.local_addr().unwrap());
        let (child, url) = terminal::start_proxy(bench, &backend_url).await;
        Self {
            url,
            client: reqwest::Client::builder().no_proxy().build().unwrap(),
            _child: child,
            _backend: backend,
        }
    }

    /// Returns the response to a request that is held.
    async fn put(&self, body: &Value) -> Value {
        let request = self.client.put(format!("{}/documents/w1", self.url));
        let request = request.header("content-type", "application/json").body(body.to_string());
        let response = request.send().await.unwrap().text().await.unwrap();
        assert!(response.contains("pending_approval"), "{response}");
        serde_json::from_str(&response).unwrap()
    }

    async fn status_ms(&self, body: &Value) -> f64 {
        let held = self.put(body).await;
        let url = held["status_url"].as_str().unwrap();
        median_ms(async || {
            let status = self.client.get(url).send().await.unwrap().text().await.unwrap();
            assert!(status.contains("pending_approval"), "{status}");
        })
        .await
    }
}

async fn start(program: &Path) -> Bench {
    let mut deployment = Deployment::default();
    deployment.policy += ROUTE;
    deployment.policy += mcp::TOOLS;
    Bench::deploy(program, &deployment).await
}

pub async fn measure_status_urls(program: &Path) -> Vec<Row> {
    let bench = start(program).await;
    let proxy = Proxy::start(&bench).await;

    let small = proxy.status_ms(&json!({ "number": 1 })).await;
    let large = proxy.status_ms(&contexts::manifests(0)).await;
    vec![Row::ratio("the status URL of a request of 60 KB / of one number", large, small, "ms")]
}

pub async fn measure_secrets(program: &Path) -> Vec<Row> {
    let bench = start(program).await;
    let mut backend = bench.caller("backend").await;
    let proxy = Proxy::start(&bench).await;
    let mut agent = mcp::Client::through_wrapper(&bench, 0);

    let mut rows = Vec::new();
    for (input, field, suspicious) in [
        ("600 B of text", "text", SUSPICIOUS_LINE.repeat(10)),
        ("50 KB of text", "text", SUSPICIOUS_LINE.repeat(800)),
        ("600 B of commands", "command", SUSPICIOUS_COMMAND.repeat(10)),
        ("50 KB of commands", "command", SUSPICIOUS_COMMAND.repeat(800)),
    ] {
        let digits = "7".repeat(suspicious.len());
        let mut times = Vec::new();
        for text in [suspicious, digits] {
            let value = json!({ field: text });
            let context = Context::new(value.as_object().unwrap().clone()).unwrap();
            let call = RequireApprovalRequest {
                workspace_id: "w1".to_owned(),
                action: "change_files".to_owned(),
                context: Some(object(&context).unwrap()),
                ..Default::default()
            };
            let tool_call = json!({ "name": "write", "arguments": value });

            let ask = async || drop(backend.0.require_approval(call.clone()).await.unwrap());
            times.push([
                median_ms(ask).await,
                median_ms(async || drop(proxy.put(&value).await)).await,
                median_ms(async || drop(agent.request("tools/call", &tool_call).await)).await,
            ]);
        }

        for (index, entrance) in ["the API", "the proxy", "the MCP wrapper"].iter().enumerate() {
            let work = format!("{input} resembling secrets / digits, through {entrance}");
            rows.push(Row::ratio(&work, times[0][index], times[1][index], "ms"));
        }
    }
    rows
}

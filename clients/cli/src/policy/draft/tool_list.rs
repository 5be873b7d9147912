//! Asks an MCP server that speaks stdio for its tools.

use std::{ffi::OsString, time::Duration};

use anyhow::{Context, Result, anyhow, bail, ensure};
use approval_api::escape::Sentence;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Take},
    process::{ChildStdin, ChildStdout},
    time::timeout,
};

use super::MAX_INPUT_BYTES;
use crate::mcp;

/// Covers the whole exchange. `npx` and `uvx` may have to download the server first.
const LIST_TIMEOUT: Duration = Duration::from_secs(120);

/// How long the server gets to exit after its stdin is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The last version of MCP that starts with `initialize`.
const HANDSHAKE_VERSION: &str = "2025-11-25";

/// The first version in which each request names its version instead.
const STATELESS_VERSION: &str = "2026-07-28";

/// JSON-RPC 2.0, section 5.1.
const METHOD_NOT_FOUND: i32 = -32601;

/// Starts the server, reads all pages of `tools/list`, and stops it.
pub(super) async fn fetch(command: &[OsString]) -> Result<Vec<Value>> {
    let mut server = mcp::start(command)?;
    let input = server.stdin.take().context("the server has no stdin")?;
    let output = server.stdout.take().context("the server has no stdout")?;
    let output = BufReader::new(output.take(MAX_INPUT_BYTES as u64));
    let tools = timeout(LIST_TIMEOUT, Client { input, output, last_id: 0 }.list_tools()).await;
    // Killing a launcher such as `npx` at once would leave the server itself running.
    let _ = timeout(EXIT_TIMEOUT, server.wait()).await;
    tools.map_err(|_| anyhow!("the server did not list its tools within {LIST_TIMEOUT:?}"))?
}

struct Client {
    input: ChildStdin,
    output: BufReader<Take<ChildStdout>>,
    last_id: u64,
}

impl Client {
    async fn list_tools(mut self) -> Result<Vec<Value>> {
        let mut params = self.initialize().await?;
        let mut tools = Vec::new();
        loop {
            let mut response = self.request("tools/list", &params).await?;
            let Some(Value::Array(page)) = response.pointer_mut("/result/tools") else {
                let why = response["error"]["message"].as_str().unwrap_or("it has no tools");
                bail!("the server refused tools/list: {}", Sentence(why));
            };
            tools.append(page);
            match response["result"]["nextCursor"].as_str().filter(|cursor| !cursor.is_empty()) {
                Some(cursor) => {
                    ensure!(params["cursor"] != cursor, "the server repeats a page of tools");
                    params["cursor"] = cursor.into();
                }
                None => return Ok(tools),
            }
        }
    }

    /// Returns the parameters that each later request needs.
    async fn initialize(&mut self) -> Result<Value> {
        let client = json!({"name": "approvalctl", "version": env!("CARGO_PKG_VERSION")});
        let params =
            json!({"protocolVersion": HANDSHAKE_VERSION, "capabilities": {}, "clientInfo": client});
        if self.request("initialize", &params).await?.get("result").is_none() {
            return Ok(json!({"_meta": {
                "io.modelcontextprotocol/protocolVersion": STATELESS_VERSION,
                "io.modelcontextprotocol/clientCapabilities": {},
                "io.modelcontextprotocol/clientInfo": client,
            }}));
        }
        self.send(json!({"method": "notifications/initialized"})).await?;
        Ok(json!({}))
    }

    /// Returns the response, which has a `result` or an `error`.
    async fn request(&mut self, method: &str, params: &Value) -> Result<Value> {
        self.last_id += 1;
        self.send(json!({"id": self.last_id, "method": method, "params": params})).await?;
        loop {
            let mut line = Vec::new();
            if self.output.read_until(b'\n', &mut line).await? == 0 {
                let limit = MAX_INPUT_BYTES >> 20;
                ensure!(self.output.get_ref().limit() > 0, "the server wrote over {limit} MiB");
                bail!("the server exited before it answered {method}");
            }
            // Some servers also log to stdout.
            let Ok(message) = serde_json::from_slice::<Value>(&line) else { continue };
            match (message.get("id"), message["method"].as_str()) {
                (Some(id), None) if *id == self.last_id => return Ok(message),
                (Some(id), Some("ping")) => self.send(json!({"id": id, "result": {}})).await?,
                (Some(id), Some(_)) => {
                    let error = json!({"code": METHOD_NOT_FOUND, "message": "Method not found"});
                    self.send(json!({"id": id, "error": error})).await?;
                }
                _ => {}
            }
        }
    }

    async fn send(&mut self, mut message: Value) -> Result<()> {
        message["jsonrpc"] = "2.0".into();
        let line = format!("{message}\n");
        self.input.write_all(line.as_bytes()).await.context("the server exited before it answered")
    }
}

//! What calls and tasks share of the connection between the client and the server.

use std::{
    io::{self, BufWriter, Write},
    time::Duration,
};

use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::codegen::Bytes;

use super::intercept::Interceptor;

/// How long a cancelled call keeps the run lock. Servers send no response, but often finish it.
pub(super) const CANCEL_GRACE: Duration = Duration::from_secs(2);

// The evidence for the result of an approved call that has no response.
pub(super) const NEVER_SENT: &str = "the call was cancelled before it reached the server";
pub(super) const CANCELLED_WHILE_RUNNING: &str = "the client cancelled the running call";
pub(super) const SERVER_EXITED: &str = "the server exited without a response";

/// Lines for the server, without their line feeds. The backlog limits the queue.
pub(super) type ToServer = mpsc::UnboundedSender<Bytes>;

pub(super) struct Connection {
    pub(super) interceptor: Interceptor,
    /// Cancelled when either side goes away. It aborts all waits.
    pub(super) closed: CancellationToken,
    /// Cancelled when no more responses can arrive.
    pub(super) server_gone: CancellationToken,
    /// The calls, responses and reports that must finish before the exit.
    pub(super) jobs: TaskTracker,
}

impl Connection {
    pub(super) fn new() -> Self {
        Self {
            interceptor: Interceptor::new(),
            closed: CancellationToken::new(),
            server_gone: CancellationToken::new(),
            jobs: TaskTracker::new(),
        }
    }

    /// Sends our own response to the client.
    pub(super) fn respond(&self, response: impl Serialize + Send + 'static) {
        self.jobs.spawn_blocking(move || write_line(&response));
    }

    /// Tells the client what its call waits for. Returns once that is written, because the token is
    /// invalid after the call's response.
    pub(super) async fn report_progress(&self, token: Value, message: &str) {
        let params = json!({ "progressToken": token, "progress": 0, "message": message });
        let notification =
            json!({ "jsonrpc": "2.0", "method": "notifications/progress", "params": params });
        let _ = self.jobs.spawn_blocking(move || write_line(&notification)).await;
    }

    /// Answers a request of the client with a result.
    pub(super) fn respond_with(&self, id: Value, result: impl Serialize + Send + 'static) {
        #[derive(Serialize)]
        struct Success<T> {
            jsonrpc: &'static str,
            id: Value,
            result: T,
        }
        self.respond(Success { jsonrpc: "2.0", id, result });
    }

    /// Answers a request of the client with a JSON-RPC error.
    pub(super) fn respond_with_error(&self, id: Value, error: Value) {
        self.respond(json!({ "jsonrpc": "2.0", "id": id, "error": error }));
    }
}

/// Blocks while a line of the server is copied. An error means that the client is gone.
fn write_line(message: &impl Serialize) -> io::Result<()> {
    let mut client = BufWriter::new(io::stdout().lock());
    serde_json::to_writer(&mut client, message)?;
    client.write_all(b"\n")?;
    client.flush()
}

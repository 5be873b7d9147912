//! What the wrapper reads in a response of the server.

use serde_json::Value;

use super::{check::Report, schemas::Tool, tasks::TaskEvent};

/// The relevant parts of a server response.
pub(super) struct Response {
    /// Null for the notification that a task has ended.
    pub(super) id: Value,
    /// The result of the operation, if the request was a tool call.
    pub(super) report: Report,
    /// The tools, if the request was `tools/list`.
    pub(super) tools: Vec<Tool>,
    pub(super) task: Option<TaskEvent>,
}

/// The key of a request's id. JavaScript answers the id `1.0` with `1`.
pub(super) fn key(id: &Value) -> String {
    match id.as_f64() {
        Some(number) if id.is_f64() => number.to_string(),
        _ => id.to_string(),
    }
}

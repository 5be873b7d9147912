//! The methods that an MCP client can call, up to MCP 2026-07-28 and its extension for tasks.

/// Answers the questions of a tool that runs as a task (SEP-2663).
pub(super) const TASK_UPDATE: &str = "tasks/update";

/// The methods that can neither start a tool nor give it input. At most, they cancel it.
pub(super) const HARMLESS: [&str; 23] = [
    "completion/complete",
    "initialize",
    "logging/setLevel",
    "notifications/cancelled",
    "notifications/initialized",
    "notifications/progress",
    "notifications/roots/list_changed",
    "notifications/tasks/status",
    "ping",
    "prompts/get",
    "prompts/list",
    "resources/list",
    "resources/read",
    "resources/subscribe",
    "resources/templates/list",
    "resources/unsubscribe",
    "server/discover",
    "subscriptions/listen",
    "tasks/cancel",
    "tasks/get",
    "tasks/list",
    "tasks/result",
    "tools/list",
];

//! The methods that an MCP client can call, up to MCP 2026-07-28 and its extensions.

/// Answers the questions of a tool that runs as a task (SEP-2663).
pub(super) const TASK_UPDATE: &str = "tasks/update";

/// The methods that can neither start a tool nor give it input. At most, they cancel it.
pub(super) const HARMLESS: [&str; 18] = [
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
    "server/discover",
    "subscriptions/listen",
    "tasks/cancel",
    "tasks/get",
    "tasks/list",
    "tasks/result",
    "tools/list",
];

/// Extensions add methods under these prefixes. They read and subscribe, and reach no tool.
pub(super) const HARMLESS_PREFIXES: [&str; 3] = ["events/", "resources/", "skills/"];

pub(super) fn is_harmless(method: &str) -> bool {
    let Some(name) = HARMLESS_PREFIXES.iter().find_map(|prefix| method.strip_prefix(prefix)) else {
        return HARMLESS.contains(&method);
    };
    // A server that routes methods like paths could read `skills/../tools/call` as a tool call.
    name.split('/').all(|segment| {
        !segment.is_empty()
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_names_under_the_prefixes_of_extensions_are_harmless() {
        for method in ["skills/list", "events/poll", "resources/directory/read", "ping"] {
            assert!(is_harmless(method), "{method}");
        }
        for method in [
            "skills",
            "skills/",
            "Skills/list",
            "skillset/list",
            "skills/../tools/call",
            "skills/%2e%2e/tools/call",
            "tasks/steer",
        ] {
            assert!(!is_harmless(method), "{method}");
        }
    }
}

//! `approvalctl hook`, called as a coding agent calls it.

use std::{
    fs::File,
    io::{Seek, Write},
};

use serde_json::{Value, json};
use tokio::process::Command;

use crate::{
    documents::read,
    program::{CommandOutput, run_with},
};

pub const HELD_MESSAGE: &str = "Waiting for approval: ";

pub const TEAM_RULES: &str =
    concat!(env!("CARGO_WORKSPACE_DIR"), "tests/support/src/team-rules.toml");

/// The actions as `docs/guides/coding-agents.md` defines them.
pub fn actions() -> String {
    let page = read("docs/guides/coding-agents.md");
    let start = page.find("[actions.run_command]").unwrap();
    page[start..].split("[[bindings]]").next().unwrap().to_owned()
}

/// A call as Claude Code and Codex write it.
pub fn call(command: &str, id: &str) -> String {
    let mut call = tool_call("Bash", json!({ "command": command, "description": "as asked" }));
    call["tool_use_id"] = id.into();
    call.to_string()
}

pub fn tool_call(tool: &str, input: Value) -> Value {
    json!({ "hook_event_name": "PreToolUse", "cwd": "/srv", "tool_name": tool, "tool_input": input })
}

pub fn stdin(input: &str) -> File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input.as_bytes()).unwrap();
    file.rewind().expect("at its beginning");
    file
}

pub async fn hook(command: Command, input: &str) -> CommandOutput {
    run_with(command, stdin(input)).await
}

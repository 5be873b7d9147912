//! The JSON that a coding agent writes to a hook's stdin.

use std::{
    io::{self, Read},
    path::Path,
    sync::mpsc,
    thread,
};

use approval_api::{escape::is_blank, json, text_file};
use approval_shell::field::{DIRECTORY_ARGUMENTS, POWERSHELL_TOOL, RUN_COMMAND, USE_TOOL};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeOwned, Error},
};
use serde_json::{Map, Value, value::RawValue};

use crate::{
    authority::CALL_TIMEOUT,
    exit::{CommandFailure, Exit},
};

/// The names that coding agents give their shell tools. In any other tool, `command`, `description`
/// and `timeout` are ordinary arguments.
const SHELL_TOOLS: [&str; 9] = [
    "Bash",
    "bash",
    "file_system.bash",
    "run_shell_command",
    // VS Code types this tool's `command` into a terminal that is already open.
    "send_to_terminal",
    "Shell",
    "terminal",
    POWERSHELL_TOOL,
    VS_CODE_TOOL,
];

/// VS Code's shell tool, whose model describes a command in `explanation` and `goal`.
const VS_CODE_TOOL: &str = "run_in_terminal";

/// The tools of Claude Code and Qwen Code that run a shell command in the background and stream its
/// output. Without a `command`, they watch something else.
const MONITOR_TOOLS: [&str; 2] = ["Monitor", "monitor"];

/// The limit on an event, which can have a tool's whole output. That output is never parsed.
const MAX_EVENT_MIB: u64 = 32;

/// The limit on a tool's arguments. Parsing them can take a hundred times their size in memory.
const MAX_INPUT_MIB: usize = 2;

/// Reads stdin with a timeout. An agent that left it open would run the call after its own timeout.
///
/// Only the fields of `T` are decoded, because agents cut a tool's output even within an emoji.
pub(super) fn read<T: DeserializeOwned>() -> Result<T, CommandFailure> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || sender.send(read_stdin()));
    let input = receiver.recv_timeout(CALL_TIMEOUT);
    let input = input.map_err(|_| invalid("stdin was not closed in time"))?.map_err(invalid)?;

    serde_json::from_str(&text_file::decode(&input).map_err(invalid)?).map_err(invalid)
}

fn read_stdin() -> io::Result<Vec<u8>> {
    let mut input = Vec::new();
    let max_bytes = MAX_EVENT_MIB << 20;
    if io::stdin().take(max_bytes + 1).read_to_end(&mut input)? as u64 > max_bytes {
        return Err(io::Error::other(format!("it is larger than {MAX_EVENT_MIB} MiB")));
    }
    Ok(input)
}

/// Measures a tool's arguments, and then parses them. A repeated key is an error.
fn arguments<'de, D: Deserializer<'de>>(event: D) -> Result<Map<String, Value>, D::Error> {
    let written = Box::<RawValue>::deserialize(event)?;
    if written.get().len() > MAX_INPUT_MIB << 20 {
        return Err(D::Error::custom(format!("`tool_input` is larger than {MAX_INPUT_MIB} MiB")));
    }
    json::parse(written.get().as_bytes()).and_then(serde_json::from_value).map_err(D::Error::custom)
}

pub(super) fn invalid(why: impl std::fmt::Display) -> CommandFailure {
    CommandFailure::new(Exit::Usage, format!("the input is not a valid tool call: {why}"))
}

/// The event before or after a tool.
#[derive(Deserialize)]
pub(super) struct ToolEvent {
    #[serde(rename = "hook_event_name", alias = "event_type")]
    pub(super) name: String,
    pub(super) session_id: Option<String>,
    tool_name: String,
    #[serde(deserialize_with = "arguments")]
    tool_input: Map<String, Value>,
    /// Cursor leaves it empty or out, unless the model chooses a directory.
    cwd: Option<String>,
    /// The directories that are open in Cursor.
    #[serde(default)]
    workspace_roots: Vec<String>,
    /// The call's id has one of these names. Gemini CLI and Copilot CLI send none.
    tool_use_id: Option<String>,
    tool_call_id: Option<String>,
    /// The tool's output once it has run, in the agent's own format.
    tool_response: Option<Box<RawValue>>,
    /// Whether the user interrupted the tool. Set only after the tool has run.
    pub(super) is_interrupt: Option<bool>,
}

/// A tool call. It serializes to the context, which approvers see and an approval covers.
#[derive(Clone, Serialize)]
pub(super) struct ToolCall {
    pub(super) tool: String,
    pub(super) cwd: String,
    /// Set only for a shell tool. Otherwise a model could add a harmless `command` to any call, to
    /// get past the rules or to match a less strict case of the policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) command: Option<String>,
    /// The Git branch of the starting directory. It is read only for a call that is held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) starting_branch: Option<String>,
    /// The rest of the input. It is omitted if empty, so that a case can allow a plain command
    /// without also allowing options such as another directory.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub(super) input: Map<String, Value>,
    /// The model's description of a shell command.
    #[serde(skip)]
    pub(super) description: String,
    #[serde(skip)]
    id: Option<String>,
}

impl ToolEvent {
    /// A field of the tool's output, as JSON text. `None` unless the output is an object with it.
    pub(super) fn response_field(&self, name: &str) -> Option<&str> {
        json::members(self.tool_response.as_ref()?)?.remove(name).map(RawValue::get)
    }

    pub(super) fn call(&self) -> Result<ToolCall, CommandFailure> {
        if is_blank(&self.tool_name) {
            return Err(invalid("`tool_name` is empty"));
        }

        let tool = self.tool_name.as_str();
        let mut call = ToolCall {
            tool: tool.to_owned(),
            cwd: self.directory().to_owned(),
            command: None,
            starting_branch: None,
            input: self.tool_input.clone(),
            description: String::new(),
            id: self.tool_use_id.clone().or_else(|| self.tool_call_id.clone()),
        };

        let is_shell = SHELL_TOOLS.contains(&tool)
            || MONITOR_TOOLS.contains(&tool) && call.input.contains_key("command");
        if !is_shell {
            return Ok(call);
        }

        let Some(Value::String(command)) = call.input.remove("command") else {
            return Err(invalid(format!("the input of {tool} needs a string in `command`")));
        };
        call.command = Some(command);
        call.check_directory()?;

        // An approval covers none of these, because models rewrite them for each attempt. Qwen
        // Code's `risk` only asks for a review by Qwen Code itself.
        call.input.remove("timeout");
        call.input.remove("risk");
        let description = if tool == VS_CODE_TOOL {
            call.input.remove("goal");
            call.input.remove("explanation")
        } else {
            call.input.remove("description")
        };
        if let Some(Value::String(description)) = description {
            call.description = description.replace('\0', "");
        }
        Ok(call)
    }

    /// Empty if the agent names no directory.
    fn directory(&self) -> &str {
        let cwd = self.cwd.as_deref().unwrap_or_default();
        match self.workspace_roots.first() {
            Some(root) if !Path::new(cwd).is_absolute() => root,
            Some(_) | None => cwd,
        }
    }
}

impl ToolCall {
    /// Neither the shell rules nor an approver can judge a call without its directory.
    pub(super) fn check_directory(&self) -> Result<(), CommandFailure> {
        if is_blank(&self.cwd) {
            return Err(invalid("`cwd` is empty"));
        }
        Ok(())
    }

    pub(super) fn action(&self) -> &'static str {
        if self.command.is_some() { RUN_COMMAND } else { USE_TOOL }
    }

    pub(super) fn is_powershell(&self) -> bool {
        self.tool == POWERSHELL_TOOL
    }

    /// Where a shell command starts instead of `cwd`. A path can be relative to it.
    pub(super) fn chosen_directories(&self) -> impl Iterator<Item = &str> {
        let paths =
            DIRECTORY_ARGUMENTS.into_iter().filter_map(|field| self.input.get(field)?.as_str());
        paths.filter(|path| self.command.is_some() && !path.is_empty())
    }

    /// Whether the tool returns before its work has finished.
    pub(super) fn runs_in_background(&self) -> bool {
        MONITOR_TOOLS.contains(&self.tool.as_str())
            || self.is_set("run_in_background")
            || self.is_set("is_background")
    }

    fn is_set(&self, field: &str) -> bool {
        self.input.get(field).is_some_and(|value| *value != false)
    }

    /// Identifies the call in the events before and after it. The id alone does not, because models
    /// repeat ids. The directory is left out, because the command can change it.
    pub(super) fn key(&self) -> String {
        serde_json::json!([self.id, self.tool, self.command, self.input]).to_string()
    }
}

#[cfg(test)]
impl ToolCall {
    /// A call in `/srv`.
    pub(super) fn example(tool: &str, input: Value) -> Self {
        let event = serde_json::json!({
            "hook_event_name": "PreToolUse", "cwd": "/srv", "tool_name": tool, "tool_input": input,
        });
        serde_json::from_value::<ToolEvent>(event).expect("an event").call().expect("a call")
    }
}

#[cfg(test)]
mod fuzz_tests {
    use approval_fuzz::{run, texts};
    use proptest::{collection::btree_map, prelude::*, sample::select};
    use serde_json::{Value, json};

    use super::{ToolEvent, VS_CODE_TOOL};

    const ARGUMENTS: &[&str] =
        &["command", "description", "explanation", "goal", "risk", "timeout", "directory"];

    #[test]
    fn context_has_every_argument_except_the_notes_on_a_shell_command() {
        let tool = select(vec!["Bash", VS_CODE_TOOL, "mcp__db__query"]);
        let value = prop_oneof![texts().prop_map(Value::from), any::<bool>().prop_map(Value::from)];
        let cases = (tool, btree_map(select(ARGUMENTS), value, 0..5));
        run("tool events", &["shell", "other tool", "refused"], cases, |(tool, input)| {
            let event = json!({
                "hook_event_name": "PreToolUse", "cwd": "/", "tool_name": tool, "tool_input": input,
            });
            let event = serde_json::from_str::<ToolEvent>(&event.to_string());
            let Some(call) = event.ok().and_then(|event| event.call().ok()) else {
                return Ok("refused");
            };

            let omitted: &[&str] = match tool {
                "Bash" => &["command", "description", "risk", "timeout"],
                VS_CODE_TOOL => &["command", "explanation", "goal", "risk", "timeout"],
                _ => &[],
            };
            let is_shell = !omitted.is_empty();
            let command = input.get("command").and_then(Value::as_str).filter(|_| is_shell);
            prop_assert_eq!(call.command.as_deref(), command);
            let mut covered = input.clone();
            covered.retain(|name, _| !omitted.contains(name));
            prop_assert_eq!(Value::Object(call.input), serde_json::to_value(covered).unwrap());
            Ok(if is_shell { "shell" } else { "other tool" })
        });
    }
}

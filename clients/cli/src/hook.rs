//! `hook`: holds the commands of a coding agent until a person has approved them.

use std::{
    io::{self, Write},
    panic, process,
    time::Duration,
};

use approval_api::{
    escape::{Visible, is_blank},
    json,
};
use approval_client::{
    Operation, User,
    answer::{self, Answer},
};
use clap::Args;
use nix::unistd;
use regex::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::{task::spawn_blocking, time::timeout};
use uuid::Uuid;

use super::{
    authority::{CALL_TIMEOUT, ConnectionArgs},
    exit::{CommandFailure, Exit},
    output::{describe::operation, print_stderr},
    require::wait,
};

/// The action for which the hook asks.
const ACTION: &str = "run_command";

/// The names that coding agents give their shell tools. In any other tool, `command`, `description`
/// and `timeout` are ordinary arguments.
const SHELL_TOOLS: [&str; 5] =
    ["Bash", "bash", "file_system.bash", "run_shell_command", "terminal"];

/// Fields of a shell tool's input that an approval does not cover, because models rewrite them for
/// each attempt.
const UNCOVERED_SHELL_FIELDS: [&str; 2] = ["description", "timeout"];

/// The only exit code with which a coding agent does not run the command.
pub(super) const BLOCKING_EXIT: Exit = Exit::Usage;

#[derive(Args)]
#[command(after_help = "\
The coding agent calls it before each command, and writes the call as JSON to its input. The exit code is 0 only if the \
command may run. In every other case it is 2, and the agent reads why. Give it the token of a requester, and keep those of \
approvers away from the agent.

Examples:
  approval-authority hook --token-file ~/.config/approvals/agent --workspace prod
  approval-authority hook --workspace prod --if 'kubectl\\b.*\\bdelete|terraform\\b.*\\b(apply|destroy)'")]
pub struct Hook {
    /// The workspace on which the agent works.
    #[arg(long)]
    workspace: String,
    /// Hold only shell commands that match this regular expression. Calls of other tools are
    /// always held [default: every command]
    #[arg(long = "if", value_name = "REGEX", value_parser = condition)]
    condition: Option<Regex>,
    /// How long to wait for a decision, at most 60s. The agent's own timeout must be longer.
    #[arg(long, value_name = "DURATION", value_parser = wait, default_value = "30s")]
    wait: Duration,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// A regular expression whose `.` also matches newlines, since a command can have several lines.
fn condition(text: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(text).dot_matches_new_line(true).build()
}

/// The fields of the agent's JSON that define the operation.
#[derive(Deserialize)]
struct Payload {
    tool_name: String,
    tool_input: Map<String, Value>,
    cwd: String,
}

/// A tool call, as approvers see it and an approval covers it.
#[derive(Serialize)]
struct ToolCall {
    tool: String,
    cwd: String,
    /// Set only for a shell tool. Otherwise a model could add a harmless `command` to any call, to
    /// get past `--if` or to match a milder case of the policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<String>,
    /// The rest of the input. It is omitted if empty, so that a case can allow a plain command
    /// without also allowing options such as another directory.
    #[serde(skip_serializing_if = "Map::is_empty")]
    input: Map<String, Value>,
}

impl ToolCall {
    fn parse(text: &str) -> Result<Self, String> {
        let payload = json::parse(text.as_bytes()).and_then(serde_json::from_value);
        let Payload { tool_name: tool, tool_input: mut input, cwd } =
            payload.map_err(|error| error.to_string())?;
        for (field, value) in [("tool_name", &tool), ("cwd", &cwd)] {
            if is_blank(value) {
                return Err(format!("`{field}` is empty"));
            }
        }
        if !SHELL_TOOLS.contains(&tool.as_str()) {
            return Ok(Self { tool, cwd, command: None, input });
        }
        let Some(Value::String(command)) = input.remove("command") else {
            return Err(format!("the input of {tool} needs a string in `command`"));
        };
        input.retain(|field, _| !UNCOVERED_SHELL_FIELDS.contains(&field.as_str()));
        Ok(Self { tool, cwd, command: Some(command), input })
    }
}

/// Makes a panic exit the process with the code that blocks the command. Rust's own code lets it
/// run.
pub(super) fn block_after_panic() {
    panic::set_hook(Box::new(|panic| {
        // If stderr is closed, only the exit code remains.
        let _ = writeln!(io::stderr(), "approval-authority: not executed: {panic}");
        process::exit(BLOCKING_EXIT as i32)
    }));
}

/// Gives every failure the code that blocks the command.
pub(super) fn block(failure: CommandFailure) -> CommandFailure {
    match failure.message() {
        "" => CommandFailure::already_reported(BLOCKING_EXIT),
        why => CommandFailure::new(BLOCKING_EXIT, format!("not executed: {why}")),
    }
}

impl Hook {
    /// Succeeds only if the command may run.
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let call = call().await?;
        if let (Some(condition), Some(command)) = (&self.condition, &call.command)
            && !condition.is_match(command)
        {
            return Ok(());
        }
        let wait = self.wait;
        let authority =
            self.connection.open_with(|gate| gate.deadline(wait + CALL_TIMEOUT).wait(wait)).await?;
        let mut request =
            Operation::new(self.workspace, ACTION, User::named(user()?)).context(call);
        if !authority.namespace.is_empty() {
            request = request.namespace(authority.namespace);
        }
        let request = request.ask()?;
        // Never use the tool call's id as the key. The model chooses it, and a repeated key would
        // replay the approval and run the command again.
        let response = authority.gate.request(&request, &Uuid::new_v4().to_string()).await;
        let response =
            response.map_err(|error| CommandFailure::from(error).at(&authority.server))?;
        let then = match response.obstacle.as_str() {
            "" => response.url.clone(),
            obstacle => format!("It cannot be approved: {}", Visible(obstacle)),
        };
        match answer::read(&request, response)? {
            Answer::Through(_) => return Ok(()),
            Answer::Pending(approval) => {
                print_stderr("Held. Do not repeat it now; go on with something else, or end.");
                print_stderr(
                    format!("{} waits for a person. {then}", operation(&approval)).trim_end(),
                );
            }
            Answer::Denied(denied) => {
                print_stderr("Denied. Do not repeat it; go on with something else, or end.");
                print_stderr(&format!(
                    "{}: {}",
                    operation(&denied.approval),
                    Visible(denied.reason())
                ));
            }
        }
        Err(CommandFailure::already_reported(BLOCKING_EXIT))
    }
}

/// Reads the agent's call. An agent that does not end its input would run the command after its own
/// timeout.
async fn call() -> Result<ToolCall, CommandFailure> {
    let blocked = |why: String| CommandFailure::new(BLOCKING_EXIT, why);
    let input = timeout(CALL_TIMEOUT, spawn_blocking(|| io::read_to_string(io::stdin()))).await;
    let input = input.map_err(|_| blocked("the agent's call did not end in time".to_owned()))?;
    let input = input.map_err(|error| blocked(error.to_string()))??;
    ToolCall::parse(&input)
        .map_err(|why| blocked(format!("the input is not a valid tool call: {why}")))
}

/// The name of the system's user. An agent can set `$USER`.
fn user() -> Result<String, CommandFailure> {
    let id = unistd::getuid();
    let user = unistd::User::from_uid(id).map_err(io::Error::from)?;
    // Containers can run as a user without a name.
    Ok(user.map_or_else(|| id.to_string(), |user| user.name))
}

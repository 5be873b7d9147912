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
    authority::{Connection, PATIENCE},
    exit::{CommandFailure, Exit},
    output::{describe::operation, say},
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
pub(super) const BLOCK: Exit = Exit::Usage;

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
    connection: Connection,
}

/// A regular expression whose `.` also fits line ends, since a command can have several lines.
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
struct Call {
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

impl Call {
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

/// Makes a panic end the program with the code that blocks the command. Rust's own code lets it
/// run.
pub(super) fn block_after_panic() {
    panic::set_hook(Box::new(|panic| {
        // If stderr is closed, only the exit code remains.
        let _ = writeln!(io::stderr(), "approval-authority: not executed: {panic}");
        process::exit(BLOCK as i32)
    }));
}

/// Gives every failure the code that blocks the command.
pub(super) fn block(failure: CommandFailure) -> CommandFailure {
    match failure.message() {
        "" => CommandFailure::told(BLOCK),
        why => CommandFailure::new(BLOCK, format!("not executed: {why}")),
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
            self.connection.open_with(|gate| gate.deadline(wait + PATIENCE).wait(wait)).await?;
        let mut asked = Operation::new(self.workspace, ACTION, User::named(user()?)).context(call);
        if !authority.namespace.is_empty() {
            asked = asked.namespace(authority.namespace);
        }
        let asked = asked.ask()?;
        // Never use the tool call's id as the key. The model chooses it, and a repeated key would
        // replay the approval and run the command again.
        let given = authority.gate.request(&asked, &Uuid::new_v4().to_string()).await;
        let given = given.map_err(|fault| CommandFailure::from(fault).at(&authority.server))?;
        let then = match given.obstacle.as_str() {
            "" => given.url.clone(),
            obstacle => format!("It cannot be approved: {}", Visible(obstacle)),
        };
        match answer::read(&asked, given)? {
            Answer::Through(_) => return Ok(()),
            Answer::Pending(approval) => {
                say("Held. Do not repeat it now; go on with something else, or end.");
                say(format!("{} waits for a person. {then}", operation(&approval)).trim_end());
            }
            Answer::Denied(denied) => {
                say("Denied. Do not repeat it; go on with something else, or end.");
                say(&format!("{}: {}", operation(&denied.approval), Visible(denied.reason())));
            }
        }
        Err(CommandFailure::told(BLOCK))
    }
}

/// Reads the agent's call. An agent that does not end its input would run the command after its own
/// timeout.
async fn call() -> Result<Call, CommandFailure> {
    let wrong = |why: String| CommandFailure::new(BLOCK, why);
    let input = timeout(PATIENCE, spawn_blocking(|| io::read_to_string(io::stdin()))).await;
    let input = input.map_err(|_| wrong("the agent's call did not end in time".to_owned()))?;
    let input = input.map_err(|error| wrong(error.to_string()))??;
    Call::parse(&input).map_err(|why| wrong(format!("the input is not a valid tool call: {why}")))
}

/// The name of the system's user. An agent can set `$USER`.
fn user() -> Result<String, CommandFailure> {
    let id = unistd::getuid();
    let user = unistd::User::from_uid(id).map_err(io::Error::from)?;
    // Containers can run as a user without a name.
    Ok(user.map_or_else(|| id.to_string(), |user| user.name))
}

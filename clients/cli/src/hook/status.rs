//! `hook status`: lists the hooks in the agents' settings, and checks them as `install` does.

use std::{io, path::Path};

use approval_api::{escape::Sentence, text_file};
use approval_command::shell::quote;
use clap::{Args, Parser, ValueEnum};
use nix::unistd::{AccessFlags, access};

use super::{
    agent::{Agent, FAIL_CLOSED, HookLine},
    gate::GateArgs,
    install::{binary, check, runs_hook},
    settings::Handler,
};
use crate::{
    authority::ConnectionArgs,
    exit::{CommandFailure, Exit},
    output::paged,
};

const REINSTALL: &str = "run `approvalctl hook install` again";

#[derive(Args)]
#[command(after_help = "\
Reads each agent's user settings, not those of a project. Checks the hook's binary, its options, \
the server, the token and the policy, and requests nothing. Exits with 1 if a check fails, or if \
no hook is installed.

Examples:
  approvalctl hook status")]
pub(super) struct Status {}

/// The arguments of an installed gate.
#[derive(Parser)]
struct Installed {
    #[command(flatten)]
    gate: GateArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Status {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let mut has_hook = false;
        let mut has_problem = false;
        for &agent in Agent::value_variants() {
            let name = agent.name();
            let file = agent.settings_file()?;
            let mut lines = Vec::new();
            let state = match inspect(agent, &file, &mut lines).await {
                Ok(false) if !agent.is_on_this_machine() => continue,
                Ok(false) => "no hook",
                Ok(true) => {
                    has_hook = true;
                    lines.extend(agent.warnings().iter().map(|text| format!("Note: {text}")));
                    "ok"
                }
                Err(failure) => {
                    has_problem = true;
                    lines.push(format!("Problem: {}", failure.message()));
                    "not working"
                }
            };

            let lines = lines.iter().map(|line| format!("  {}\n", Sentence(line)));
            paged(&format!("{name}: {state} ({})\n{}", file.display(), String::from_iter(lines)))?;
        }

        match (has_hook, has_problem) {
            (_, true) => Err(CommandFailure::already_reported(Exit::Failure)),
            (false, false) => Err(problem("no hook is installed; run `approvalctl hook install`")),
            (true, false) => Ok(()),
        }
    }
}

fn problem(why: impl std::fmt::Display) -> CommandFailure {
    CommandFailure::new(Exit::Failure, why)
}

/// Whether the agent has a hook, which then works. Adds the hook's options to `lines`.
async fn inspect(
    agent: Agent,
    file: &Path,
    lines: &mut Vec<String>,
) -> Result<bool, CommandFailure> {
    let text = match text_file::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        read => read?,
    };

    let this_binary = binary()?;
    let is_ours = |command: &str| runs_hook(command, &this_binary);
    let mut gates = agent.format().handlers(&text).map_err(problem)?;
    gates.retain(|handler| {
        let command = handler.command();
        is_ours(command) && !command.contains(" hook report ") && !command.contains(" hook wake ")
    });
    let handler = match &gates[..] {
        [] => return Ok(false),
        [handler] => handler,
        _ => return Err(problem("the hook is installed more than once").with_advice(REINSTALL)),
    };

    let command = handler.command().strip_suffix(FAIL_CLOSED).unwrap_or(handler.command());
    let Installed { gate, connection } =
        parse(command).map_err(|failure| failure.with_advice(REINSTALL))?;
    lines.push(Vec::from_iter(gate.to_arguments().iter().map(|word| quote(word))).join(" "));

    let line = HookLine { command: command.to_owned(), wait: gate.wait };
    let expected = agent.gate_entry(gate.tools.is_some(), line);
    if !Handler::all_in(expected.event, &expected.value).iter().all(|new| handler.includes(new)) {
        let why = "its entry is outdated or was edited, so some calls may run unchecked";
        return Err(problem(why).with_advice(REINSTALL));
    }
    // Changes nothing, but finds what makes the agent ignore its hooks.
    agent.format().replace(&text, &[expected], &is_ours).map_err(problem)?;
    gate.validate()?;
    if gate.tools.is_none() && !gate.shell_only && matches!(agent, Agent::Claude | Agent::Copilot) {
        lines.push(format!("Note: In VS Code, this hook holds every tool, so {REINSTALL}."));
    }

    let authority = connection.open_for_agent().await?;
    lines.push(format!("Server: {}", authority.server));
    check(&gate, &authority).await?;
    Ok(true)
}

fn parse(command: &str) -> Result<Installed, CommandFailure> {
    let words = shlex::split(command).unwrap_or_default();
    let (program, arguments) = words.split_first().ok_or_else(|| problem("a quote is open"))?;
    if access(program.as_str(), AccessFlags::X_OK).is_err() {
        return Err(problem(format!("{program} is not the path of an executable file")));
    }
    Installed::try_parse_from(arguments).map_err(|error| {
        let error = error.to_string();
        problem(error.lines().next().unwrap_or_default().trim_start_matches("error: "))
    })
}

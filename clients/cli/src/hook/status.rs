//! `hook status`: lists the hooks in the agents' settings, and checks them as `install` does.

use approval_api::escape::Sentence;
use approval_command::shell::quote;
use clap::{Args, ValueEnum};
use nix::unistd::{AccessFlags, access};

use super::{
    agent::{Agent, HookLine},
    binary::{binary, runs_hook},
    install::check,
    installed::{self, GateLine, InstalledHooks, problem},
    settings::Handler,
};
use crate::{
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

impl Status {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let mut has_hook = false;
        let mut has_problem = false;
        for &agent in Agent::value_variants() {
            let name = agent.name();
            let file = agent.settings_file()?;
            let mut lines = Vec::new();
            let state = match inspect(agent, &mut lines).await {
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

/// Whether the agent has a hook, which then works. Adds the hook's options to `lines`.
async fn inspect(agent: Agent, lines: &mut Vec<String>) -> Result<bool, CommandFailure> {
    let hooks = InstalledHooks::read(agent)?;
    let Some(handler) = hooks.gate().map_err(advise_reinstall)? else { return Ok(false) };
    check_binary(handler).map_err(advise_reinstall)?;
    let GateLine { gate, connection } = GateLine::of(handler).map_err(advise_reinstall)?;
    lines.push(Vec::from_iter(gate.to_arguments().iter().map(|word| quote(word))).join(" "));

    let line = HookLine { command: installed::command(handler).to_owned(), wait: gate.wait };
    let expected = agent.gate_entry(!gate.tools.is_empty(), line);
    if !Handler::all_in(expected.event, &expected.value).iter().all(|new| handler.includes(new)) {
        let why = "its entry is outdated or was edited, so some calls may run unchecked";
        return Err(advise_reinstall(problem(why)));
    }
    // Changes nothing, but finds what makes the agent ignore its hooks.
    let this_binary = binary()?;
    let is_ours = |command: &str| runs_hook(command, &this_binary);
    agent.format().replace(&hooks.text, &[expected], &is_ours).map_err(problem)?;
    gate.validate()?;
    if gate.tools.is_empty() && !gate.shell_only && matches!(agent, Agent::Claude | Agent::Copilot)
    {
        lines.push(format!("Note: In VS Code, this hook holds every tool, so {REINSTALL}."));
    }

    let authority = connection.open_for_agent().await?;
    lines.push(format!("Server: {}", authority.server));
    check(&gate, &authority).await?;
    Ok(true)
}

fn check_binary(handler: &Handler) -> Result<(), CommandFailure> {
    let program = installed::words(handler)?.into_iter().next().unwrap_or_default();
    access(program.as_str(), AccessFlags::X_OK)
        .map_err(|_| problem(format!("{program} is not the path of an executable file")))
}

fn advise_reinstall(failure: CommandFailure) -> CommandFailure {
    failure.with_advice(REINSTALL)
}

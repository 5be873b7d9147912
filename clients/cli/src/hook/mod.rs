//! `hook`: holds the tool calls of a coding agent until a person has approved them.
//!
//! An agent runs it at three points: `gate` before a tool, `report` after it, and `wake` at the end
//! of a turn. They share a `session` on disk. Only the gate decides anything, so it turns
//! every failure into a refusal, while the other two ignore theirs.

use std::{
    ffi::OsString,
    io::{self, IsTerminal, Write},
    panic, process,
};

use approval_api::next_step::NextStep;
use clap::{Parser, Subcommand, error::ErrorKind};
use serde_json::json;

use super::{
    authority::ConnectionArgs,
    exit::{CommandFailure, Exit},
    output::print_stderr,
    runtime::on_this_thread,
};

pub(crate) mod agent;
mod binary;
pub(crate) mod connect;
mod gate;
mod git;
mod install;
mod installed;
mod message;
mod payload;
mod reason;
mod report;
mod secrets;
mod selection;
mod session;
mod settings;
mod status;
mod wake;

/// The only exit code with which every coding agent skips the call.
const BLOCKING_EXIT: Exit = Exit::Usage;

#[derive(Parser)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    disable_help_subcommand = true,
    after_help = "\
Start with `hook install`. The agent then runs `hook` before a tool call, with the call as JSON \
on stdin. The exit code is 0 only if the call may run. Otherwise it is 2, and the reason is \
shown to the model. Give the agent a requester's token, and keep approvers' tokens away from it.

Examples:
  approvalctl hook install claude --server https://approvals.example.com \\
    --token-file agent.token --workspace prod --user sam
  approvalctl hook test 'git reset --hard'
  approvalctl hook --workspace prod --rules /etc/team-rules.toml --skip infra-apply"
)]
pub struct Hook {
    #[command(subcommand)]
    command: Option<HookCommand>,
    #[command(flatten)]
    gate: Option<gate::GateArgs>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Subcommand)]
enum HookCommand {
    /// Add the hook to a coding agent's settings, or update it.
    Install(Box<install::Install>),
    /// Remove the hook from a coding agent's settings.
    Uninstall(install::Uninstall),
    /// List the installed hooks, and check that they work.
    Status(status::Status),
    /// Show whether a command would be held, and by which rules.
    Test(selection::Test),
    /// Report the result of an approved call. The agent runs this after a tool.
    Report(Box<report::Report>),
    /// Wait for a decision, and resume the agent. The agent runs this at the end of a turn.
    Wake(Box<wake::Wake>),
}

impl Hook {
    pub(super) fn run(self) -> Result<(), CommandFailure> {
        match self.command {
            Some(HookCommand::Install(install)) => on_this_thread(install.run()),
            Some(HookCommand::Uninstall(uninstall)) => uninstall.run(),
            Some(HookCommand::Status(status)) => on_this_thread(status.run()),
            Some(HookCommand::Test(test)) => test.run(),
            Some(HookCommand::Report(report)) => {
                ignore_panics();
                report.run().or_else(ignore)
            }
            Some(HookCommand::Wake(wake)) => {
                ignore_panics();
                wake.run()
            }
            None => run_gate(self.gate, self.connection),
        }
    }
}

fn run_gate(
    gate: Option<gate::GateArgs>,
    connection: ConnectionArgs,
) -> Result<(), CommandFailure> {
    // With Rust's default panic exit code, agents would run the call.
    panic::set_hook(Box::new(|panic| {
        refuse(&cannot_check(panic));
        process::exit(BLOCKING_EXIT as i32)
    }));
    refuse(&match gate.map(|gate| gate.run(connection)) {
        Some(Ok(gate::Verdict::Allow)) => return Ok(()),
        Some(Ok(gate::Verdict::Refuse(reason))) => reason,
        Some(Err(failure)) if failure.exit == Exit::StateChanged => {
            message::not_executed(failure.message(), NextStep::NoWorkaround)
        }
        Some(Err(failure)) => cannot_check(failure.message()),
        None => cannot_check("--workspace is required"),
    });
    Err(CommandFailure::already_reported(BLOCKING_EXIT))
}

/// Makes a panic of `report` or `wake` exit with 0, so that it does not affect the agent.
fn ignore_panics() {
    panic::set_hook(Box::new(|panic| {
        print_stderr(&format!("approvalctl: {panic}"));
        process::exit(0)
    }));
}

/// Exits if the invalid command line is one that an agent runs, because agents give exit codes
/// their own meaning. `arguments` start with the binary's name.
pub fn exit_if_run_by_agent(arguments: &[OsString], error: &clap::Error) {
    let arguments: Vec<_> = arguments.iter().map(|word| word.to_str().unwrap_or("")).collect();
    match arguments[..] {
        [_, "hook", "install" | "uninstall" | "status" | "test", ..] => error.exit(),
        [_, "hook", "-h" | "--help"] => error.exit(),
        [_, "hook", "report" | "wake", ..] => {
            // After a turn, clap's exit code 2 would resume the agent, again and again.
            let _ = error.print();
            process::exit(0)
        }
        [_, "hook", ..] => {
            refuse(&match error.kind() {
                ErrorKind::DisplayHelp => {
                    cannot_check("--help cannot be combined with other arguments")
                }
                _ => cannot_check(error.to_string().trim_end()),
            });
            process::exit(BLOCKING_EXIT as i32)
        }
        _ => {}
    }
}

/// The refusal of a hook that cannot do its work. The model must not repair its own gate.
fn cannot_check(why: impl std::fmt::Display) -> String {
    message::not_executed(why, NextStep::TellUser)
}

/// Prints a refusal in the formats of all agents at once. The caller must then exit with 2.
///
/// It must not have `hookSpecificOutput`, because Copilot CLI 1.0.102 then drops the reason.
fn refuse(reason: &str) {
    let refusal = json!({
        "decision": "block",
        "reason": reason,
        "permissionDecision": "deny",
        "permissionDecisionReason": reason,
        "cancel": true,
        "errorMessage": reason,
        // For the user. Gemini CLI 0.72.0 otherwise shows only "Hook(s) failed", and Claude Code
        // 2.1 only the first line.
        "systemMessage": reason,
    });
    // If the stream is closed, the exit code still refuses the call.
    if !io::stdout().is_terminal() {
        let _ = writeln!(io::stdout(), "{refusal}");
    }
    print_stderr(reason);
}

/// Prints a failure of `report` or `wake`, which must not affect the agent.
fn ignore(failure: CommandFailure) -> Result<(), CommandFailure> {
    failure.report();
    Ok(())
}

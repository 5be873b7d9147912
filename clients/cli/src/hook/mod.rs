//! `hook`: holds the tool calls of a coding agent until a person has approved them.
//!
//! An agent runs it at three points: `gate` before a tool, `report` after it, and `wake` at the end
//! of a turn. They share a `session` on disk. Only the gate decides anything, so it turns
//! every failure into a refusal, while the other two ignore theirs.

use std::{
    ffi::OsString,
    io::{self, IsTerminal, Write},
    panic,
    process::{self, ExitCode},
};

use clap::{Args, Subcommand, error::ErrorKind};
use serde_json::json;

use super::{
    authority::ConnectionArgs,
    exit::{CommandFailure, Exit},
    output::print_stderr,
};

mod agent;
mod changes;
mod gate;
mod install;
mod message;
mod payload;
mod report;
mod session;
mod settings;
mod wake;

/// The only exit code with which every coding agent skips the call.
const BLOCKING_EXIT: Exit = Exit::Usage;

#[derive(Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    disable_help_subcommand = true,
    after_help = "\
Start with `hook install`. The agent then runs `hook` before a tool call, with the call as JSON \
on stdin. The exit code is 0 only if the call may run. Otherwise it is 2, and the reason is \
shown to the model. Give the agent a requester's token, and keep approvers' tokens away from it.

Examples:
  approval-authority hook install claude --server https://approvals.example.com --token-file agent.token --workspace prod
  approval-authority hook --workspace prod --if 'kubectl\\b.*\\bdelete|terraform\\b.*\\b(apply|destroy)'"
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
    /// Report the result of an approved call. The agent runs this after a tool.
    Report(Box<report::Report>),
    /// Wait for a decision, and resume the agent. The agent runs this at the end of a turn.
    Wake(Box<wake::Wake>),
}

impl Hook {
    /// Sets the exit code of a panic, and returns the one for a failure to start.
    pub(super) fn prepare(&self) -> ExitCode {
        match self.command {
            None => {
                // With Rust's default panic exit code, agents would run the call.
                panic::set_hook(Box::new(|panic| {
                    refuse(&not_executed(panic));
                    process::exit(BLOCKING_EXIT as i32)
                }));
                BLOCKING_EXIT.code()
            }
            Some(HookCommand::Report(_) | HookCommand::Wake(_)) => {
                panic::set_hook(Box::new(|panic| {
                    print_stderr(&format!("approval-authority: {panic}"));
                    process::exit(0)
                }));
                ExitCode::SUCCESS
            }
            Some(HookCommand::Install(_) | HookCommand::Uninstall(_)) => Exit::Failure.code(),
        }
    }

    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let refusal = match (self.command, self.gate) {
            (Some(HookCommand::Install(install)), _) => return install.run().await,
            (Some(HookCommand::Uninstall(uninstall)), _) => return uninstall.run(),
            (Some(HookCommand::Report(report)), _) => return report.run().await.or_else(ignore),
            (Some(HookCommand::Wake(wake)), _) => return wake.run().await,
            (None, None) => not_executed("--workspace is required"),
            (None, Some(gate)) => match gate.run(self.connection).await {
                Ok(gate::Verdict::Allow) => return Ok(()),
                Ok(gate::Verdict::Refuse(reason)) => reason,
                Err(failure) => not_executed(failure.message()),
            },
        };
        refuse(&refusal);
        Err(CommandFailure::already_reported(BLOCKING_EXIT))
    }
}

/// Exits if the invalid command line is one that an agent runs, because agents give exit codes
/// their own meaning. `arguments` start with the binary's name.
pub fn exit_if_run_by_agent(arguments: &[OsString], error: &clap::Error) {
    let arguments: Vec<_> = arguments.iter().map(|word| word.to_str().unwrap_or("")).collect();
    match arguments[..] {
        [_, "hook", "install" | "uninstall", ..] => error.exit(),
        [_, "hook", "-h" | "--help"] => error.exit(),
        [_, "hook", "report" | "wake", ..] => {
            // After a turn, clap's exit code 2 would resume the agent, again and again.
            let _ = error.print();
            process::exit(0)
        }
        [_, "hook", ..] => {
            refuse(&match error.kind() {
                ErrorKind::DisplayHelp => {
                    not_executed("--help cannot be combined with other arguments")
                }
                _ => not_executed(error.to_string().trim_end()),
            });
            process::exit(BLOCKING_EXIT as i32)
        }
        _ => {}
    }
}

fn not_executed(why: impl std::fmt::Display) -> String {
    format!("approval-authority: not executed: {why}")
}

/// Prints a refusal in the formats of all agents at once. It must not have `hookSpecificOutput`,
/// because Copilot CLI 1.0.102 then drops the reason.
fn refuse(reason: &str) {
    let refusal = json!({
        "decision": "block",
        "reason": reason,
        "permissionDecision": "deny",
        "permissionDecisionReason": reason,
        "cancel": true,
        "errorMessage": reason,
    });
    // If the streams are closed, the exit code still refuses the call.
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

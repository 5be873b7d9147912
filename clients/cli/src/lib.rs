//! `approvalctl`: the commands for people, scripts and agents.
//!
//! They see only the authority's public API, as any client does, and local files. The commands that
//! need the database or the server's keys are in `approval-authority`.

use std::{ffi::OsString, process::ExitCode};

use approval_command::{
    Program,
    generate::{Completions, Man},
    help,
};
use approval_runtime::logs::{LogFormat, ServerLog};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind};

use self::{
    exit::{CommandFailure, Exit, describe_error, exit_code, report_error},
    output::print_stderr,
    runtime::{on_this_thread, with_worker},
};

mod approve;
mod ask;
mod authority;
mod change;
mod draft;
mod environment;
mod exit;
mod find;
mod github_token;
mod history;
mod hook;
mod login;
mod mcp;
mod namespace_option;
mod observed;
mod output;
mod parent;
mod policy;
mod proxy;
mod require;
mod run;
mod runtime;
mod show;
mod status;
mod stop;
mod v1alpha;
mod verify;
mod wait;
mod workspace;

/// Decide requests for approval, and gate agents, tools and APIs.
#[derive(Parser)]
#[command(
    name = Program::Ctl.name(),
    version,
    after_help = "\
Exit codes of commands that call the authority: 0 success or allowed; 1 failure; 2 usage error; \
3 held for approval; 4 invalid credential; 5 refused by an approver, the policy or a missing \
role; 6 the state has changed; 7 try again. `run` adds 8 and 9.

To run the server, use approval-authority.

Examples:
  approvalctl login https://approvals.example.com
  approvalctl pending
  approvalctl approve payments-staging"
)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Connect this computer's coding agents. Stores their token, installs hooks, and sends a test
    /// request.
    Connect(hook::connect::Connect),
    /// Sign in through your browser.
    Login(login::Login),
    /// Delete the stored login.
    Logout(login::Logout),
    /// Show the server, your roles, pending requests and stops.
    Status(status::Status),
    /// List pending requests, most urgent first. High severity comes first, then the least time
    /// left.
    Pending(history::list::Pending),
    /// Show the details of an approval.
    Show(show::Show),
    /// Approve a pending request.
    Approve(approve::Approve),
    /// Deny a pending request.
    Deny(approve::Deny),
    #[command(flatten)]
    Change(change::ChangeCommand),
    /// Stop operations in an emergency. They stay blocked until someone runs `resume`.
    Stop(stop::Stop),
    /// Resume operations after a stop.
    Resume(stop::Resume),
    /// List active stops.
    Stops(stop::Stops),
    /// Ask for permission to execute an operation once.
    Require(require::Require),
    /// Run a command once it is allowed, and report its result.
    Run(run::Run),
    /// Gate a coding agent's commands and tool calls.
    Hook(hook::Hook),
    /// Gate the tool calls of a stdio MCP server.
    Mcp(mcp::McpArgs),
    /// Gate an HTTP API with a reverse proxy.
    Proxy(Box<proxy::ProxyCommand>),
    /// Show a backend's traffic, with suggested policy changes.
    Observed(observed::Observed),
    /// Check, explain, test, draft and compare policies.
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Create, move, list and delete workspaces.
    #[command(subcommand)]
    Workspace(workspace::WorkspaceCommand),
    /// List approvals and budget uses, or export them as CSV. The newest come first.
    List(history::list::List),
    /// Show events as they happen.
    Watch(history::watch::Watch),
    /// Count requests by action and outcome, with hints.
    Stats(history::stats::Stats),
    /// Verify a receipt offline and print its events. Exit codes: 0 verified, 1 altered, 2 cannot
    /// verify.
    Verify(verify::Verify),
    /// Print the completion script for a shell.
    #[command(after_help = Completions::examples(Program::Ctl))]
    Completions(Completions),
    /// Print the manual page.
    #[command(after_help = Man::examples(Program::Ctl))]
    Man(Man),
}

/// Runs the command in `typed`, whose first word is the binary's name.
pub fn main(typed: &[OsString]) -> ExitCode {
    let arguments = typed.get(1..).unwrap_or_default();
    // The hook runs before every command of an agent, so it skips the definitions of the others.
    if arguments.first().is_some_and(|command| command == "hook")
        && let Ok(hook) = hook::Hook::try_parse_from(arguments)
    {
        return exit_code(hook.run());
    }
    if let Some(pointer) = Program::Ctl.pointer(arguments) {
        print_stderr(&pointer);
        return Exit::Usage.code();
    }
    run(parse(typed))
}

fn run(command: Command) -> ExitCode {
    exit_code(match command {
        Command::Connect(connect) => connect.run(),
        Command::Login(login) => with_worker(login.run()),
        Command::Logout(_) => login::log_out(),
        Command::Status(status) => with_worker(status.run()),
        Command::Pending(pending) => with_worker(pending.run()),
        Command::Show(show) => with_worker(show.run()),
        Command::Approve(approve) => with_worker(approve.run()),
        Command::Deny(deny) => with_worker(deny.run()),
        Command::Change(change) => with_worker(change.run()),
        Command::Stop(stop) => with_worker(stop.run()),
        Command::Resume(resume) => with_worker(resume.run()),
        Command::Stops(stops) => with_worker(stops.run()),
        Command::Require(require) => with_worker(require.run()),
        Command::Run(run) => on_this_thread(run.run()),
        Command::Hook(hook) => hook.run(),
        Command::Observed(observed) => with_worker(observed.run()),
        Command::Workspace(workspace) => with_worker(workspace.run()),
        Command::List(list) => with_worker(list.run()),
        Command::Watch(watch) => with_worker(watch.run()),
        Command::Stats(stats) => with_worker(stats.run()),
        Command::Completions(script) => {
            script.run(CommandLine::command()).map_err(CommandFailure::from)
        }
        Command::Man(man) => man.run(CommandLine::command()).map_err(CommandFailure::from),
        Command::Policy(policy) => return policy.run(),
        Command::Verify(verify) => return verify.run(),
        Command::Mcp(mcp) => return mcp::main(mcp).unwrap_or_else(report_error),
        // A single thread is enough, and saves the wake-ups between cores.
        Command::Proxy(proxy) => {
            let mut log = ServerLog::start(LogFormat::Human);
            return on_this_thread(proxy::run(*proxy)).unwrap_or_else(|error| {
                // Writing to stderr directly would block the exit if nobody reads it.
                log.write_line(&describe_error(&error));
                Exit::Failure.code()
            });
        }
    })
}

/// Parses the command line. For `--help` or invalid arguments, prints a message and exits.
fn parse(typed: &[OsString]) -> Command {
    let matches = help::styled(Program::Ctl, CommandLine::command()).try_get_matches_from(typed);
    let parsed = matches.and_then(|matches| CommandLine::from_arg_matches(&matches));
    let CommandLine { command } = parsed.unwrap_or_else(|error| {
        hook::exit_if_run_by_agent(typed, &error);
        let is_gate = typed.get(1).is_some_and(|command| command == "require" || command == "run");
        let is_help_alone = typed.len() == 3 && (typed[2] == "-h" || typed[2] == "--help");
        if error.kind() == ErrorKind::DisplayHelp && is_gate && !is_help_alone {
            // `require "$WORKSPACE" ACTION && delete` must not delete a workspace whose name begins
            // with -h, and `run` must not seem to have succeeded.
            let why = "--help cannot be combined with other arguments, so nothing was requested; \
                 with `require`, write -- before a WORKSPACE that can begin with -";
            CommandLine::command().error(ErrorKind::ArgumentConflict, why).exit()
        }
        error.exit()
    });
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_every_command_with_examples_that_work_when_pasted() {
        assert_eq!(help::problems(Program::Ctl, &CommandLine::command()), [""; 0]);
    }
}

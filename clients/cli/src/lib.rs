//! The commands that call the authority, for people and scripts.
//!
//! They see only the public API, as any client does. The binary `approval-authority` includes them
//! alongside the operator's commands.

use std::process::ExitCode;

use clap::Subcommand;

pub use self::environment::system_user;
use self::exit::{CommandFailure, Exit, exit_code};

mod approve;
mod ask;
pub mod authority;
mod change;
mod environment;
pub mod exit;
mod export;
mod find;
pub mod hook;
mod list;
mod login;
mod observed;
pub mod output;
pub mod private_file;
mod require;
mod show;
mod stats;
mod status;
mod stop;
pub mod table;
pub mod wait;
mod watch;

/// A command that calls the authority.
#[derive(Subcommand)]
pub enum Command {
    /// Sign in through your browser.
    Login(login::Login),
    /// Delete the stored login.
    Logout(login::Logout),
    /// Show the server, your roles, and what is pending or stopped.
    Status(status::Status),
    /// List pending requests, most urgent first. High severity comes first, then the least time
    /// left.
    Pending(list::Pending),
    /// List approvals and budget uses, or export them as CSV. The newest come first.
    List(list::List),
    /// Count requests by action and outcome, with hints.
    Stats(stats::Stats),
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
    /// Show events as they happen.
    Watch(watch::Watch),
    /// Show a backend's traffic, with suggested policy changes.
    Observed(observed::Observed),
    /// Ask for permission to execute an operation once.
    Require(require::Require),
    /// Gate a coding agent's commands and tool calls.
    Hook(hook::Hook),
}

impl Command {
    /// Call this first, even before starting a runtime. Returns the exit code to use if the command
    /// cannot start.
    pub fn prepare(&self) -> ExitCode {
        if let Self::Hook(hook) = self {
            return hook.prepare();
        }
        Exit::Failure.code()
    }
}

/// Runs a command and explains its failure.
pub async fn main(command: Command) -> ExitCode {
    exit_code(run(command).await)
}

async fn run(command: Command) -> Result<(), CommandFailure> {
    match command {
        Command::Login(login) => login.run().await,
        Command::Logout(_) => login::log_out(),
        Command::Status(status) => status.run().await,
        Command::Pending(pending) => pending.run().await,
        Command::List(list) => list.run().await,
        Command::Stats(stats) => stats.run().await,
        Command::Show(show) => show.run().await,
        Command::Approve(approve) => approve.run().await,
        Command::Deny(deny) => deny.run().await,
        Command::Change(change) => change.run().await,
        Command::Stop(stop) => stop.run().await,
        Command::Resume(resume) => resume.run().await,
        Command::Stops(stops) => stops.run().await,
        Command::Watch(watch) => watch.run().await,
        Command::Observed(observed) => observed.run().await,
        Command::Require(require) => require.run().await,
        Command::Hook(hook) => hook.run().await,
    }
}

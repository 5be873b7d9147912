//! `policy`: the commands for the author of a policy file.

use std::{path::PathBuf, process::ExitCode};

use clap::Subcommand;

use crate::{
    exit::{exit_code, report_error},
    runtime::{on_this_thread, with_worker},
};

mod check;
mod compare;
mod config;
mod draft;
mod explain;
mod test;

#[derive(Subcommand)]
pub(crate) enum PolicyCommand {
    /// Validate a policy, and print a summary or all its errors.
    #[command(after_help = "\
Examples:
  approvalctl policy check policy.toml
  approvalctl policy check --config approval-authority.toml")]
    Check {
        /// The policy file [default: policy.file from the configuration]
        #[arg(required_unless_present = "config")]
        file: Option<PathBuf>,
        /// Also check that this configuration has what the policy needs. The server checks the rest
        /// of it when it starts.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Show what a policy does with an operation or HTTP request. Needs no server.
    #[command(after_help = "\
Examples:
  approvalctl policy explain --action refund --workspace w1 \\
    --context '{\"amount\": 2000, \"currency\": \"EUR\"}'
  approvalctl policy explain --policy new.toml DELETE /workspaces/w1
  approvalctl policy explain POST /mcp --body @call.json")]
    Explain(Box<explain::ExplainArgs>),
    /// Test a policy against examples with expected outcomes. Needs no server.
    ///
    /// Exits with 1 if a test fails or a file is invalid. docs/guides/test-a-policy.md lists the
    /// keys of a test.
    #[command(after_help = "\
Examples:
  approvalctl policy test policy.toml policy-tests.toml")]
    Test(test::TestArgs),
    /// Print a backend for the policy that allows reads and holds writes.
    Draft(draft::DraftArgs),
    /// List past requests that a new policy would treat differently.
    Compare(Box<compare::Compare>),
}

impl PolicyCommand {
    pub(crate) fn run(self) -> ExitCode {
        let done = match self {
            Self::Check { file, config } => check::check(file.as_deref(), config.as_deref()),
            Self::Explain(arguments) => explain::run(*arguments),
            Self::Test(arguments) => test::run(&arguments),
            Self::Draft(arguments) => on_this_thread(draft::run(arguments)),
            Self::Compare(compare) => return exit_code(with_worker(compare.run())),
        };
        done.map_or_else(report_error, |()| ExitCode::SUCCESS)
    }
}

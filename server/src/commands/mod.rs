//! The commands of `approval-authority`: those that need the database, or the server's
//! configuration and keys.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use approval_api::names::Namespace;
use approval_command::{
    Program,
    files::FileErrors,
    generate::{Completions, Man},
    help,
};
use approval_core::error::Error;
use approval_runtime::logs::{self, LogFormat};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind};
use futures_util::FutureExt;
use tokio::runtime::Runtime;

use self::init::templates::CONFIG_FILE;
use crate::{config, config::warn_of_ignored_variables};

/// Like `println!`, but it does not panic: see [`output`].
macro_rules! print_line {
    ($($text:tt)*) => {
        $crate::commands::output::print(format_args!("{}\n", format_args!($($text)*)))
    };
}

mod backup;
mod dev;
mod edit;
mod erase;
mod evidence;
mod files;
mod health;
mod init;
mod installation;
mod migrate;
mod new_history;
mod notify;
mod open_store;
mod output;
mod owner_stops;
mod passkeys;
mod person;
mod qr_code;
mod reload;
mod removals;
mod serve;
mod token;

/// clap's exit code for an invalid command line.
const USAGE_EXIT_CODE: u8 = 2;

/// Run and maintain the authority, which holds destructive operations for approval.
#[derive(Parser)]
#[command(
    version,
    after_help = "\
To decide requests, gate agents and check policies, use approvalctl.

Examples:
  approval-authority dev
  approval-authority serve --config approval-authority.toml"
)]
struct CommandLine {
    /// The configuration file [default: approval-authority.toml]
    #[arg(long, global = true, value_name = "FILE", display_order = 100)]
    config: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Try the service locally. Starts a private PostgreSQL, with a sample policy and tokens for a
    /// backend and two people.
    #[command(after_help = "Examples:\n  approval-authority dev --listen 127.0.0.1:50052")]
    Dev(dev::DevArgs),
    /// Set up an installation in the current directory. Writes the configuration, policy, tokens,
    /// keys and a Caddyfile.
    #[command(after_help = "\
Examples:
  approval-authority init https://approvals.example.com \\
    --approver alice --approver bob")]
    Init(init::InitArgs),
    /// Run the service.
    #[command(
        after_help = "Examples:\n  approval-authority serve --config approval-authority.toml"
    )]
    Serve,
    /// Reload the local server's policy and tokens. Checks the files first, and fails unless the
    /// server confirms the new policy. Prints which backends are enforced. If this directory has no
    /// configuration, it reloads the server of `dev`. A change of the configuration file itself
    /// needs a restart.
    #[command(
        after_help = "Examples:\n  approval-authority reload --config approval-authority.toml"
    )]
    Reload,
    /// Upgrade the database schema to this version.
    #[command(after_help = "\
Examples:
  approval-authority migrate --config approval-authority.toml --status
  approval-authority migrate --new-history")]
    Migrate(migrate::MigrateArgs),
    /// Save the database, the configuration and the keys in one file. The server may be running or
    /// stopped. The file holds all secrets.
    #[command(after_help = "Examples:\n  approval-authority backup ~/approvals-backup.tar.gz")]
    Backup(backup::BackupArgs),
    /// Restore a backup into an empty database. Cancels its open approvals, ends its sessions,
    /// counts budgets as used up, and stops every namespace until `force-resume --restore`. The
    /// archive's files are created next to the configuration file, unless they exist.
    #[command(after_help = "Examples:\n  approval-authority restore ~/approvals-backup.tar.gz")]
    Restore(backup::restore::RestoreArgs),
    /// Add or remove an approver and their agent.
    #[command(subcommand)]
    Person(person::PersonCommand),
    /// Invite people, and list or remove their passkeys.
    #[command(subcommand)]
    Passkeys(passkeys::PasskeysCommand),
    /// Resume from a stop when no approver or admin can. Needs the schema owner's login, and is
    /// recorded in the event log.
    #[command(after_help = "\
Examples:
  approval-authority force-resume --restore --reason \"the restore is complete\"
  approval-authority force-resume 2233aabb --reason \"no approver is left\"")]
    ForceResume(owner_stops::ForceResume),
    /// Check whether the local server is ready. Exits with 0 if it is, and with 1 otherwise.
    #[command(
        after_help = "Examples:\n  approval-authority health --config approval-authority.toml"
    )]
    Health {
        /// How long to wait for a response, in seconds.
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=60))]
        timeout: u64,
    },
    /// Create tokens.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Write a receipt for an approval. It proves who requested it, who decided, and the outcome.
    /// `approvalctl verify` checks it.
    #[command(
        after_help = "Examples:\n  approval-authority receipt 0198c2b4-5c1e-7d10-b7a4-3f6a2940856b"
    )]
    Receipt(evidence::ReceiptArgs),
    /// Verify that no event or approval was altered. Exit codes: 0 verified, 1 altered or
    /// unsigned, 2 cannot verify, 3 verified with limits.
    #[command(
        after_help = "Examples:\n  approval-authority audit\n  approval-authority audit --seen receipt.json"
    )]
    Audit(evidence::AuditArgs),
    /// Erase a closed approval, a budget use or a whole namespace. Removes names, reasons and
    /// contexts, but all proofs stay valid. Needs the schema owner's login.
    #[command(
        after_help = "Examples:\n  approval-authority erase 0198c2b4-5c1e-7d10-b7a4-3f6a2940856b\n  approval-authority erase --namespace acme --all"
    )]
    Erase(erase::EraseArgs),
    /// Create signing keys for `[evidence]`.
    #[command(subcommand)]
    Key(KeyCommand),
    /// Test notification endpoints, and replay events.
    #[command(subcommand)]
    Notify(NotifyCommand),
    /// Print the completion script for a shell.
    #[command(after_help = Completions::examples(Program::Server))]
    Completions(Completions),
    /// Print the manual page.
    #[command(after_help = Man::examples(Program::Server))]
    Man(Man),
}

#[derive(Subcommand)]
enum NotifyCommand {
    /// Send a test message to an endpoint.
    #[command(after_help = "Examples:\n  approval-authority notify test on-call")]
    Test {
        /// The name of the endpoint.
        name: String,
        /// For direct messages in Slack: the e-mail address of the member who gets the test.
        #[arg(long, value_name = "ADDRESS")]
        to: Option<String>,
    },
    /// Replay events to an endpoint. Without --from, retry the next event now, even if the receiver
    /// refused it.
    #[command(after_help = "Examples:\n  approval-authority notify replay audit --from 1200")]
    Replay {
        /// The name of the endpoint.
        name: String,
        /// The first revision to send. A revision after the next undelivered one skips events.
        #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
        from: Option<i64>,
        /// The namespace of the revision [default: default]
        #[arg(long, value_parser = |name: &str| Namespace::parse(name))]
        namespace: Option<Namespace>,
    },
}

#[derive(Subcommand)]
enum KeyCommand {
    /// Write a new private key to a file, and print its public key. Share the public key with
    /// anyone who verifies receipts.
    #[command(
        after_help = "Examples:\n  approval-authority key new approvals.example.com evidence.key"
    )]
    New {
        /// The name of the authority, which appears in every checkpoint.
        name: String,
        /// The file to create.
        file: PathBuf,
    },
}

#[derive(Subcommand)]
enum TokenCommand {
    /// Generate a token, and print it with its entry for tokens.toml.
    #[command(after_help = "\
Examples:
  approval-authority token new workspace-server
  approval-authority token new alice --group org-admins --token-file alice.token")]
    New {
        /// The owner of the token. The principal is tokens:SUBJECT.
        subject: String,
        /// A group, which policy.toml refers to as tokens:GROUP; can be repeated.
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
        /// Write the token to this new file, and print only the entry.
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
    },
}

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    let typed = config::command_line();
    if let Some(pointer) = Program::Server.pointer(typed.get(1..).unwrap_or_default()) {
        eprintln!("{pointer}");
        return USAGE_EXIT_CODE.into();
    }

    let matches = help::styled(Program::Server, CommandLine::command()).get_matches_from(typed);
    let CommandLine { config, command } =
        CommandLine::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    if config.is_some() && matches!(command, Command::Dev(_) | Command::Init(_)) {
        let why = "`dev` and `init` write their own configuration, so they do not take --config";
        CommandLine::command().error(ErrorKind::ArgumentConflict, why).exit()
    }
    let config = config.unwrap_or_else(|| default_config(&command));

    // For `serve`, the configuration sets the log's format.
    if !matches!(command, Command::Serve) {
        logs::init(LogFormat::Human);
        warn_of_ignored_variables();
    }

    let done = match command {
        Command::Dev(arguments) => in_runtime(dev::run(arguments)),
        Command::Init(arguments) => in_runtime(init::run(arguments)),
        Command::Serve => return serve::main(&config),
        Command::Reload => in_runtime(reload::run(&config)),
        Command::Migrate(arguments) => in_runtime(migrate::run(arguments, &config)),
        Command::Backup(arguments) => in_runtime(backup::run(arguments, &config)),
        Command::Restore(arguments) => in_runtime(backup::restore::run(arguments, &config)),
        Command::Person(command) => in_runtime(person::run(command, &config)),
        Command::Passkeys(command) => in_runtime(passkeys::run(command, &config)),
        Command::ForceResume(arguments) => {
            in_runtime(owner_stops::force_resume(arguments, &config))
        }
        Command::Health { timeout } => in_runtime(health::run(config, timeout)),
        Command::Token(TokenCommand::New { subject, groups, token_file }) => {
            token::new(&subject, &groups, token_file.as_deref())
        }
        Command::Key(KeyCommand::New { name, file }) => evidence::new_key(&name, &file),
        Command::Erase(arguments) => in_runtime(erase::run(arguments, &config)),
        Command::Receipt(arguments) => in_runtime(evidence::receipt(arguments, &config)),
        Command::Audit(arguments) => {
            let outcome = in_runtime(async { Ok(evidence::audit(arguments, &config).await) });
            // Its exit code 1 means that the log was altered.
            return match (outcome, output::check()) {
                (Ok(ExitCode::SUCCESS), Err(lost)) => evidence::cannot_verify(&lost),
                (outcome, _) => outcome.unwrap_or_else(report_error),
            };
        }
        Command::Notify(NotifyCommand::Test { name, to }) => {
            in_runtime(notify::test(&config, &name, to.as_deref()))
        }
        Command::Notify(NotifyCommand::Replay { name, from, namespace }) => {
            in_runtime(notify::replay(&config, &name, namespace, from))
        }
        Command::Completions(script) => script.run(CommandLine::command()).map_err(Into::into),
        Command::Man(man) => man.run(CommandLine::command()).map_err(Into::into),
    };

    done.and_then(|()| output::check()).map_or_else(report_error, |()| ExitCode::SUCCESS)
}

/// The configuration file without `--config`. Commands that change data never fall back to that of
/// `dev`.
fn default_config(command: &Command) -> PathBuf {
    let file = match command {
        Command::Reload => reload::find_config(),
        Command::Receipt(_)
        | Command::Audit(_)
        | Command::Health { .. }
        | Command::Notify(NotifyCommand::Test { .. })
        | Command::Passkeys(passkeys::PasskeysCommand::List { .. })
            if !Path::new(CONFIG_FILE).exists() =>
        {
            config::dev_config_file()
        }
        _ => None,
    };
    file.unwrap_or_else(|| CONFIG_FILE.into())
}

/// Prints an error and returns the exit code for it.
fn report_error(error: anyhow::Error) -> ExitCode {
    // Unlike `eprintln!`, this does not panic on a full disk.
    let _ = writeln!(io::stderr(), "{}", describe_error(&error));
    ExitCode::FAILURE
}

fn describe_error(error: &anyhow::Error) -> String {
    if error.is::<FileErrors>() {
        // Each of these errors names its file.
        error.to_string()
    } else {
        format!("approval-authority: {}", with_causes(error))
    }
}

/// An error and its causes, on one line. The API's errors promise that "this attempt changed
/// nothing". That is left out, because a command has several steps, and earlier ones have taken
/// effect.
fn with_causes(error: &anyhow::Error) -> String {
    let messages = error.chain().map(|cause| match cause.downcast_ref() {
        Some(Error::StoreUnavailable | Error::TimedOut) => "the database is unavailable".to_owned(),
        Some(Error::StoreFull) => "the database is out of disk space".to_owned(),
        _ => cause.to_string(),
    });
    messages.collect::<Vec<_>>().join(": ")
}

fn in_runtime<T>(command: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = Runtime::new()?;
    // Otherwise the scheduler would be compiled once for each command.
    let done = runtime.block_on(command.boxed_local());
    // Exits without waiting for a thread that still reads from a pipe.
    runtime.shutdown_background();
    done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_every_command_with_examples_that_work_when_pasted() {
        assert_eq!(help::problems(Program::Server, &CommandLine::command()), [""; 0]);
    }
}

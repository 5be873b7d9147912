//! The subcommands of the binary.

use std::{path::PathBuf, process::ExitCode};

use approval_api::names::Namespace;
use approval_cli::exit;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind};
use tokio::runtime;
use uuid::Uuid;

use self::files::FileErrors;
use crate::config::{self, LogFormat};

/// Prints a line. It is not an error if the pipe is closed, as in `audit | true`.
macro_rules! print_line {
    ($($text:tt)*) => {
        drop(std::io::Write::write_fmt(&mut std::io::stdout(), format_args!("{}\n", format_args!($($text)*))))
    };
}

mod backup;
mod check_call;
mod compare;
mod dev;
mod draft;
mod evidence;
mod explain;
mod explain_budgets;
mod explain_operation;
mod files;
mod generate;
mod health;
mod help;
mod init;
mod logs;
mod mcp;
mod migrate;
mod notify;
mod open_store;
mod owner_stops;
mod passkeys;
mod policy;
pub mod postgres;
mod proxy;
mod serve;
mod token;

/// Require a person's approval for destructive operations.
#[derive(Parser)]
#[command(
    version,
    after_help = "\
Exit codes of commands that call the authority: 0 success or allowed; 1 failure; 2 usage error; \
3 held for approval; 4 invalid credential; 5 refused by an approver, the policy or a missing \
role; 6 the state has changed; 7 try again.

Examples:
  approval-authority dev
  approval-authority pending
  approval-authority approve payments-staging"
)]
struct CommandLine {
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
  approval-authority init https://approvals.example.com --approver alice --approver bob")]
    Init(init::InitArgs),
    /// Run the service.
    #[command(
        after_help = "Examples:\n  approval-authority serve --config approval-authority.toml"
    )]
    Serve {
        /// The configuration file.
        #[arg(long, default_value = "approval-authority.toml")]
        config: PathBuf,
    },
    /// Upgrade the database schema to this version.
    #[command(after_help = "\
Examples:
  approval-authority migrate --config approval-authority.toml --status
  approval-authority migrate --new-history --stopped")]
    Migrate(migrate::MigrateArgs),
    /// Save the database, the configuration and the keys in one file. The server may be running or
    /// stopped. The file holds all secrets.
    #[command(after_help = "Examples:\n  approval-authority backup ~/approvals-backup.tar.gz")]
    Backup(backup::BackupArgs),
    /// Restore a backup into an empty database. Cancels its open approvals, ends its sessions, and
    /// counts budgets as used up. Existing files are kept.
    #[command(after_help = "Examples:\n  approval-authority restore ~/approvals-backup.tar.gz")]
    Restore(backup::restore::RestoreArgs),
    /// Invite a person to create a passkey. Prints a link and a QR code that work once, within 24
    /// hours. Needs the schema owner's login.
    #[command(after_help = "Examples:\n  approval-authority invite alice")]
    Invite(passkeys::InviteArgs),
    /// List and remove passkeys and invitations.
    #[command(subcommand)]
    Passkeys(passkeys::PasskeysCommand),
    /// Resume from a stop when no approver or admin can. Needs the schema owner's login, and is
    /// recorded in the event log.
    #[command(
        after_help = "Examples:\n  approval-authority force-resume 2233aabb --reason \"no approver is \
             available\""
    )]
    ForceResume(owner_stops::ForceResume),
    /// Check whether the local server is ready. Exits with 0 if it is, and with 1 otherwise.
    #[command(
        after_help = "Examples:\n  approval-authority health --config approval-authority.toml"
    )]
    Health {
        /// The configuration file.
        #[arg(long, default_value = "approval-authority.toml")]
        config: PathBuf,
        /// How long to wait for a response, in seconds.
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=60))]
        timeout: u64,
    },
    /// Draft and check policies.
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// Show what the policy does with an operation or HTTP request. Needs no server.
    #[command(after_help = "\
Examples:
  approval-authority explain --action refund --workspace w1 --context '{\"amount\": 2000, \"currency\": \"EUR\"}'
  approval-authority explain DELETE /workspaces/w1
  approval-authority explain POST /mcp --body @call.json")]
    Explain(explain::ExplainArgs),
    /// Create tokens.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Write or verify a receipt for an approval. A receipt proves who requested it, who decided,
    /// and the outcome.
    #[command(
        after_help = "Examples:\n  approval-authority receipt 0198c2b4-5c1e-7d10-b7a4-3f6a2940856b"
    )]
    Receipt(evidence::ReceiptArgs),
    /// Verify that no event or approval was altered. Exit codes: 0 verified, 1 altered, 2 cannot
    /// verify, 3 verified with limits.
    #[command(
        after_help = "Examples:\n  approval-authority audit\n  approval-authority audit --seen receipt.json"
    )]
    Audit(evidence::AuditArgs),
    /// Erase the details of a closed approval or a budget use. Removes its names, reasons and
    /// context, but all proofs stay valid. Needs the schema owner's login.
    #[command(
        after_help = "Examples:\n  approval-authority erase 0198c2b4-5c1e-7d10-b7a4-3f6a2940856b"
    )]
    Erase {
        /// The full id of the approval or budget use, as in `list --output csv`.
        id: Uuid,
        /// The namespace of the approval.
        #[arg(long, default_value = "default", value_parser = |name: &str| Namespace::parse(name))]
        namespace: Namespace,
        /// The configuration file.
        #[arg(long, default_value = "approval-authority.toml")]
        config: PathBuf,
    },
    /// Create signing keys for `[evidence]`.
    #[command(subcommand)]
    Key(KeyCommand),
    /// Test notification endpoints, and replay events.
    #[command(subcommand)]
    Notify(NotifyCommand),
    #[command(flatten)]
    People(Box<approval_cli::Command>),
    /// Gate the tool calls of a stdio MCP server.
    Mcp(Box<mcp::McpArgs>),
    /// Gate an HTTP API with a reverse proxy.
    Proxy(Box<proxy::ProxyArgs>),
    /// Print the completion script for a shell.
    Completions(generate::Completions),
    /// Print the manual page.
    Man(generate::Man),
}

#[derive(Subcommand)]
enum NotifyCommand {
    /// Send a test message to an endpoint.
    #[command(after_help = "Examples:\n  approval-authority notify test on-call")]
    Test {
        /// The name of the endpoint.
        name: String,
        /// The configuration file.
        #[arg(long, default_value = "approval-authority.toml")]
        config: PathBuf,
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
        /// The namespace of the revision.
        #[arg(long, default_value = "default", value_parser = |name: &str| Namespace::parse(name))]
        namespace: Namespace,
        /// The configuration file.
        #[arg(long, default_value = "approval-authority.toml")]
        config: PathBuf,
    },
}

#[derive(Subcommand)]
enum PolicyCommand {
    /// Validate a policy, and print a summary or all its errors.
    #[command(after_help = "\
Examples:
  approval-authority policy check policy.toml
  approval-authority policy check --config approval-authority.toml")]
    Check {
        /// The policy file [default: policy.file from the configuration]
        #[arg(required_unless_present = "config")]
        file: Option<PathBuf>,
        /// Also check that this configuration has what the policy needs.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// List past requests that a new policy would treat differently.
    Compare(Box<compare::Compare>),
    /// Print a backend for the policy, from an OpenAPI description or the tools of an MCP server.
    Draft(draft::DraftArgs),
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
  approval-authority token new alice --group org-admins")]
    New {
        /// The owner of the token. The principal is tokens:SUBJECT.
        subject: String,
        /// A group, which policy.toml refers to as tokens:GROUP; can be repeated.
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
    },
}

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    let command = parse().command;
    match command {
        // The configuration sets the log's format.
        Command::Serve { .. } => {}
        // These commands print text for people and have no log.
        Command::People(_)
        | Command::Policy(PolicyCommand::Compare(_))
        | Command::Mcp(_)
        | Command::Completions(_)
        | Command::Man(_) => {}
        _ => logs::init(LogFormat::Human),
    }
    let done = match command {
        Command::Dev(arguments) => in_runtime(dev::run(arguments)),
        Command::Init(arguments) => in_runtime(init::run(arguments)),
        Command::Serve { config } => in_runtime(serve::run(config)),
        Command::Migrate(arguments) => in_runtime(migrate::run(arguments)),
        Command::Backup(arguments) => in_runtime(backup::run(arguments)),
        Command::Restore(arguments) => in_runtime(backup::restore::run(arguments)),
        Command::Invite(arguments) => in_runtime(passkeys::invite(arguments)),
        Command::Passkeys(command) => in_runtime(passkeys::run(command)),
        Command::ForceResume(arguments) => in_runtime(owner_stops::force_resume(arguments)),
        Command::Health { config, timeout } => in_runtime(health::run(config, timeout)),
        Command::Policy(PolicyCommand::Check { file, config }) => {
            policy::check(file.as_deref(), config.as_deref())
        }
        Command::Policy(PolicyCommand::Compare(compare)) => {
            return in_runtime_with_exit_code(async { exit::exit_code(compare.run().await) });
        }
        Command::Policy(PolicyCommand::Draft(arguments)) => in_runtime(draft::run(arguments)),
        Command::Explain(arguments) => in_runtime(explain::run(arguments)),
        Command::Token(TokenCommand::New { subject, groups }) => token::new(&subject, &groups),
        Command::Key(KeyCommand::New { name, file }) => evidence::new_key(&name, &file),
        Command::Erase { id, namespace, config } => {
            in_runtime(evidence::erase(id, &namespace, &config))
        }
        Command::Receipt(arguments) => {
            return in_runtime_with_exit_code(evidence::receipt(arguments));
        }
        Command::Audit(arguments) => return in_runtime_with_exit_code(evidence::audit(arguments)),
        Command::Notify(NotifyCommand::Test { name, config }) => {
            in_runtime(notify::test(&config, &name))
        }
        Command::Notify(NotifyCommand::Replay { name, from, namespace, config }) => {
            in_runtime(notify::replay(&config, &name, &namespace, from))
        }
        Command::People(command) => {
            let startup_failure_code = command.prepare();
            let runtime = match *command {
                // It runs before every command of an agent, and threads take time to start.
                approval_cli::Command::Hook(_) => runtime::Builder::new_current_thread(),
                _ => runtime::Builder::new_multi_thread(),
            };
            let done = block_on(runtime, async { Ok(approval_cli::main(*command).await) });
            return done.unwrap_or_else(|error| {
                report_error(error);
                startup_failure_code
            });
        }
        Command::Mcp(arguments) => return mcp::main(*arguments).unwrap_or_else(report_error),
        Command::Proxy(arguments) => {
            // A single thread is enough, and saves the wake-ups between cores.
            let done = block_on(runtime::Builder::new_current_thread(), proxy::run(*arguments));
            return done.unwrap_or_else(report_error);
        }
        Command::Completions(completions) => return exit::exit_code(completions.run()),
        Command::Man(man) => return exit::exit_code(man.run()),
    };
    done.map_or_else(report_error, |()| ExitCode::SUCCESS)
}

/// Prints an error and returns the exit code for it.
fn report_error(error: anyhow::Error) -> ExitCode {
    if error.is::<FileErrors>() {
        // Each of these errors names its file.
        eprintln!("{error}");
    } else {
        eprintln!("approval-authority: {error:#}");
    }
    ExitCode::FAILURE
}

/// Parses the command line. For `--help` or invalid arguments, it prints a message and exits.
fn parse() -> CommandLine {
    let typed = config::command_line();
    let matches = help::with_groups(CommandLine::command()).try_get_matches_from(&typed);
    matches.and_then(|matches| CommandLine::from_arg_matches(&matches)).unwrap_or_else(|error| {
        approval_cli::hook::exit_if_run_by_agent(&typed, &error);
        let is_gate = typed.get(1).is_some_and(|command| command == "require");
        let is_help_alone = typed.len() == 3 && (typed[2] == "-h" || typed[2] == "--help");
        if error.kind() == ErrorKind::DisplayHelp && is_gate && !is_help_alone {
            // `require "$WORKSPACE" ACTION && delete` must not delete a workspace whose name begins
            // with -h.
            let why = "--help cannot be combined with other arguments, so nothing was requested; \
                 write -- before a WORKSPACE that can begin with -";
            CommandLine::command().error(ErrorKind::ArgumentConflict, why).exit()
        }
        error.exit()
    })
}

/// Runs a command that chooses its own exit code.
fn in_runtime_with_exit_code(command: impl Future<Output = ExitCode>) -> ExitCode {
    in_runtime(async { Ok(command.await) }).unwrap_or_else(report_error)
}

fn in_runtime<T>(command: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    block_on(runtime::Builder::new_multi_thread(), command)
}

fn block_on<T>(
    mut runtime: runtime::Builder,
    command: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let runtime = runtime.enable_all().build()?;
    let done = runtime.block_on(command);
    // Exits without waiting for a thread that still reads from a pipe.
    runtime.shutdown_background();
    done
}

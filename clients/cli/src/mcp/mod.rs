//! `mcp`: starts an MCP server that speaks stdio, and asks the authority about each tool call.
//!
//! ```text
//! client ── stdin ──▶ session ── what may pass ──▶ server
//!    ▲                 │   ▲                         │
//!    │◀── refusals ────┘   └── results, schemas ─────┤
//!    └───────────── server_output, unchanged ◀───────┘
//! ```

use std::{
    ffi::OsString,
    fs::File,
    io::{self, BufReader, Write},
    os::unix::process::ExitStatusExt,
    process::{ExitCode, ExitStatus, Stdio},
    sync::Arc,
    thread,
    time::Duration,
};

use anyhow::{Context, Result};
use approval_api::names::OnBehalfOf;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::AsyncWriteExt,
    process::{Child, ChildStdin, Command},
    signal::unix::{SignalKind, signal},
    sync::{mpsc, oneshot},
    time::timeout,
};
use tonic::codegen::Bytes;

use self::{check::Checker, session::Session};
use crate::{
    authority::ConnectionArgs,
    environment::CREDENTIAL_VARIABLES,
    exit::{CommandFailure, Exit, exit_code},
    runtime::on_this_thread,
};

mod backlog;
mod check;
mod client_input;
mod connection;
mod held_tasks;
mod intercept;
mod json_fields;
mod permit;
mod response;
mod schemas;
mod server_output;
mod session;
mod task_extension;
mod tasks;

/// How long the server's output is still copied after its exit. A process that it has left behind
/// can keep the pipe open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the last checks and reports may take. A client that reads nothing blocks our responses.
const FINISH_TIMEOUT: Duration = Duration::from_secs(15);

/// The default on Linux, so that one read can empty the pipe.
const PIPE_CAPACITY_BYTES: usize = 64 * 1024;

#[derive(clap::Args)]
#[command(after_help = "\
Put this command in front of the server's command in your MCP client's settings. The backend's \
tools in the policy define which calls need approval. Give it a requester's token; it never uses the \
token from `login`. It exits with the server's exit code.

Examples:
  approvalctl mcp --backend files --token-file agent.token --user sam \\
    -- npx -y @modelcontextprotocol/server-filesystem /srv/shop")]
pub(super) struct McpArgs {
    /// The person that the client acts for, by the name or address that they approve with
    /// [required]
    #[arg(long, value_name = "NAME", value_parser = |name: &str| OnBehalfOf::parse(name))]
    user: Option<OnBehalfOf>,
    /// The policy's backend whose tools apply
    #[arg(long, value_name = "NAME")]
    backend: String,
    /// How long a held call waits for a decision, before it fails or becomes a task. The client's
    /// own timeout must be 15 s longer.
    #[arg(long, value_name = "DURATION", value_parser = crate::wait::up_to_a_day, default_value = "45s")]
    wait: Duration,
    /// The server's command and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(super) fn main(arguments: McpArgs) -> Result<ExitCode> {
    // `Session` relies on the single thread: no cancellation can occur between its last check of a
    // call and forwarding it.
    on_this_thread(run(arguments))
}

async fn run(arguments: McpArgs) -> Result<ExitCode> {
    let McpArgs { user, backend, wait, command, connection } = arguments;
    // The system user is no default: for a name such as `root`, the agent's owner could approve.
    let Some(user) = user else {
        let why = "--user is required: add it before `--`, with the name or address that the \
                   agent's owner approves with";
        return Ok(exit_code(Err(CommandFailure::new(Exit::Usage, why))));
    };

    let authority = match connection.open_for_agent().await {
        Ok(authority) => authority,
        Err(failure) => return Ok(exit_code(Err(failure))),
    };
    let session = Arc::new(Session::new(Checker::new(authority, user, backend), wait));

    let mut server = start(&command)?;
    let input = server.stdin.take().context("the server has no stdin")?;
    let output = server.stdout.take().context("the server has no stdout")?.into_owned_fd()?;
    let (to_server, lines) = mpsc::unbounded_channel();
    tokio::spawn(write_lines(lines, input));
    tokio::spawn(client_input::read(session.clone(), to_server));
    let (copying, copied) = oneshot::channel::<()>();
    let observer = session.clone();
    thread::Builder::new().spawn(move || {
        let output = BufReader::with_capacity(PIPE_CAPACITY_BYTES, File::from(output));
        // An error means that the client is gone, so there is nobody to report it to.
        let _ = server_output::copy(
            output,
            || io::stdout().lock(),
            &observer.connection.interceptor,
            |seen| observer.observe(seen),
        );
        observer.close();
        drop(copying);
    })?;

    let status = supervise(&mut server, &session).await?;
    session.close();
    let _ = timeout(DRAIN_TIMEOUT, copied).await;
    let _ = timeout(FINISH_TIMEOUT, session.finish()).await;
    // Shells report a signal as 128 plus its number.
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Starts an MCP server with piped stdin and stdout, and without our credential.
pub(super) fn start(command: &[OsString]) -> Result<Child> {
    let (program, arguments) = command.split_first().context("COMMAND is missing")?;
    let mut server = Command::new(program);
    for variable in CREDENTIAL_VARIABLES {
        server.env_remove(variable);
    }
    server.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    server.spawn().with_context(|| format!("cannot start {}", program.display()))
}

/// Writes lines to the server. Its stdin is closed when the last sender is dropped.
async fn write_lines(mut lines: mpsc::UnboundedReceiver<Bytes>, mut input: ChildStdin) {
    while let Some(line) = lines.recv().await {
        if input.write_all(&line).await.is_err() || input.write_all(b"\n").await.is_err() {
            return;
        }
    }
}

/// Waits for the server's exit, and forwards the signals with which clients stop it.
async fn supervise(server: &mut Child, session: &Session) -> io::Result<ExitStatus> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    loop {
        let received = tokio::select! {
            status = server.wait() => return status,
            _ = terminate.recv() => Signal::SIGTERM,
            _ = interrupt.recv() => Signal::SIGINT,
            _ = hangup.recv() => Signal::SIGHUP,
        };
        session.close();
        if let Some(id) = server.id().and_then(|id| i32::try_from(id).ok()) {
            // It may have exited just now.
            let _ = kill(Pid::from_raw(id), received);
        }
    }
}

/// Writes to stderr, which clients keep as the server's log.
fn log(message: std::fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "approvalctl: {message}");
}

//! `run`: requests permission for a command, runs it once, and reports its result.

use approval_api::escape::Visible;
use approval_client::{
    Error,
    answer::{self, Answer},
    proto::Approval,
};
use clap::Args;
use tokio::process::Command;

use self::{
    input::Input,
    process::{Ending, Signals},
};
use crate::{
    authority::{Authority, ConnectionArgs},
    exit::{CommandFailure, Exit},
    output::{describe, print_stderr},
    parent::Parent,
    require::{
        Key, RequestArgs, RequireError, describe_error, describe_outcome, notes, report, require,
    },
};

mod checkout;
mod context;
mod input;
mod process;

const NO_ANSWER_ADVICE: &str = "the command did not run. If it was approved, the approval may be \
    used up, and a rerun then asks again. `approvalctl status` checks the connection";

const LOST_PERMISSION_MESSAGE: &str = "nothing was executed: the command was allowed, but that \
    answer was lost, for example in a database failover; run it again, which may need a new approval";

#[derive(Args)]
#[command(after_help = "\
Approvers see the exact arguments as \"argv\" in the context, and the working directory as \
\"cwd\", relative to the root of its Git checkout. Nothing is masked, so pass secrets in the \
environment. The approval covers neither the environment nor any files, including the program: \
put the commit, or a hash of the files that matter, in --context.

The command runs without a shell, and your own shell handles >, | and ; without any approval. To \
gate a whole line, run bash -eo pipefail -c '...'.

Without --stdin, the command can read only from a terminal, and only if CI is unset or empty. \
Other input is an error. The command gets stdout, stderr, signals and the environment, except \
APPROVAL_AUTHORITY_TOKEN and APPROVAL_AUTHORITY_TOKEN_FILE. approvalctl prints only to stderr.

The exit code is 0 if the command succeeded, and 8 if it failed with any code. It is 9 if a \
signal ended or interrupted it, so that its result is unknown. Codes 1 to 7 mean that it \
did not run, such as 3 while the request is pending, and 5 if it was denied. After SIGINT, \
approvalctl ends by that signal instead (130 in a shell).

Examples:
  approvalctl run --wait 30m --context '{\"commit\": \"4f8a21c\"}' prod deploy \\
    -- ./deploy prod
  approvalctl run --stdin db migrate \\
    -- psql -v ON_ERROR_STOP=1 shop <migration.sql")]
pub(super) struct Run {
    #[command(flatten)]
    request: RequestArgs,
    /// Include standard input in the request, and give the command exactly those bytes. They are
    /// stored and shown, so pipe a secret inside the command:
    /// bash -eo pipefail -c 'printenv PW | ...'
    #[arg(long)]
    stdin: bool,
    /// The program and its arguments, in UTF-8.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Run {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let parent = Parent::current();
        let Self { mut request, stdin, command: argv, connection } = self;
        let command = process::prepare(&argv)?;
        input::refuse_process_substitution(&argv)?;
        let cwd = context::working_directory()?;
        let input = if stdin { Input::capture()? } else { Input::expect_none()? };
        request.context =
            Some(context::with_command(request.context.take(), &argv, &cwd, input.text())?);
        let authority = connection.open().await?;
        let mut signals = Signals::listen()?;
        let Err(failure) =
            run_if_allowed(&authority, request, command, &cwd, input, parent, &mut signals).await
        else {
            return Ok(());
        };
        failure.report();
        signals.end_if_interrupted().await;
        Err(CommandFailure::already_reported(failure.exit))
    }
}

async fn run_if_allowed(
    authority: &Authority,
    request: RequestArgs,
    command: Command,
    cwd: &str,
    input: Input,
    parent: Parent,
    signals: &mut Signals,
) -> Result<(), CommandFailure> {
    let approval = tokio::select! {
        // If both are ready, the approval is consumed and needs a result.
        biased;
        permitted = ask(authority, request, parent) => permitted?,
        signal = signals.recv() => return Ending::interrupted(signal).into_exit(),
    };

    // The last call can take seconds, so the job may have been cancelled since it began.
    let ending = if let Err(why) = parent.check() {
        Ending::NotStarted(format!("the command did not run: {why}"))
    } else if context::working_directory().is_ok_and(|current| current == cwd) {
        process::run(command, input, signals).await
    } else {
        Ending::NotStarted("the command did not run: its directory was moved or deleted".to_owned())
    };

    if let Some(approval) = approval {
        let (result, detail) = ending.to_result();
        report(authority, &approval, result, detail).await;
    }
    ending.into_exit()
}

/// Succeeds only if the command may run. Returns the consumed approval, unless the policy or a
/// budget allows the command without one.
async fn ask(
    authority: &Authority,
    request: RequestArgs,
    parent: Parent,
) -> Result<Option<Box<Approval>>, CommandFailure> {
    let wait = request.wait;
    let mut operation = request.into_operation(&authority.namespace)?;
    let mut key = Key::generate();

    let response = match require(authority, &mut operation, &mut key, wait, parent).await {
        Ok(response) => response,
        Err(RequireError::Abandoned(why)) => {
            return Err(CommandFailure::new(Exit::Failure, why).about("the command did not run"));
        }
        // Even a refused connection can follow an attempt that consumed the approval.
        Err(RequireError::Call(error @ Error::Unavailable(_))) => {
            let server = Visible(&authority.server).to_string();
            return Err(CommandFailure::from(error).about(&server).with_advice(NO_ANSWER_ADVICE));
        }
        // The server must assume that the key's execution took place. But nobody else has this key,
        // and the command has not started.
        Err(RequireError::Call(error)) if error.reason() == "IDEMPOTENCY_KEY_SPENT" => {
            return Err(CommandFailure::new(Exit::StateChanged, LOST_PERMISSION_MESSAGE));
        }
        Err(RequireError::Call(error)) => return Err(describe_error(authority, error).await),
    };

    let blocked_reason = response.blocked_reason.clone();
    match answer::validate(&operation, response)? {
        Answer::Permitted(None) => {
            print_stderr("allowed: no approval is required");
            Ok(None)
        }
        Answer::Permitted(Some(approval)) => {
            let text = format!(
                "allowed: {}\n{}",
                describe::operation_for_requester(&approval),
                notes(&approval)
            );
            print_stderr(text.trim_end());
            Ok(Some(approval))
        }
        answer @ (Answer::Pending(_) | Answer::Denied(_)) => {
            let (exit, text) = describe_outcome(answer, false, &blocked_reason);
            print_stderr(text.trim_end());
            Err(CommandFailure::already_reported(exit.unwrap_or(Exit::Failure)))
        }
    }
}

//! `run`: requests permission for a command, runs it once, and reports its result.

use approval_api::escape::Visible;
use approval_client::{
    Error,
    answer::{self, Answer},
    proto::{Approval, OperationResult, ReportResultRequest},
};
use clap::Args;
use serde_json::{Value, json};
use tokio::process::Command;
use uuid::Uuid;

use self::process::{Ending, Signals};
use crate::{
    authority::{Authority, ConnectionArgs},
    exit::{CommandFailure, Exit},
    output::{describe, print_stderr},
    require::{RequestArgs, describe_error, describe_outcome, notes, require},
};

mod process;

const NO_ANSWER_ADVICE: &str = "the command did not run. If it was approved, the approval may be \
    used up, and a rerun then asks again. `approvalctl status` checks the connection";

#[derive(Args)]
#[command(after_help = "\
The command runs without a shell. Approvers see its exact arguments as \"argv\" in the context. \
Nothing is masked, so pass secrets in the environment. The approval covers neither the \
environment nor any files, including the program and the working directory: put a hash of the \
files that matter in --context.

The command gets the standard streams, signals and the environment, except \
APPROVAL_AUTHORITY_TOKEN and APPROVAL_AUTHORITY_TOKEN_FILE. approvalctl prints only to stderr.

The exit code is 0 if the command succeeded, and 8 if it failed with any code. It is 9 if a \
signal ended it or it failed after one, so that its result is unknown. Codes 1 to 7 mean that it \
did not run, such as 3 while the request is pending, and 5 if it was denied. After SIGINT, \
approvalctl ends by that signal instead (130 in a shell), unless the command succeeded.

Examples:
  approvalctl run --wait 30m w1 delete_workspace -- ./delete w1
  approvalctl run --context '{\"commit\": \"4f8a21c\"}' prod deploy \\
    -- ./deploy prod")]
pub(super) struct Run {
    #[command(flatten)]
    request: RequestArgs,
    /// The program and its arguments, in UTF-8.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Run {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let Self { mut request, command: argv, connection } = self;
        request.context = Some(with_argv(request.context.take(), &argv)?);
        let command = process::prepare(&argv)?;
        let authority = connection.open().await?;
        let mut signals = Signals::listen()?;
        let Err(failure) = run_if_allowed(&authority, request, command, &mut signals).await else {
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
    signals: &mut Signals,
) -> Result<(), CommandFailure> {
    let approval = tokio::select! {
        // If both are ready, the approval is consumed and needs a result.
        biased;
        permitted = ask(authority, request) => permitted?,
        signal = signals.recv() => return Ending::interrupted(signal).into_exit(),
    };
    let ending = process::run(command, signals).await;
    if let Some(approval) = approval {
        report(authority, &approval, &ending).await;
    }
    ending.into_exit()
}

fn with_argv(context: Option<Value>, argv: &[String]) -> Result<Value, CommandFailure> {
    let Value::Object(mut fields) = context.unwrap_or_else(|| json!({})) else {
        return Err(CommandFailure::new(Exit::Usage, "--context must be a JSON object"));
    };
    if fields.insert("argv".to_owned(), json!(argv)).is_some() {
        let why = "--context cannot set \"argv\", which holds the command; rename the field";
        return Err(CommandFailure::new(Exit::Usage, why));
    }
    Ok(Value::Object(fields))
}

/// Succeeds only if the command may run. Returns the consumed approval, unless the policy or a
/// budget allows the command without one.
async fn ask(
    authority: &Authority,
    request: RequestArgs,
) -> Result<Option<Box<Approval>>, CommandFailure> {
    let wait = request.wait;
    let mut operation = request.into_operation(&authority.namespace)?;
    let key = Uuid::new_v4().to_string();
    let response = match require(authority, &mut operation, &key, wait).await {
        Ok(response) => response,
        // Even a refused connection can follow an attempt that consumed the approval.
        Err(error @ Error::Unavailable(_)) => {
            let server = Visible(&authority.server).to_string();
            return Err(CommandFailure::from(error).about(&server).with_advice(NO_ANSWER_ADVICE));
        }
        Err(error) => return Err(describe_error(authority, error).await),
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

/// A failed report is only a warning: another exit code could make a script repeat the command.
async fn report(authority: &Authority, approval: &Approval, ending: &Ending) {
    let (result, detail) = match ending {
        Ending::Succeeded => (OperationResult::Succeeded, String::new()),
        Ending::NotStarted(why) | Ending::Failed(why) => (OperationResult::Failed, why.clone()),
        Ending::Unknown(why) => (OperationResult::Unknown, why.clone()),
    };
    let request = ReportResultRequest {
        namespace: authority.namespace.clone(),
        approval_id: approval.id.clone(),
        result: result.into(),
        detail,
    };
    if let Err(error) = authority.gate.report_result(request).await {
        print_stderr(&format!(
            "approvalctl: warning: cannot report the result of {}: {}; report it with `{}`",
            Visible(&approval.id),
            CommandFailure::from(error).message(),
            authority.suggest("report-result")
        ));
    }
}

//! `require`: requests permission for an operation.

use std::{
    fs::File,
    io::{self, Read},
    mem,
    pin::pin,
    time::Duration,
};

use approval_api::{
    ask_again::{self, KeySource},
    digest::{Context, ContextError},
    escape::Visible,
    json, question, text_file,
};
use approval_client::{
    Error, Operation, User, ValidOperation,
    answer::{self, Answer},
    proto::{Approval, OperationResult, Outcome, ReportResultRequest, RequireApprovalResponse},
};
use approval_display as display;
use clap::{Args, builder::NonEmptyStringValueParser};
use jiff::Timestamp;
use serde_json::{Value, error::Category};
use tokio::time::{Instant, sleep_until, timeout};
use uuid::Uuid;

use super::{
    authority::{Authority, CommonArgs},
    exit::{CommandFailure, Exit},
    output::{
        describe::{after, operation_for_requester},
        print_stderr, times,
    },
    parent::{Abandoned, Parent},
    wait::{is_decided_by, should_ask_again},
};

/// A server that is shutting down answers at once, so calls need a minimum interval.
const MIN_CALL_INTERVAL: Duration = Duration::from_secs(1);

/// A new policy can refuse a pending operation without any event, so we ask again this often.
const MAX_CALL_INTERVAL: Duration = Duration::from_mins(1);

/// CI systems end a step that prints nothing, CircleCI after ten minutes.
const PROGRESS_INTERVAL: Duration = Duration::from_mins(1);

const LOST_REQUEST_ADVICE: &str = "another run with this key may have executed, so check that \
    before you ask again";

#[derive(Args)]
#[command(after_help = "\
The exit code is 0 only if the operation may be executed now, once. It is 3 while the request \
is pending, and 5 if it was denied. The man page lists the other codes. In scripts, put -- \
before the workspace, because its name can begin with -.

If a response is lost, a retry with the same --idempotency-key exits with 0 again for ten \
minutes, and is marked \"replayed\" in JSON. Retry only if you know that the operation was not \
executed. Never use a key that an agent chose, such as the id of a tool call: by repeating it, \
the agent could run the operation again on one approval.

If a database failover ends the request during --wait, the command asks again. With \
--idempotency-key it fails instead, because another run with that key may have executed.

Examples:
  approvalctl require w1 delete_workspace --reason \"unused\" --wait 30m
  approvalctl require w1 secret_write --context '{\"name\":\"db\"}' \\
    --on-behalf-of sam
  approvalctl require -- \"$WORKSPACE\" delete_workspace && ./delete \"$WORKSPACE\"")]
pub struct Require {
    #[command(flatten)]
    request: RequestArgs,
    /// The idempotency key, to retry a call whose response was lost [default: a new key]
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    idempotency_key: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

/// The arguments that `require` and `run` share.
#[derive(Args)]
pub(super) struct RequestArgs {
    /// The workspace that the operation acts on.
    workspace: String,
    /// The kind of operation, such as delete_workspace.
    action: String,
    /// The reason, shown to approvers.
    #[arg(long, short, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    /// The operation's parameters: a JSON object, or a file that contains one.
    #[arg(long, value_name = "JSON|@FILE", value_parser = context)]
    pub(super) context: Option<Value>,
    /// The person or agent that you are acting for. They cannot approve.
    #[arg(long, value_name = "NAME")]
    on_behalf_of: Option<String>,
    /// How long to wait for a decision, such as 30m; at most 24h. A closed stderr ends the wait,
    /// and so does the exit of the parent process on Linux, so start a detached job with nohup.
    #[arg(long, value_name = "DURATION", value_parser = crate::wait::up_to_a_day, default_value = "0s", hide_default_value = true)]
    pub(super) wait: Duration,
}

impl RequestArgs {
    /// An empty `namespace` is the default one.
    pub(super) fn into_operation(self, namespace: &str) -> Result<ValidOperation, CommandFailure> {
        let user = self.on_behalf_of.map_or_else(User::nobody, User::named);
        let mut operation = Operation::new(self.workspace, self.action, user).reason(self.reason);
        if let Some(context) = self.context {
            check_size(&context)?;
            operation = operation.context(context);
        }
        if !namespace.is_empty() {
            operation = operation.namespace(namespace);
        }
        Ok(operation.validate()?)
    }
}

/// The obvious remedy for a large context is unsafe, so the errors name a better one.
const LARGE_CONTEXT_ADVICE: &str = "do not truncate it, because padding could then hide a change. \
    Send a summary of every change, a hash and a link, in an action whose title says that details \
    are omitted";

fn check_size(context: &Value) -> Result<(), CommandFailure> {
    let Some(Err(error @ ContextError::TooLarge)) = context.as_object().cloned().map(Context::new)
    else {
        return Ok(());
    };
    Err(CommandFailure::new(Exit::Usage, format!("the context {error}"))
        .with_advice(LARGE_CONTEXT_ADVICE))
}

/// Refuses a large file before it is parsed, because parsing needs many times its size in memory.
fn read_context_file(path: &str) -> io::Result<String> {
    // Indentation, escapes and UTF-16 make a file larger than its canonical form.
    const MAX_FILE_BYTES: u64 = 2 * 1024 * 1024;

    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        let message = format!("the context {}; {LARGE_CONTEXT_ADVICE}", ContextError::TooLarge);
        return Err(io::Error::other(message));
    }
    Ok(text_file::decode(&bytes)?.into_owned())
}

fn context(text: &str) -> Result<Value, String> {
    let text = match text.strip_prefix('@') {
        Some(file) => read_context_file(file).map_err(|error| error.to_string())?,
        None => text.to_owned(),
    };
    json::parse(text.as_bytes()).map_err(|error| match error.classify() {
        Category::Data => error.to_string(),
        _ => format!("is not valid JSON: {error}"),
    })
}

impl Require {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let parent = Parent::current();
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;
        let wait = self.request.wait;
        let mut validated = self.request.into_operation(&authority.namespace)?;

        // A key that this command generated itself cannot have executed anything yet.
        let is_another_run = self.idempotency_key.is_some();
        let mut key = self.idempotency_key.map_or_else(Key::generate, Key::given);
        let response = require(&authority, &mut validated, &mut key, wait, parent).await;
        let repeat = format!(
            "an approval may have been used, so retry with --idempotency-key {}",
            key.value
        );

        let response = match response {
            Ok(response) => response,
            Err(RequireError::Abandoned(why)) => {
                return Err(CommandFailure::new(Exit::Failure, why).about("not allowed"));
            }
            Err(RequireError::Call(error)) => {
                let is_lost = should_ask_again(&error, KeySource::Generated);
                let failure = describe_error(&authority, error).await;
                return Err(match failure.exit {
                    // An earlier call with this key may have been permitted. Only the same key can
                    // find out.
                    Exit::TryAgain => failure.with_advice(&repeat),
                    _ if is_lost => failure.with_advice(LOST_REQUEST_ADVICE),
                    _ => failure,
                });
            }
        };

        // The last call can take seconds, so the job may have been cancelled since it began.
        let answer = answer::validate(&validated, response.clone())?;
        if let Answer::Permitted(approval) = &answer
            && let Err(why) = parent.check()
        {
            // With the user's own key, another run may execute the operation.
            if !is_another_run && let Some(approval) = approval {
                let detail = format!("the operation did not start: {why}");
                report(&authority, approval, OperationResult::Failed, detail).await;
            }
            return Err(CommandFailure::new(Exit::Failure, why).about("not allowed"));
        }

        let replayed = response.replayed && is_another_run;
        let (exit, text) = describe_outcome(answer, replayed, &response.blocked_reason);
        output.print::<RequireApprovalResponse>(&response, || text).map_err(|error| {
            let why = format!("cannot print the response: {error}");
            CommandFailure::new(Exit::Failure, why).with_advice(&repeat)
        })?;
        exit.map_or(Ok(()), |exit| Err(CommandFailure::already_reported(exit)))
    }
}

/// The idempotency key of a command's calls.
pub(super) struct Key {
    value: String,
    source: KeySource,
}

impl Key {
    pub(super) fn generate() -> Self {
        Self { value: Uuid::new_v4().to_string(), source: KeySource::Generated }
    }

    fn given(value: String) -> Self {
        Self { value, source: KeySource::Given }
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum RequireError {
    #[error(transparent)]
    Abandoned(#[from] Abandoned),
    #[error(transparent)]
    Call(#[from] Error),
}

/// Requests permission, and waits up to `wait` for a decision. Prints a line each minute, also
/// during an outage. It replaces `key` if it asks again.
pub(super) async fn require(
    authority: &Authority,
    operation: &mut ValidOperation,
    key: &mut Key,
    wait: Duration,
    parent: Parent,
) -> Result<RequireApprovalResponse, RequireError> {
    let started = Instant::now();
    let mut decision = pin!(ask_until_decided(authority, operation, key, started + wait, parent));
    loop {
        if let Ok(response) = timeout(PROGRESS_INTERVAL, &mut decision).await {
            return response;
        }
        print_stderr(&format!("still waiting after {} min", started.elapsed().as_secs() / 60));
    }
}

/// Waits for a request, and for a new one whenever a failover or a restore has ended it.
async fn ask_until_decided(
    authority: &Authority,
    operation: &mut ValidOperation,
    key: &mut Key,
    end: Instant,
    parent: Parent,
) -> Result<RequireApprovalResponse, RequireError> {
    let unbound = operation.clone();
    loop {
        let started = Instant::now();
        match call_until_decided(authority, operation, &key.value, end, parent).await {
            Err(RequireError::Call(error)) if should_ask_again(&error, key.source) => {
                print_stderr(ask_again::NOTICE);
            }
            response => return response,
        }

        *operation = unbound.clone();
        *key = Key::generate();
        sleep_until(end.min(started + MIN_CALL_INTERVAL)).await;
    }
}

/// Repeats the call until the request is decided, or until `end`.
///
/// After the first response, no call can create a request. Otherwise one that was withdrawn, or
/// that another job used, would return to the approvers. All calls share the key, so a lost
/// permission is replayed.
///
/// No call waits on the server, where it would consume the approval even for a cancelled job.
async fn call_until_decided(
    authority: &Authority,
    operation: &mut ValidOperation,
    key: &str,
    end: Instant,
    parent: Parent,
) -> Result<RequireApprovalResponse, RequireError> {
    let gate = &authority.gate;
    let first = call_until_reachable(authority, operation, key, end, parent).await?;

    let approval = match answer::validate(operation, first.clone())? {
        Answer::Pending(approval) if Instant::now() < end => approval,
        _ => return Ok(first),
    };
    let link = after(": ", &Visible(&first.url).to_string());
    print_stderr(&format!("waiting: {}{link}", pending(&approval, &first.blocked_reason)));
    if let Some(objection) = objection(&approval) {
        print_stderr(&objection);
    }

    loop {
        let started = Instant::now();
        tokio::select! {
            _ = is_decided_by(end.min(started + MAX_CALL_INTERVAL), authority, &approval.id) => {}
            () = parent.until_gone() => {}
        }
        parent.check()?;

        let response =
            gate.require_approval_with_key(operation, &approval.id, key, Duration::ZERO).await;
        let is_undecided = match &response {
            Ok(response) => response.outcome() == Outcome::Pending,
            Err(error) => matches!(error, Error::Unavailable(_)),
        };
        if !is_undecided || Instant::now() >= end {
            return Ok(response?);
        }
        sleep_until(end.min(started + MIN_CALL_INTERVAL)).await;
    }
}

/// Makes the first call, and retries it until `end` while the authority is unavailable.
async fn call_until_reachable(
    authority: &Authority,
    operation: &ValidOperation,
    key: &str,
    end: Instant,
    parent: Parent,
) -> Result<RequireApprovalResponse, RequireError> {
    let mut is_outage_reported = false;
    loop {
        let started = Instant::now();
        parent.check()?;
        match authority.gate.require_with_key(operation, key).await {
            Err(error @ Error::Unavailable(_)) if Instant::now() < end => {
                // The cause may be a wrong option, which the user should not have to wait for.
                if !mem::replace(&mut is_outage_reported, true) {
                    let failure = authority.failure(error);
                    print_stderr(&format!("retrying: {}", failure.message()));
                }
                sleep_until(end.min(started + MIN_CALL_INTERVAL)).await;
            }
            response => return Ok(response?),
        }
    }
}

/// A failed report is only a warning: another exit code could make a script repeat the command.
pub(super) async fn report(
    authority: &Authority,
    approval: &Approval,
    result: OperationResult,
    detail: String,
) {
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

/// Explains an error of [`require`].
pub(super) async fn describe_error(authority: &Authority, error: Error) -> CommandFailure {
    // The server's message for a cancellation has the cause.
    let is_cancelled = error.cancellation_cause().is_some();
    let state = error.state();
    let failure = authority.request_failure(error).await;
    match (failure.exit, state) {
        (Exit::StateChanged, _) if is_cancelled => failure.about("not allowed"),
        (Exit::StateChanged, Some(state)) => {
            let state = state.to_lowercase().replace("consumed", "used");
            let why = format!("not allowed: the request is now {}", Visible(&state));
            CommandFailure::new(Exit::StateChanged, why)
        }
        _ => failure,
    }
}

fn pending(approval: &Approval, blocked_reason: &str) -> String {
    let then = match blocked_reason {
        "" => format!("it needs approval{}", after("; ", &display::progress(approval))),
        blocked_reason => format!("it cannot be approved: {}", Visible(blocked_reason)),
    };
    format!("{}; {then}", operation_for_requester(approval))
}

/// What an approver said about the request that a pending one repeats, and what to do about it.
fn objection(approval: &Approval) -> Option<String> {
    let withdraw = format!("withdraw {}", Visible(&approval.id));
    let advice = format!(
        "{} To withdraw it, run `{}`.",
        question::ADVICE_WITH_WITHDRAWAL,
        display::suggested_command(&approval.namespace, &withdraw)
    );
    question::sentences(approval, &advice)
}

/// A line for each note that an approver has added.
pub(super) fn notes(approval: &Approval) -> String {
    let noted = display::approvals(approval).filter(|line| !line.reason.is_empty());
    noted.map(|line| format!("note from {}: {}\n", line.by.name(), Visible(&line.reason))).collect()
}

/// Explains the outcome. An operation that may be executed has no failure.
pub(super) fn describe_outcome(
    answer: Answer,
    replayed: bool,
    blocked_reason: &str,
) -> (Option<Exit>, String) {
    let already = "this attempt was allowed before, and may have been executed";
    match answer {
        Answer::Permitted(None) if replayed => (None, format!("allowed: {already}\n")),
        Answer::Permitted(None) => (None, "allowed: no approval is required\n".to_owned()),
        Answer::Permitted(Some(approval)) => {
            let what = operation_for_requester(&approval);
            let advice = if replayed { already } else { "execute it now, once" };
            (None, format!("allowed: {what}; {advice}\n{}", notes(&approval)))
        }
        Answer::Pending(approval) => {
            let objection = after(". ", &objection(&approval).unwrap_or_default());
            (Some(Exit::Held), format!("held: {}{objection}\n", pending(&approval, blocked_reason)))
        }
        Answer::Denied(denied) => {
            let what = operation_for_requester(&denied.approval);
            if let Some(question) = question::sentences(&denied.approval, question::ADVICE) {
                return (Some(Exit::Refused), format!("sent back: {what}. {question}\n"));
            }

            let by = if denied.approval.is_decided_by_reviewer() { " (by a program)" } else { "" };
            let why = by.to_owned() + &after(": ", &Visible(denied.reason()).to_string());
            let end = Timestamp::now().as_second() + denied.retry_after.as_secs().cast_signed();
            let end = times::moment(Some(prost_types::Timestamp { seconds: end, nanos: 0 }));
            let text = if denied.retry_after.is_zero() {
                format!("denied: {what}{why}; you can ask again\n")
            } else {
                format!("denied: {what}{why}; you can ask again from {end}\n")
            };
            (Some(Exit::Refused), text)
        }
    }
}

//! The lifecycle of a tool call: check, hold, wait for its turn, forward and report.

use std::{
    collections::HashMap,
    io::{self, Write},
    sync::Arc,
    time::Duration,
};

use approval_api::{ext_authz::tool_error, names::Text};
use approval_core::approval::gate::Consumes;
use parking_lot::Mutex;
use serde_json::{Value, json, value::RawValue};
use tokio::{
    sync::{self, mpsc, oneshot},
    time::{Instant, sleep, sleep_until, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::codegen::Bytes;
use uuid::Uuid;

use super::{
    backlog::Backlog,
    check::{Checked, Checker, ConsumedApproval, Report},
    schemas::Schemas,
    server_output::{Response, UNFINISHED},
    tasks::{TaskEvent, Tasks},
};

/// The longest wait of one check. A longer wait takes several checks.
const MAX_CHECK_WAIT: Duration = Duration::from_secs(30);

/// The shortest time between two waiting checks. A server that shuts down answers them at once.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long after the end of its wait an approved call may still get its turn.
const TURN_GRACE: Duration = Duration::from_secs(5);

/// How long a cancelled call keeps its turn. Servers send no response to it, but often finish it.
const CANCEL_GRACE: Duration = Duration::from_secs(2);

/// Lines for the server, without their line feeds. [`Backlog`] limits the queue.
pub(super) type ToServer = mpsc::UnboundedSender<Bytes>;

/// The connection between one client and one server.
pub(super) struct Session {
    pub(super) backlog: Backlog,
    checker: Checker,
    /// How long a held call waits for a decision.
    wait: Duration,
    state: Mutex<State>,
    /// Held from the consumption of an approval to the call's response. The client sent these calls
    /// at different times, and servers lose writes if they arrive together.
    turn: sync::Mutex<()>,
    /// Cancelled when either side goes away. It aborts all waits.
    closed: CancellationToken,
    /// Cancelled when no more responses can arrive.
    server_gone: CancellationToken,
    tasks: TaskTracker,
}

#[derive(Default)]
struct State {
    /// The calls that are not forwarded yet, and approved calls without a response, by [`key`].
    calls: HashMap<String, OpenCall>,
    schemas: Schemas,
    tasks: Tasks,
    /// Closed when the newest call has had its first decision.
    newest_call: Option<oneshot::Receiver<()>>,
}

struct OpenCall {
    cancelled: CancellationToken,
    /// Set once an approved call is forwarded.
    result: Option<oneshot::Sender<Execution>>,
}

/// What became of an approved call.
enum Execution {
    Ended(Report),
    /// The server has responded, but the tool continues as a task.
    Task(oneshot::Receiver<Report>),
}

struct Call {
    id: Value,
    line: Bytes,
    warning: Option<Text>,
    /// When it stops waiting for a decision.
    deadline: Instant,
    cancelled: CancellationToken,
}

/// Permission to forward a call.
struct Permit<'a> {
    approval: Option<ConsumedApproval>,
    turn: Option<sync::MutexGuard<'a, ()>>,
}

/// The key of a request's id. JavaScript answers the id `1.0` with `1`.
fn key(id: &Value) -> String {
    match id.as_f64() {
        Some(number) if id.is_f64() => number.to_string(),
        _ => id.to_string(),
    }
}

impl Session {
    pub(super) fn new(checker: Checker, wait: Duration) -> Self {
        Self {
            backlog: Backlog::new(),
            checker,
            wait,
            state: Mutex::default(),
            turn: sync::Mutex::default(),
            closed: CancellationToken::new(),
            server_gone: CancellationToken::new(),
            tasks: TaskTracker::new(),
        }
    }

    pub(super) fn is_open(&self, id: &Value) -> bool {
        self.state.lock().calls.contains_key(&key(id))
    }

    pub(super) fn cancel(&self, id: &Value) {
        if let Some(call) = self.state.lock().calls.get(&key(id)) {
            call.cancelled.cancel();
        }
    }

    /// Aborts all waits. No approval is consumed after this.
    pub(super) fn close(&self) {
        self.closed.cancel();
    }

    /// Waits for the last responses and reports, after the server has exited.
    pub(super) async fn finish(&self) {
        self.server_gone.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// The warning for approvers about a call's arguments.
    pub(super) fn warning(&self, tool: &str, arguments: Option<&RawValue>) -> Option<Text> {
        self.state.lock().schemas.warning(tool, arguments?)
    }

    /// Records a request of the client before the server receives it. `result_of` is the task
    /// whose result it asks for.
    pub(super) fn observe_request(&self, id: &Value, result_of: Option<&str>) {
        self.state.lock().tasks.observe_request(&key(id), result_of);
    }

    /// Records a server response before the client has received all of it.
    pub(super) fn observe(&self, Response { id, report, tools, task }: Response) {
        let mut state = self.state.lock();
        let key = key(&id);
        state.schemas.extend(tools);
        if state.calls.get(&key).is_some_and(|call| call.result.is_some())
            && let Some(OpenCall { result: Some(sender), .. }) = state.calls.remove(&key)
        {
            let _ = sender.send(match task {
                Some(TaskEvent::Started(task)) => Execution::Task(state.tasks.follow(task)),
                Some(TaskEvent::Ended(..)) | None => Execution::Ended(report),
            });
        } else {
            state.tasks.observe_response(&key, report, task);
        }
    }

    /// Sends our own response to the client.
    pub(super) fn respond(&self, response: &Value) {
        let line = format!("{response}\n");
        // It blocks while a line of the server is copied. An error means that the client is gone.
        self.tasks.spawn_blocking(move || drop(io::stdout().write_all(line.as_bytes())));
    }

    /// Answers a tool call that was not forwarded, with a message for the model.
    pub(super) fn fail_call(&self, id: &Value, message: &str) {
        self.respond(&json!({ "jsonrpc": "2.0", "id": id, "result": tool_error(message) }));
    }

    /// Asks whether the client may answer a question of the server. The error says why not.
    pub(super) async fn check_answer(&self, line: Bytes) -> Result<(), String> {
        match self.checker.check(&line, None, Consumes::Nothing, Duration::ZERO).await {
            Checked::Pass(_) => Ok(()),
            Checked::Pending { message, .. }
            | Checked::Ready { message, .. }
            | Checked::Refused { message } => Err(message),
        }
    }

    /// Handles a tool call in a separate task.
    pub(super) fn start_call(
        self: &Arc<Self>,
        id: Value,
        line: Bytes,
        warning: Option<Text>,
        to_server: ToServer,
    ) {
        let cancelled = CancellationToken::new();
        let (decided, newest_call) = oneshot::channel();
        let mut state = self.state.lock();
        state.calls.insert(key(&id), OpenCall { cancelled: cancelled.clone(), result: None });
        let previous_call = state.newest_call.replace(newest_call);
        let call = Call { id, line, warning, deadline: Instant::now() + self.wait, cancelled };
        let session = self.clone();
        self.tasks.spawn(async move {
            let checked = session.check(&call, Consumes::Nothing, Duration::ZERO).await;
            // Calls are checked concurrently, but ungated ones keep their order.
            if let Some(previous_call) = previous_call {
                let _ = previous_call.await;
            }
            drop(decided);
            session.serve(&call, checked, to_server).await;
        });
    }

    async fn check(&self, call: &Call, consumes: Consumes, wait: Duration) -> Checked {
        self.checker.check(&call.line, call.warning.as_ref(), consumes, wait).await
    }

    async fn serve(&self, call: &Call, checked: Checked, to_server: ToServer) {
        match self.permit(call, checked).await {
            Ok(Permit { approval: Some(approval), turn }) => {
                let execution = self.execute(call, to_server).await;
                // A task can run for hours, and its client may never ask for the result.
                drop(turn);
                let report = match execution {
                    Execution::Ended(report) => report,
                    Execution::Task(result) => tokio::select! {
                        biased;
                        Ok(report) = result => report,
                        () = self.server_gone.cancelled() => Report::unknown(UNFINISHED),
                    },
                };
                self.checker.report(approval, report).await;
            }
            permit => {
                self.state.lock().calls.remove(&key(&call.id));
                match permit {
                    // A cancelled request gets no response.
                    _ if call.cancelled.is_cancelled() => {}
                    Ok(_) => drop(to_server.send(call.line.clone())),
                    Err(message) => self.fail_call(&call.id, &message),
                }
            }
        }
    }

    /// Continues from a call's first check until it may pass. The error is the message for the
    /// model.
    async fn permit(&self, call: &Call, mut checked: Checked) -> Result<Permit<'_>, String> {
        let mut turn = None;
        loop {
            checked = match checked {
                Checked::Pass(approval) => return Ok(Permit { approval, turn }),
                Checked::Refused { message } => return Err(message),
                Checked::Pending { message, .. } if Instant::now() >= call.deadline => {
                    return Err(message);
                }
                Checked::Pending { approval, message } => {
                    turn = None;
                    self.unless_abandoned(call, self.follow(call, approval)).await.ok_or(message)?
                }
                Checked::Ready { message, .. } if call.cancelled.is_cancelled() => {
                    return Err(message);
                }
                // Nobody was asked, so the call was not delayed and needs no turn.
                Checked::Ready { approval: None, .. } => {
                    self.check(call, Consumes::Any, Duration::ZERO).await
                }
                Checked::Ready { approval: Some(approval), message } => {
                    let next = timeout_at(call.deadline + TURN_GRACE, self.turn.lock());
                    let next = self.unless_abandoned(call, next).await.ok_or(message)?;
                    turn = Some(next.map_err(|_| {
                        format!(
                            "Approval {approval} was granted, but another approved call is \
                             still running. This attempt was not executed. Call again with the \
                             same arguments."
                        )
                    })?);
                    // Never abandoned halfway, so that each consumed approval gets a result.
                    self.check(call, Consumes::Only(approval), Duration::ZERO).await
                }
            };
        }
    }

    /// Waits a while for the decision about an approval, and consumes nothing.
    async fn follow(&self, call: &Call, approval: Uuid) -> Checked {
        let started = Instant::now();
        let wait = call.deadline.saturating_duration_since(started).min(MAX_CHECK_WAIT);
        let checked = self.check(call, Consumes::PollOnly(approval), wait).await;
        if let Checked::Pending { .. } = checked {
            sleep_until(call.deadline.min(started + MIN_CHECK_INTERVAL)).await;
        }
        checked
    }

    /// Runs `work`. Returns `None` as soon as the client cancels the call or the session closes.
    async fn unless_abandoned<T>(&self, call: &Call, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = call.cancelled.cancelled() => None,
            () = self.closed.cancelled() => None,
            done = work => Some(done),
        }
    }

    /// Forwards a call whose approval is consumed.
    async fn execute(&self, call: &Call, to_server: ToServer) -> Execution {
        let (sender, result) = oneshot::channel();
        if let Some(open) = self.state.lock().calls.get_mut(&key(&call.id)) {
            open.result = Some(sender);
        }

        let is_abandoned = call.cancelled.is_cancelled() || self.closed.is_cancelled();
        let is_forwarded = !is_abandoned && to_server.send(call.line.clone()).is_ok();
        // The server's stdin must be able to close while the call runs.
        drop(to_server);

        let cancelled = async {
            call.cancelled.cancelled().await;
            sleep(CANCEL_GRACE).await;
        };
        let unanswered = if is_forwarded {
            tokio::select! {
                biased;
                Ok(execution) = result => return execution,
                () = self.server_gone.cancelled() => {
                    Report::unknown("the server exited without a response")
                }
                () = cancelled => Report::unknown("the client cancelled the running call"),
            }
        } else {
            Report::failed("the call was cancelled before it reached the server")
        };

        self.state.lock().calls.remove(&key(&call.id));
        Execution::Ended(unanswered)
    }
}

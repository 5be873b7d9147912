//! The lifecycle of a tool call: check, get a permit, forward and report.

use std::{
    collections::HashMap,
    io::{self, BufWriter, Write},
    sync::Arc,
    time::Duration,
};

use approval_api::{ext_authz::tool_error, names::Text};
use approval_core::approval::gate::Consumes;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json, value::RawValue};
use tokio::{
    sync::{self, mpsc, oneshot},
    time::sleep,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::codegen::Bytes;
use uuid::Uuid;

use super::{
    backlog::Backlog,
    check::{Checked, Checker, Report},
    held_tasks::{Fingerprint, HeldTasks},
    intercept::Interceptor,
    permit::{Call, NoPermit, Permit},
    schemas::Schemas,
    server_output::{Response, UNFINISHED},
    tasks::{TaskEvent, Tasks},
};

/// How long a cancelled call keeps its turn. Servers send no response to it, but often finish it.
pub(super) const CANCEL_GRACE: Duration = Duration::from_secs(2);

// The evidence for the result of an approved call that has no response.
pub(super) const NEVER_SENT: &str = "the call was cancelled before it reached the server";
pub(super) const CANCELLED_WHILE_RUNNING: &str = "the client cancelled the running call";
pub(super) const SERVER_EXITED: &str = "the server exited without a response";

/// Lines for the server, without their line feeds. [`Backlog`] limits the queue.
pub(super) type ToServer = mpsc::UnboundedSender<Bytes>;

/// The connection between one client and one server.
pub(super) struct Session {
    pub(super) backlog: Backlog,
    pub(super) checker: Checker,
    pub(super) held_tasks: HeldTasks,
    pub(super) interceptor: Interceptor,
    /// How long a held call waits for a decision.
    wait: Duration,
    state: Mutex<State>,
    /// Held from the consumption of an approval to the call's response. The client sent these calls
    /// at different times, and servers lose writes if they arrive together.
    pub(super) turn: sync::Mutex<()>,
    /// Cancelled when either side goes away. It aborts all waits.
    pub(super) closed: CancellationToken,
    /// Cancelled when no more responses can arrive.
    pub(super) server_gone: CancellationToken,
    /// The calls, responses and reports that must finish before the exit.
    pub(super) jobs: TaskTracker,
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

/// The key of a request's id. JavaScript answers the id `1.0` with `1`.
pub(super) fn key(id: &Value) -> String {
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
            held_tasks: HeldTasks::default(),
            interceptor: Interceptor::new(),
            wait,
            state: Mutex::default(),
            turn: sync::Mutex::default(),
            closed: CancellationToken::new(),
            server_gone: CancellationToken::new(),
            jobs: TaskTracker::new(),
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
        self.jobs.close();
        self.jobs.wait().await;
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
    pub(super) fn respond(&self, response: impl Serialize + Send + 'static) {
        // It blocks while a line of the server is copied. An error means that the client is gone.
        self.jobs.spawn_blocking(move || -> io::Result<()> {
            let mut client = BufWriter::new(io::stdout().lock());
            serde_json::to_writer(&mut client, &response)?;
            client.write_all(b"\n")?;
            client.flush()
        });
    }

    /// Answers a request of the client with a result.
    pub(super) fn respond_with(&self, id: Value, result: impl Serialize + Send + 'static) {
        #[derive(Serialize)]
        struct Success<T> {
            jsonrpc: &'static str,
            id: Value,
            result: T,
        }
        self.respond(Success { jsonrpc: "2.0", id, result });
    }

    /// Answers a request of the client with a JSON-RPC error.
    pub(super) fn respond_with_error(&self, id: Value, error: Value) {
        self.respond(json!({ "jsonrpc": "2.0", "id": id, "error": error }));
    }

    /// Answers a tool call that was not forwarded, with a message for the model.
    pub(super) fn fail_call(&self, id: &Value, message: &str) {
        self.respond_with(id.clone(), tool_error(message));
    }

    /// Asks whether the client may answer a question of the server. The error says why not.
    pub(super) async fn check_answer(&self, line: Bytes) -> Result<(), String> {
        let check =
            self.checker.check(&line, None, Consumes::Nothing, Uuid::new_v4(), Duration::ZERO);
        match check.await {
            Checked::Pass(_) => Ok(()),
            Checked::Pending { message, .. }
            | Checked::Ready { message, .. }
            | Checked::Lost { message }
            | Checked::Unavailable { message }
            | Checked::Refused { message } => Err(message),
        }
    }

    /// Handles a tool call in the background. It has a fingerprint if its client supports tasks.
    pub(super) fn start_call(
        self: &Arc<Self>,
        id: Value,
        line: Bytes,
        warning: Option<Text>,
        fingerprint: Option<Fingerprint>,
        to_server: ToServer,
    ) {
        // If that task is already running, a check would open another request.
        if let Some(task) = fingerprint.as_ref().and_then(|same| self.held_tasks.find(same, None)) {
            return self.respond_with(id, task.handle());
        }

        let call = Call::new(id, line, warning, self.wait);
        let (decided, newest_call) = oneshot::channel();
        let mut state = self.state.lock();
        state
            .calls
            .insert(key(&call.id), OpenCall { cancelled: call.cancelled.clone(), result: None });
        let previous_call = state.newest_call.replace(newest_call);
        let session = self.clone();
        self.jobs.spawn(async move {
            let checked = session.check(&call, Consumes::Nothing, Duration::ZERO).await;
            // Calls are checked concurrently, but ungated ones keep their order.
            if let Some(previous_call) = previous_call {
                let _ = previous_call.await;
            }
            drop(decided);
            session.serve(call, checked, fingerprint, to_server).await;
        });
    }

    async fn serve(
        self: &Arc<Self>,
        mut call: Call,
        checked: Checked,
        fingerprint: Option<Fingerprint>,
        to_server: ToServer,
    ) {
        // Calls can differ in what no approval covers, such as the model's reason.
        if let Checked::Pending { approval, .. } | Checked::Ready { approval: Some(approval), .. } =
            &checked
            && let Some(fingerprint) = &fingerprint
            && !call.cancelled.is_cancelled()
            && let Some(task) = self.held_tasks.find(fingerprint, Some(approval))
        {
            self.state.lock().calls.remove(&key(&call.id));
            return self.respond_with(call.id, task.handle());
        }

        match self.permit(&mut call, checked).await {
            Ok(Permit { approval: Some(approval), turn }) => {
                let execution = self.execute(&call, to_server).await;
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
                    Ok(_) => drop(to_server.send(call.line)),
                    Err(NoPermit::Refused(message)) => self.fail_call(&call.id, &message),
                    Err(NoPermit::NotYet(message)) => {
                        let id = call.id.clone();
                        match fingerprint.and_then(|own| self.keep_as_task(call, own, &to_server)) {
                            Some(task) => self.respond_with(id, task.handle()),
                            None => self.fail_call(&id, &message),
                        }
                    }
                }
            }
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
                () = self.server_gone.cancelled() => Report::unknown(SERVER_EXITED),
                () = cancelled => Report::unknown(CANCELLED_WHILE_RUNNING),
            }
        } else {
            Report::failed(NEVER_SENT)
        };

        self.state.lock().calls.remove(&key(&call.id));
        Execution::Ended(unanswered)
    }
}

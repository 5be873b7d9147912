//! The lifecycle of a tool call: check, get a permit, forward and report.

use std::{collections::HashMap, sync::Arc, time::Duration};

use approval_api::{ext_authz::tool_error, names::Text};
use approval_core::approval::gate::Consumes;
use parking_lot::Mutex;
use serde_json::{Value, value::RawValue};
use tokio::{sync::oneshot, time::sleep};
use tokio_util::sync::CancellationToken;
use tonic::codegen::Bytes;
use uuid::Uuid;

use super::{
    backlog::Backlog,
    check::{Checked, Checker, Report},
    connection::{
        CANCEL_GRACE, CANCELLED_WHILE_RUNNING, Connection, NEVER_SENT, SERVER_EXITED, ToServer,
    },
    held_tasks::{Fingerprint, HeldTasks},
    permit::{Call, NoPermit, Permit, Permits},
    response::{Response, key},
    schemas::Schemas,
    server_output::UNFINISHED,
    tasks::{TaskEvent, Tasks},
};

/// The tool calls between one client and one server.
pub(super) struct Session {
    pub(super) backlog: Backlog,
    pub(super) connection: Arc<Connection>,
    pub(super) held_tasks: Arc<HeldTasks>,
    permits: Arc<Permits>,
    /// How long a held call waits for a decision.
    wait: Duration,
    state: Mutex<State>,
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

impl Session {
    pub(super) fn new(checker: Checker, wait: Duration) -> Self {
        let connection = Arc::new(Connection::new());
        let permits = Arc::new(Permits::new(checker, connection.closed.clone()));
        let held_tasks = Arc::new(HeldTasks::new(connection.clone(), permits.clone()));
        Self {
            backlog: Backlog::new(),
            connection,
            held_tasks,
            permits,
            wait,
            state: Mutex::default(),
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
        self.connection.closed.cancel();
    }

    /// Waits for the last responses and reports, after the server has exited.
    pub(super) async fn finish(&self) {
        self.connection.server_gone.cancel();
        self.connection.jobs.close();
        self.connection.jobs.wait().await;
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

    /// Answers a tool call that was not forwarded, with a message for the model.
    pub(super) fn fail_call(&self, id: &Value, message: &str) {
        self.connection.respond_with(id.clone(), tool_error(message));
    }

    /// Asks whether the client may answer a question of the server. The error says why not.
    pub(super) async fn check_answer(&self, line: Bytes) -> Result<(), String> {
        let check = self.permits.checker.check(
            &line,
            None,
            Consumes::Nothing,
            Uuid::new_v4(),
            Duration::ZERO,
        );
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
            return self.connection.respond_with(id, task.handle());
        }

        let call = Call::new(id, line, warning, self.wait);
        let (decided, newest_call) = oneshot::channel();
        let mut state = self.state.lock();
        state
            .calls
            .insert(key(&call.id), OpenCall { cancelled: call.cancelled.clone(), result: None });
        let previous_call = state.newest_call.replace(newest_call);
        let session = self.clone();
        self.connection.jobs.spawn(async move {
            let checked = session.permits.check(&call, Consumes::Nothing, Duration::ZERO).await;
            // Calls are checked concurrently, but ungated ones keep their order.
            if let Some(previous_call) = previous_call {
                let _ = previous_call.await;
            }
            drop(decided);
            session.serve(call, checked, fingerprint, to_server).await;
        });
    }

    async fn serve(
        &self,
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
            return self.connection.respond_with(call.id, task.handle());
        }

        // Otherwise a waiting call looks like a running one, and nobody sees its link.
        if let Checked::Pending { task_message, .. } = &checked
            && !call.cancelled.is_cancelled()
            && let Some(token) = call.progress_token()
        {
            self.connection.report_progress(token, task_message).await;
        }

        match self.permits.permit(&mut call, checked).await {
            Ok(Permit { approval: Some(approval), run_lock }) => {
                let execution = self.execute(&call, to_server).await;
                // A task can run for hours, and its client may never ask for the result.
                drop(run_lock);
                let report = match execution {
                    Execution::Ended(report) => report,
                    Execution::Task(result) => tokio::select! {
                        biased;
                        Ok(report) = result => report,
                        () = self.connection.server_gone.cancelled() => Report::unknown(UNFINISHED),
                    },
                };
                self.permits.checker.report(approval, report).await;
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
                        match fingerprint
                            .and_then(|own| self.held_tasks.keep(call, own, &to_server))
                        {
                            Some(task) => self.connection.respond_with(id, task.handle()),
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

        let is_abandoned = call.cancelled.is_cancelled() || self.connection.closed.is_cancelled();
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
                () = self.connection.server_gone.cancelled() => Report::unknown(SERVER_EXITED),
                () = cancelled => Report::unknown(CANCELLED_WHILE_RUNNING),
            }
        } else {
            Report::failed(NEVER_SENT)
        };

        self.state.lock().calls.remove(&key(&call.id));
        Execution::Ended(unanswered)
    }
}

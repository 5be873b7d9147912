//! The life of a task: each poll checks its call, until one forwards it.

use std::time::Duration;

use serde_json::json;
use tokio::{
    sync::{MutexGuard, mpsc::WeakUnboundedSender, oneshot},
    time::{Instant, sleep, timeout},
};
use tonic::codegen::Bytes;

use super::{
    messages::{self, ServerCall, ServerTask},
    task::{Ending, RESULT_TTL, Task},
};
use crate::mcp::{
    check::Report,
    connection::{CANCEL_GRACE, CANCELLED_WHILE_RUNNING, Connection, NEVER_SENT, SERVER_EXITED},
    intercept::Reply,
    permit::{Call, MIN_CHECK_INTERVAL, NoPermit, Permit, Permits},
    server_output::UNFINISHED,
    tasks::TaskEvent,
};

/// How often we ask about a task of the server while the client does not, so that it gets a result.
const SERVER_POLL_INTERVAL: Duration = Duration::from_secs(60);

const RUNNING: &str = "The call was approved, and is running.";
const CANCELLED_EARLY: &str = "The call was cancelled, and was not executed.";
const CANCELLED_LATE: &str = "The call was cancelled while it ran, so its result is unknown.";

type ToServer = WeakUnboundedSender<Bytes>;

/// Returns when the task can be forgotten.
pub(super) async fn run(
    connection: &Connection,
    permits: &Permits,
    task: &Task,
    mut call: Call,
    server_call: &ServerCall,
    to_server: &ToServer,
) {
    match hold(permits, task, &mut call).await {
        Ok(Permit { approval, run_lock }) => {
            let forwarded = Forwarded { connection, task, call: server_call, to_server };
            let (ending, report) = forwarded.execute(run_lock).await;
            task.end(ending);
            if let Some(approval) = approval {
                permits.checker.report(approval, report).await;
            }
        }
        // The request stays open, so that a repeat can use a later approval. Frameworks also cancel
        // on a timeout, Strands 1.67 after five minutes.
        Err(_) if task.cancelled.is_cancelled() => task.end(Ending::Cancelled(CANCELLED_EARLY)),
        Err(Some(refusal)) => task.end(Ending::ToolError(refusal)),
        // The request stays open, so the call can be repeated once it is approved.
        Err(None) => return,
    }

    connection.closed.run_until_cancelled(timeout(RESULT_TTL, task.dropped.notified())).await;
}

/// Checks the call after each poll, until it may pass. The error has the message of a refusal, or
/// is `None` if the client has cancelled the task or gone.
async fn hold<'a>(
    permits: &'a Permits,
    task: &Task,
    call: &mut Call,
) -> Result<Permit<'a>, Option<String>> {
    while permits.unless_abandoned(call, task.next_poll()).await == Some(true) {
        // A poll shows that the client is there now, so its check waits for no decision.
        call.deadline = Instant::now();
        let checked = permits.unless_abandoned(call, permits.follow(call)).await.ok_or(None)?;
        match permits.permit(call, checked).await {
            Ok(permit) => return Ok(permit),
            Err(NoPermit::Refused(message)) => return Err(Some(message)),
            Err(NoPermit::NotYet(_)) => task.follow(call),
        }
        permits.unless_abandoned(call, sleep(MIN_CHECK_INTERVAL)).await;
    }
    Err(None)
}

/// A task whose call may pass.
struct Forwarded<'a> {
    connection: &'a Connection,
    task: &'a Task,
    call: &'a ServerCall,
    to_server: &'a ToServer,
}

impl Forwarded<'_> {
    async fn execute(&self, run_lock: Option<MutexGuard<'_, ()>>) -> (Ending, Report) {
        let Self { connection, task, .. } = self;
        let is_abandoned = task.cancelled.is_cancelled() || connection.closed.is_cancelled();
        let sent = if is_abandoned { None } else { self.request("tools/call", &self.call.params) };
        let Some((id, mut reply)) = sent else {
            return (Ending::Cancelled(CANCELLED_EARLY), Report::failed(NEVER_SENT));
        };
        task.set_running(RUNNING);

        let Reply { response, line } = tokio::select! {
            biased;
            Ok(reply) = &mut reply => reply,
            () = connection.server_gone.cancelled() => return server_exited(SERVER_EXITED),
            () = task.cancelled.cancelled() => {
                let params = json!({ "requestId": id });
                self.send(json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": params }).to_string());
                match timeout(CANCEL_GRACE, reply).await {
                    Ok(Ok(reply)) => reply,
                    Ok(Err(_)) | Err(_) => return cancelled_late(),
                }
            }
        };
        // A task of the server can run for hours.
        drop(run_lock);

        if let Some(TaskEvent::Started(server_task)) = &response.task {
            return self.follow_server_task(server_task).await;
        }
        match messages::call_ending(line.as_deref()) {
            // Some servers answer a cancelled request with an error.
            Ending::Error(_) if task.cancelled.is_cancelled() => cancelled_late(),
            ending => (ending, response.report),
        }
    }

    /// Takes over the result of the server's own task, which the client never sees.
    async fn follow_server_task(&self, id: &str) -> (Ending, Report) {
        let params = self.call.task_params(id);
        tokio::select! {
            biased;
            () = self.task.cancelled.cancelled() => {
                self.request("tasks/cancel", &params);
                cancelled_late()
            }
            Some(ended) = self.poll_server_task(&params) => ended,
            () = self.connection.server_gone.cancelled() => server_exited(UNFINISHED),
        }
    }

    /// `None` if the server can no longer be asked.
    async fn poll_server_task(&self, params: &str) -> Option<(Ending, Report)> {
        loop {
            let _ = timeout(SERVER_POLL_INTERVAL, self.task.polled.notified()).await;
            let (_, reply) = self.request("tasks/get", params)?;
            let Reply { response, line } = reply.await.ok()?;

            let state = match line {
                Some(line) => messages::server_task(&line),
                None => ServerTask::Ended(messages::call_ending(None)),
            };
            let report = match response.task {
                Some(TaskEvent::Ended(_, report)) => report,
                Some(TaskEvent::Started(_)) | None => Report::unknown(UNFINISHED),
            };
            match state {
                ServerTask::Working { message } => {
                    self.task.set_running(message.as_deref().unwrap_or(RUNNING));
                }
                ServerTask::Asking => {
                    self.request("tasks/cancel", params);
                    return Some((messages::question(), report));
                }
                ServerTask::Ended(ending) => return Some((ending, report)),
            }
        }
    }

    /// Sends a request under a fresh id. `None` if the server's stdin is closed.
    fn request(&self, method: &str, params: &str) -> Option<(String, oneshot::Receiver<Reply>)> {
        let (id, reply) = self.connection.interceptor.expect_response();
        let line =
            format!(r#"{{"jsonrpc":"2.0","id":"{id}","method":"{method}","params":{params}}}"#);
        self.send(line).then_some((id, reply))
    }

    fn send(&self, line: String) -> bool {
        self.to_server.upgrade().is_some_and(|to_server| to_server.send(line.into()).is_ok())
    }
}

fn cancelled_late() -> (Ending, Report) {
    (Ending::Cancelled(CANCELLED_LATE), Report::unknown(CANCELLED_WHILE_RUNNING))
}

fn server_exited(evidence: &str) -> (Ending, Report) {
    (messages::unknown_result("the server has exited"), Report::unknown(evidence))
}

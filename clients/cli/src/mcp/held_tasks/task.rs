//! The state of one task, and its form on the wire.

use std::{sync::Arc, time::Duration};

use approval_api::ext_authz::tool_error;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_json::value::RawValue;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::Fingerprint;
use crate::mcp::{check::ApprovalName, permit::Call};

/// Tells our tasks from the server's, even after we have forgotten them.
pub(super) const ID_PREFIX: &str = "approvalctl-";

/// Follows the prefix. Claude Code 2.1 tells its model that a task "keeps running on the server",
/// and quotes the id, but never `statusMessage`.
const ID_HINT: &str = "not-run-until-approved-";

/// How long a task that was not forwarded is kept without a poll.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_mins(10);

/// How long a finished task is kept.
pub(super) const RESULT_TTL: Duration = Duration::from_hours(1);

/// Each poll of a held task costs the authority a check.
const POLL_INTERVAL_MS: u64 = 2000;

pub(in crate::mcp) struct Task {
    pub(super) id: String,
    pub(super) fingerprint: Fingerprint,
    pub(super) cancelled: CancellationToken,
    /// Keeps at most one poll, however many overlap.
    pub(super) polled: Notify,
    /// Notified if the finished task must make room for a new one.
    pub(super) dropped: Notify,
    /// When the client last got or polled the task.
    seen: Mutex<Instant>,
    created: Timestamp,
    state: Mutex<State>,
}

#[derive(Clone)]
struct State {
    phase: Phase,
    message: String,
    updated: Timestamp,
    /// Whether the client has received the ending.
    is_ending_read: bool,
}

impl State {
    fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Ended(_))
    }
}

#[derive(Clone)]
enum Phase {
    /// It waits for this approval, or must ask for a new one.
    Held(Option<Uuid>),
    Forwarded,
    /// Shared with the responses that the client has not read yet.
    Ended(Arc<Ending>),
}

pub(super) enum Ending {
    /// The tool's result.
    Result(Box<RawValue>),
    /// Why there is no result, for the model.
    ToolError(String),
    /// The server's JSON-RPC error.
    Error(Box<RawValue>),
    /// Cancelled, with a message that says whether the tool may have run.
    Cancelled(&'static str),
}

impl Task {
    pub(super) fn new(fingerprint: Fingerprint, cancelled: CancellationToken) -> Self {
        let created = Timestamp::now();
        let state = State {
            phase: Phase::Held(None),
            message: String::new(),
            updated: created,
            is_ending_read: false,
        };
        Self {
            id: format!("{ID_PREFIX}{ID_HINT}{}", Uuid::new_v4()),
            fingerprint,
            cancelled,
            polled: Notify::new(),
            dropped: Notify::new(),
            seen: Mutex::new(Instant::now()),
            created,
            state: Mutex::new(state),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        !self.cancelled.is_cancelled() && !self.state.lock().has_ended()
    }

    /// Whether it has finished, and its client no longer waits for the ending.
    pub(super) fn can_be_dropped(&self) -> bool {
        let state = self.state.lock();
        state.has_ended() && (state.is_ending_read || self.cancelled.is_cancelled())
    }

    pub(super) fn waits_for(&self, approval: &ApprovalName) -> bool {
        matches!(self.state.lock().phase, Phase::Held(Some(id)) if id == approval.id)
    }

    /// The result of the tool call that gets this task.
    pub(in crate::mcp) fn handle(&self) -> Snapshot {
        self.snapshot("task")
    }

    /// The result of `tasks/get`. The poll lets the task take its next step.
    pub(super) fn poll(&self) -> Snapshot {
        self.polled.notify_one();
        self.snapshot("complete")
    }

    fn snapshot(&self, result_type: &'static str) -> Snapshot {
        *self.seen.lock() = Instant::now();
        let mut state = self.state.lock();
        state.is_ending_read = state.has_ended();
        Snapshot { result_type, id: self.id.clone(), created: self.created, state: state.clone() }
    }

    /// Waits for a poll. `false` once the client has shown no interest for [`IDLE_TIMEOUT`].
    pub(super) async fn next_poll(&self) -> bool {
        loop {
            let seen = *self.seen.lock();
            if timeout_at(seen + IDLE_TIMEOUT, self.polled.notified()).await.is_ok() {
                return true;
            }
            if *self.seen.lock() == seen {
                return false;
            }
        }
    }

    /// Shows what the task's call waits for.
    pub(super) fn follow(&self, call: &Call) {
        let approval = call.request.approval().map(|approval| approval.id);
        self.update(Phase::Held(approval), &call.task_message);
    }

    pub(super) fn set_running(&self, message: &str) {
        self.update(Phase::Forwarded, message);
    }

    pub(super) fn end(&self, ending: Ending) {
        let message = match &ending {
            Ending::Result(_) => "The tool has finished.".to_owned(),
            Ending::ToolError(message) => message.clone(),
            Ending::Error(_) => "The server returned an error.".to_owned(),
            Ending::Cancelled(message) => (*message).to_owned(),
        };
        self.update(Phase::Ended(Arc::new(ending)), &message);
    }

    fn update(&self, phase: Phase, message: &str) {
        let mut state = self.state.lock();
        if state.message != message {
            message.clone_into(&mut state.message);
            state.updated = Timestamp::now();
        }
        state.phase = phase;
    }
}

/// A task as the client sees it.
pub(in crate::mcp) struct Snapshot {
    result_type: &'static str,
    id: String,
    created: Timestamp,
    state: State,
}

impl Serialize for Snapshot {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let State { phase, message, updated, .. } = &self.state;
        let mut task = serializer.serialize_map(None)?;
        task.serialize_entry("resultType", self.result_type)?;
        task.serialize_entry("taskId", &self.id)?;
        task.serialize_entry("statusMessage", message)?;
        task.serialize_entry("createdAt", &format!("{:.3}", self.created))?;
        task.serialize_entry("lastUpdatedAt", &format!("{updated:.3}"))?;
        task.serialize_entry("pollIntervalMs", &POLL_INTERVAL_MS)?;

        let Phase::Ended(ending) = phase else {
            // Clients may give up after the time to live, and people can take days.
            task.serialize_entry("ttlMs", &())?;
            task.serialize_entry("status", "working")?;
            return task.end();
        };

        let ttl = updated.duration_since(self.created).unsigned_abs() + RESULT_TTL;
        task.serialize_entry("ttlMs", &ttl.as_millis())?;
        let status = match &**ending {
            Ending::Result(result) => task.serialize_entry("result", result).map(|()| "completed"),
            Ending::ToolError(why) => {
                task.serialize_entry("result", &tool_error(why)).map(|()| "completed")
            }
            Ending::Error(error) => task.serialize_entry("error", error).map(|()| "failed"),
            Ending::Cancelled(_) => Ok("cancelled"),
        };
        task.serialize_entry("status", status?)?;
        task.end()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn task_is_forgotten_ten_minutes_after_its_client_last_saw_it() {
        let task = Task::new(Fingerprint(String::new()), CancellationToken::new());
        let start = Instant::now();

        task.poll();
        task.poll();
        assert!(task.next_poll().await);

        // An identical call keeps the task, but it is no poll.
        let identical_call = async {
            sleep(Duration::from_mins(9)).await;
            task.handle();
        };
        let (is_polled, ()) = tokio::join!(task.next_poll(), identical_call);

        assert!(!is_polled);
        assert_eq!(start.elapsed(), Duration::from_mins(19));
    }
}

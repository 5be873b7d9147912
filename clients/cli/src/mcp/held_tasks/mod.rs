//! Held calls that the wrapper keeps as tasks (`io.modelcontextprotocol/tasks`, MCP 2026-07-28).
//!
//! This module answers the client from memory. `run` checks and forwards the calls.

use std::{collections::BTreeMap, sync::Arc};

use approval_api::{digest::sha256_hex, json};
use parking_lot::Mutex;
use serde_json::{Value, json, value::RawValue};
use tonic::codegen::Bytes;

use self::{
    messages::ServerCall,
    task::{ID_PREFIX, Task},
};
use super::{
    check::ApprovalName,
    connection::{Connection, ToServer},
    permit::{Call, Permits, Request},
    task_extension::EXTENSION,
};

mod messages;
mod run;
mod task;

/// Finished tasks count too, because they keep their results. Some of them make room for new ones.
const MAX_TASKS: usize = 64;

/// JSON-RPC 2.0, section 5.1.
const INVALID_PARAMS: i32 = -32602;

/// MCP 2026-07-28.
const MISSING_CLIENT_CAPABILITY: i32 = -32021;

/// Equal for identical calls.
#[derive(PartialEq)]
pub(super) struct Fingerprint(String);

impl Fingerprint {
    pub(super) fn of(
        tool: &str,
        arguments: Option<&RawValue>,
        others: &BTreeMap<String, String>,
    ) -> Self {
        Self(sha256_hex(json!([tool, arguments.map(json::compact), others]).to_string()))
    }
}

/// A request of the client about one of our tasks.
pub(super) struct TaskRequest {
    method: Method,
    task_id: String,
}

enum Method {
    Get,
    Update,
    Cancel,
}

impl TaskRequest {
    /// `None` for another method, or a task of the server.
    pub(super) fn new(method: &str, task_id: String) -> Option<Self> {
        let method = match method {
            "tasks/get" => Method::Get,
            "tasks/update" => Method::Update,
            "tasks/cancel" => Method::Cancel,
            _ => return None,
        };
        task_id.starts_with(ID_PREFIX).then_some(Self { method, task_id })
    }
}

pub(super) struct HeldTasks {
    /// Oldest first.
    tasks: Mutex<Vec<Arc<Task>>>,
    connection: Arc<Connection>,
    permits: Arc<Permits>,
}

impl HeldTasks {
    pub(super) fn new(connection: Arc<Connection>, permits: Arc<Permits>) -> Self {
        Self { tasks: Mutex::default(), connection, permits }
    }

    /// The open task of an identical call, or of a call that waits for the same approval.
    pub(super) fn find(
        &self,
        fingerprint: &Fingerprint,
        approval: Option<&ApprovalName>,
    ) -> Option<Arc<Task>> {
        let tasks = self.tasks.lock();
        let mut open = tasks.iter().filter(|task| task.is_open());
        open.find(|task| {
            task.fingerprint == *fingerprint
                || approval.is_some_and(|approval| task.waits_for(approval))
        })
        .cloned()
    }

    /// The task for a call whose wait is over. `None` if it was never held, or there is no room.
    pub(super) fn keep(
        self: &Arc<Self>,
        mut call: Call,
        fingerprint: Fingerprint,
        to_server: &ToServer,
    ) -> Option<Arc<Task>> {
        if matches!(call.request, Request::NotAsked) || self.connection.closed.is_cancelled() {
            return None;
        }
        if let Some(task) = self.find(&fingerprint, call.request.approval()) {
            return Some(task);
        }

        let server_call = ServerCall::of(&call.line)?;
        let mut tasks = self.tasks.lock();
        if tasks.len() >= MAX_TASKS {
            let oldest = tasks.iter().position(|task| task.can_be_dropped())?;
            tasks.remove(oldest).dropped.notify_one();
        }

        // The copy frees the line's room in the backlog, which other calls need.
        call.line = Bytes::copy_from_slice(&call.line);
        let task = Arc::new(Task::new(fingerprint, call.cancelled.clone()));
        task.follow(&call);
        tasks.push(task.clone());

        let held = self.clone();
        let own = task.clone();
        // The server's stdin must be able to close while the task exists.
        let to_server = to_server.downgrade();
        self.connection.jobs.spawn(async move {
            run::run(&held.connection, &held.permits, &own, call, &server_call, &to_server).await;
            held.tasks.lock().retain(|task| task.id != own.id);
        });
        Some(task)
    }

    pub(super) fn answer(
        &self,
        id: Value,
        TaskRequest { method, task_id }: &TaskRequest,
        supports_tasks: bool,
    ) {
        if !supports_tasks {
            let error = json!({
                "code": MISSING_CLIENT_CAPABILITY,
                "message": format!("approvalctl: the request must declare {EXTENSION}"),
                "data": { "requiredCapabilities": { "extensions": { EXTENSION: {} } } },
            });
            return self.connection.respond_with_error(id, error);
        }
        let Some(task) = self.tasks.lock().iter().find(|task| task.id == *task_id).cloned() else {
            let message = "approvalctl: no such task. It has expired, or the wrapper was \
                restarted. Check whether the call took effect before you repeat it.";
            return self
                .connection
                .respond_with_error(id, json!({ "code": INVALID_PARAMS, "message": message }));
        };

        let acknowledgement = json!({ "resultType": "complete" });
        match method {
            Method::Get => self.connection.respond_with(id, task.poll()),
            // Our tasks ask no questions, and answers to unknown ones are ignored.
            Method::Update => self.connection.respond_with(id, acknowledgement),
            Method::Cancel => {
                task.cancelled.cancel();
                self.connection.respond_with(id, acknowledgement);
            }
        }
    }
}

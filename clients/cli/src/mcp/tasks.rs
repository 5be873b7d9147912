//! Approved calls that continue as tasks of the server (MCP 2025-11-25, and SEP-2663 since
//! 2026-07-28). The client polls these itself, so the wrapper only sees what the server tells it.

use std::collections::HashMap;

use tokio::sync::oneshot;

use super::check::Report;

/// What a message of the server says about the task with this id.
pub(super) enum TaskEvent {
    Started(String),
    Ended(String, Report),
}

/// The tasks whose result is still to be reported, by their id.
#[derive(Default)]
pub(super) struct Tasks(HashMap<String, Task>);

struct Task {
    /// The key of the client's `tasks/result`, whose response is the tool's own result.
    result_request: Option<String>,
    result: oneshot::Sender<Report>,
}

impl Tasks {
    pub(super) fn follow(&mut self, id: String) -> oneshot::Receiver<Report> {
        let (result, receiver) = oneshot::channel();
        self.0.insert(id, Task { result_request: None, result });
        receiver
    }

    /// Notes a request of the client. `result_of` is the task whose result it asks for.
    pub(super) fn observe_request(&mut self, key: &str, result_of: Option<&str>) {
        for (id, task) in &mut self.0 {
            if result_of == Some(id.as_str()) {
                task.result_request = Some(key.to_owned());
            } else {
                // A client can reuse the id of a request that it has cancelled.
                task.result_request.take_if(|request| request == key);
            }
        }
    }

    /// Ends the task that a message of the server settles, if there is one.
    pub(super) fn observe_response(&mut self, key: &str, report: Report, event: Option<TaskEvent>) {
        let asked = self.0.iter().find(|(_, task)| task.result_request.as_deref() == Some(key));
        let (id, report) = match (asked, event) {
            (Some((id, _)), _) => (id.clone(), report),
            (None, Some(TaskEvent::Ended(id, report))) => (id, report),
            (None, Some(TaskEvent::Started(_)) | None) => return,
        };
        if let Some(task) = self.0.remove(&id) {
            let _ = task.result.send(report);
        }
    }
}

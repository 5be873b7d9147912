//! Logs the calls that stops refuse. They leave no event, but after an incident people need to know
//! what the agent went on to try.
//!
//! A stopped agent may retry in a tight loop, so the rate is limited. Each namespace has its own
//! limit, so that one tenant cannot hide another's lines.

use std::{collections::HashMap, sync::Arc, time::Duration};

use approval_api::names::{Action, Namespace, Principal, WorkspaceId};
use parking_lot::Mutex;
use uuid::Uuid;

const WINDOW: Duration = Duration::from_secs(5);
const MAX_LINES_PER_WINDOW: u64 = 50;

/// A call that a stop has refused. It has no reason, context or user, because `erase` cannot reach
/// the server's log.
pub struct StoppedCall<'a> {
    pub namespace: &'a Namespace,
    pub stop_id: Uuid,
    pub principal: &'a Principal,
    /// `None` for a request on a proxy's ungated route.
    pub operation: Option<(&'a WorkspaceId, &'a Action)>,
}

#[derive(Clone, Default)]
pub struct RefusalLog {
    /// The number of refused calls in each namespace's current window.
    counts: Arc<Mutex<HashMap<Namespace, u64>>>,
}

impl RefusalLog {
    /// Logs a call, or only counts it if its namespace has reached the limit.
    pub fn record(
        &self,
        StoppedCall { namespace, stop_id, principal, operation }: StoppedCall<'_>,
    ) {
        let count = *self
            .counts
            .lock()
            .entry(namespace.clone())
            .and_modify(|count| *count += 1)
            .or_insert(1);
        if count == 1 {
            tokio::spawn(self.clone().close_window(namespace.clone()));
        }
        if count <= MAX_LINES_PER_WINDOW {
            tracing::info!(
                %namespace,
                workspace = operation.map(|(workspace, _)| workspace.as_str()),
                action = operation.map(|(_, action)| action.as_str()),
                %principal,
                %stop_id,
                "a stop refused a call"
            );
        }
    }

    async fn close_window(self, namespace: Namespace) {
        tokio::time::sleep(WINDOW).await;
        let count = self.counts.lock().remove(&namespace).unwrap_or_default();
        if count > MAX_LINES_PER_WINDOW {
            let omitted = count - MAX_LINES_PER_WINDOW;
            tracing::info!(%namespace, omitted, "a stop refused more calls than were logged");
        }
    }
}

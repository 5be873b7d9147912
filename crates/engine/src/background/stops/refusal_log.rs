//! Logs the calls that stops refuse. They leave no event, but after an incident people need to know
//! what the agent went on to try.
//!
//! A stopped agent may retry in a tight loop, so the rate is limited, and a window logs each kind
//! of call only once. Each namespace has its own limit, so that one tenant cannot hide another's
//! lines.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use approval_api::names::{Action, Namespace, Principal, WorkspaceId};
use parking_lot::Mutex;
use uuid::Uuid;

const WINDOW: Duration = Duration::from_secs(5);
const MAX_LINES_PER_WINDOW: usize = 50;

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
    windows: Arc<Mutex<HashMap<Namespace, Window>>>,
}

/// The refused calls of one namespace in the current [`WINDOW`].
#[derive(Default)]
struct Window {
    logged: HashSet<(Principal, Option<(WorkspaceId, Action)>)>,
    omitted: u64,
}

impl RefusalLog {
    /// Logs a call. It is only counted if the window already has a line with its principal,
    /// workspace and action, or has reached the limit.
    pub fn record(
        &self,
        StoppedCall { namespace, stop_id, principal, operation }: StoppedCall<'_>,
    ) {
        let mut windows = self.windows.lock();
        let window = windows.entry(namespace.clone()).or_insert_with(|| {
            tokio::spawn(self.clone().close_window(namespace.clone()));
            Window::default()
        });
        let names = operation.map(|(workspace, action)| (workspace.clone(), action.clone()));
        let has_room = window.logged.len() < MAX_LINES_PER_WINDOW;
        if has_room && window.logged.insert((principal.clone(), names)) {
            drop(windows);
            tracing::info!(
                %namespace,
                workspace = operation.map(|(workspace, _)| workspace.as_str()),
                action = operation.map(|(_, action)| action.as_str()),
                %principal,
                %stop_id,
                "a stop refused a call"
            );
        } else {
            window.omitted += 1;
        }
    }

    async fn close_window(self, namespace: Namespace) {
        tokio::time::sleep(WINDOW).await;
        let Window { omitted, .. } = self.windows.lock().remove(&namespace).unwrap_or_default();
        if omitted > 0 {
            tracing::info!(%namespace, omitted, "a stop refused more calls than were logged");
        }
    }
}

use std::{sync::mpsc, time::Duration};

use test_support::{database::Database, poll::Wait};
use tokio::{task::spawn_blocking, time};

/// Stops tokio's clock until this value is dropped, so that a busy machine cannot cause a timeout.
/// The runtime must have one thread. PostgreSQL's own timeouts keep running.
pub struct FrozenClock {
    _ends_blocking_task: mpsc::Sender<()>,
}

impl FrozenClock {
    pub fn new() -> Self {
        // A paused clock skips to the next timer whenever the runtime is idle, unless a blocking
        // task is running.
        let (sender, receiver) = mpsc::channel();
        spawn_blocking(move || receiver.recv());
        time::pause();
        Self { _ends_blocking_task: sender }
    }

    /// Waits until the statement with this label is waiting for a lock, and then advances the
    /// clock.
    pub async fn advance_while_blocked(&self, database: &Database, label: &str, delay: Duration) {
        let blocked = "SELECT FROM pg_stat_activity
            WHERE datname = current_database() AND wait_event_type = 'Lock' AND query LIKE $1";
        let pattern = format!("%/* {label}() */%");
        let session = database.connect().await;

        // `eventually` sleeps between its attempts, so it would never return.
        let wait = Wait::until("the statement waits for a lock");
        while session.query(blocked, &[&pattern]).await.unwrap().is_empty() {
            wait.check_deadline();
        }

        time::advance(delay).await;
    }
}

impl Drop for FrozenClock {
    fn drop(&mut self) {
        time::resume();
    }
}

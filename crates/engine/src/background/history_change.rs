//! Adopts a changed history without waiting for a call, so that nobody is shown a request from
//! before a failover.

use std::time::Duration;

use approval_store::Store;

use crate::{executor::Executor, retry::log_retry};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs until it is dropped. The poll of the stops finds the change, so this sends no statement
/// until there is one.
pub(super) async fn run(store: &Store, executor: &Executor) {
    loop {
        store.history_changed().await;
        if let Err(error) = executor.adopt_history().await {
            log_retry(&error, "cannot cancel the approvals of the database's earlier history yet");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

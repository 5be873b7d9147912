//! Expires and escalates approvals when they are due.

use std::time::Duration;

use approval_core::error::Error;
use approval_runtime::telemetry::metrics::METRICS;
use approval_store::{Store, approvals::due::LIMIT_PER_NAMESPACE};
use futures_util::future::join_all;
use jiff::Timestamp;
use tokio::time::timeout;

use crate::executor::Executor;

/// The time between two rounds. Approvals expire at most this much late.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long a round waits for its approvals to be updated.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of approvals of one round.
const MAX_APPROVALS_PER_ROUND: i64 = 1000;

/// Some approvals are still due. The log says why.
struct StillDue;

/// Runs until it is dropped.
pub(super) async fn run(store: &Store, executor: &Executor) {
    loop {
        let done = apply_due(store, executor).await;
        if done.is_ok() {
            METRICS.deadlines_last_run.set(Timestamp::now().as_second());
        }
        match done {
            // There may be more.
            Ok(LIMIT_PER_NAMESPACE..) => {}
            Ok(_) | Err(StillDue) => tokio::time::sleep(INTERVAL).await,
        }
    }
}

/// Returns the number of due approvals.
async fn apply_due(store: &Store, executor: &Executor) -> Result<i64, StillDue> {
    let due = store.due(MAX_APPROVALS_PER_ROUND).await.map_err(|failure| {
        failure.log("cannot read due approvals");
        StillDue
    })?;
    // An approval that hangs, for example behind a lock, must not delay the others.
    let work = due.iter().map(|(namespace, id)| async {
        let applying = executor.apply_deadlines(namespace, *id);
        timeout(APPLY_TIMEOUT, applying).await.unwrap_or(Err(Error::StoreUnavailable))
    });
    let mut done = Ok(due.len() as i64);
    for (result, (namespace, id)) in join_all(work).await.into_iter().zip(&due) {
        if let Err(error) = result {
            // The next round finds it again.
            tracing::info!(%error, %namespace, %id, "cannot update a due approval");
            done = Err(StillDue);
        }
    }
    done
}

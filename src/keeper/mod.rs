//! The keeper: expires and escalates approvals when they are due, and deletes old ones.
//!
//! Every server has a keeper. They do not know each other: the executor reads an approval again
//! with its locks held, and the second keeper finds nothing left to do.

use std::time::Duration;

use futures_util::future::join_all;
use jiff::{SignedDuration, Timestamp};
use tokio::time::timeout;

use crate::{
    error::Error,
    executor::Executor,
    restart::restart_on_panic,
    store::{Store, due::LIMIT_PER_NAMESPACE},
    telemetry::metrics::METRICS,
};

mod clock;
mod distrust;
mod pending_count;
mod retention;
pub mod seen_heads;
pub mod signer;
pub mod stops;

pub use distrust::revoke_distrusted;

/// Between two rounds. Approvals expire at most this much late.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long a round waits for the approvals of the last one.
const PATIENCE: Duration = Duration::from_secs(5);

/// Most approvals of one round.
const AT_ONCE: i64 = 1000;

/// Some approvals are still due. The log says why.
struct StillDue;

/// Expires, escalates and deletes.
pub struct Keeper {
    store: Store,
    executor: Executor,
    retention: SignedDuration,
}

impl Keeper {
    /// A keeper for all namespaces. It deletes events that are older than `retention`, and each
    /// approval with its last event.
    pub fn new(store: Store, executor: Executor, retention: SignedDuration) -> Self {
        Self { store: store.for_background(), executor, retention }
    }

    /// Runs until it is dropped.
    pub async fn run(self) {
        tokio::join!(
            restart_on_panic("deadlines", || self.run_deadlines()),
            restart_on_panic("retention", || retention::run(&self.store, self.retention)),
            restart_on_panic("counting", || pending_count::run(&self.store)),
            restart_on_panic("comparing clocks", || clock::run(&self.store))
        );
    }

    async fn run_deadlines(&self) {
        loop {
            let done = self.apply_due().await;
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
    async fn apply_due(&self) -> Result<i64, StillDue> {
        let due = self.store.due(AT_ONCE).await.map_err(|failure| {
            failure.log("cannot read due approvals");
            StillDue
        })?;
        // An approval that hangs, for example behind a lock, must not delay the others.
        let work = due.iter().map(|(namespace, id)| async {
            let keeping = self.executor.apply_deadlines(namespace, *id);
            timeout(PATIENCE, keeping).await.unwrap_or(Err(Error::StoreUnavailable))
        });
        let mut done = Ok(due.len() as i64);
        for (kept, (namespace, id)) in join_all(work).await.into_iter().zip(&due) {
            if let Err(error) = kept {
                // The next round finds it again.
                tracing::info!(%error, %namespace, %id, "cannot update a due approval");
                done = Err(StillDue);
            }
        }
        done
    }
}

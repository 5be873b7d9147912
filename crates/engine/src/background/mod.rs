//! Background jobs, one per file.
//!
//! Every server runs all of them, without coordination: the executor reads an approval again under
//! its locks, so a second server finds nothing left to do.

use approval_runtime::restart::restart_on_panic;
use approval_store::Store;
use jiff::SignedDuration;

use crate::executor::Executor;

pub mod checkpoint_file;
mod clock_skew;
mod deadlines;
mod distrust;
mod history_change;
mod pending_count;
mod retention;
mod roleless_passkeys;
mod shell_analyses;
pub mod signer;
pub mod stops;

pub use distrust::revoke_distrusted;
pub use roleless_passkeys::remove_roleless_passkeys;
pub use shell_analyses::forget_unused_analyses;

/// The periodic jobs that need only the database.
#[derive(Clone)]
pub struct BackgroundJobs {
    store: Store,
    executor: Executor,
    retention: Option<SignedDuration>,
}

impl BackgroundJobs {
    /// Retention deletes events that are older than `retention`, and each approval with its last
    /// event. With `None`, it deletes neither.
    pub fn new(store: Store, executor: Executor, retention: Option<SignedDuration>) -> Self {
        Self { store: store.for_background(), executor, retention }
    }

    /// Runs until it is dropped.
    pub async fn run(self) {
        tokio::join!(
            restart_on_panic("deadlines", || deadlines::run(&self.store, &self.executor)),
            restart_on_panic("retention", || retention::run(&self.store, self.retention)),
            restart_on_panic("history", || history_change::run(&self.store, &self.executor)),
            restart_on_panic("counting", || pending_count::run(&self.store)),
            restart_on_panic("comparing clocks", || clock_skew::run(&self.store))
        );
    }
}

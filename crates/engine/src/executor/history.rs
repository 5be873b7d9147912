//! Starts a new history, for example after a restore from a backup.

use approval_api::names::Namespace;
use approval_core::{
    approval::{CancelCause, transition::Command},
    error::Error,
};
use approval_store::approvals::listing::Selection;

use super::Executor;

impl Executor {
    /// Cancels every open approval of a namespace and gives its log a new epoch. Returns the number
    /// of cancelled approvals.
    ///
    /// After a restore, approvals that were consumed since the backup are open again, and old
    /// cursors could match new events. No server may run meanwhile. After a failure, run this
    /// again.
    pub async fn begin_history(&self, namespace: &Namespace) -> Result<usize, Error> {
        let cancel = Command::Cancel { cause: CancelCause::Restore, by: None };
        let mut cancelled = 0;
        loop {
            cancelled += self.cancel_open(namespace, Selection::All, |_| true, &cancel).await?;
            if self.shared.store.begin_epoch(namespace).await? {
                return Ok(cancelled);
            }
        }
    }
}

//! Starts a new history, for example after a restore from a backup.

use approval_api::names::Namespace;
use approval_core::{
    approval::{CancelCause, transition::Command},
    error::Error,
};
use futures_util::future::try_join_all;

use super::{Executor, MAX_BATCH_SIZE};
use crate::auth::commit_rights::CommitRights;

impl Executor {
    /// Cancels every open approval of a namespace and gives its log a new epoch. Returns the number
    /// of cancelled approvals.
    ///
    /// After a restore, approvals that were consumed since the backup are open again, and old
    /// cursors could match new events. No server may run meanwhile. After a failure, run this
    /// again.
    pub async fn begin_history(&self, namespace: &Namespace) -> Result<usize, Error> {
        let limit = i64::try_from(MAX_BATCH_SIZE).map_err(Error::internal)?;
        let mut cancelled = 0;
        loop {
            let open = self.shared.store.open_approvals(namespace, limit).await?;
            let ended = open.iter().map(|id| {
                let cancel = Command::Cancel { cause: CancelCause::Restore, by: None };
                self.command(namespace, *id, cancel, CommitRights::default())
            });
            cancelled += try_join_all(ended).await?.len();
            if open.is_empty() && self.shared.store.begin_epoch(namespace).await? {
                return Ok(cancelled);
            }
        }
    }
}

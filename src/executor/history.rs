//! Starts a new history, for example after a restore from a backup.

use approval_api::names::Namespace;
use approval_core::{approval::transition::Command, error::Error};
use futures_util::future::try_join_all;

use super::{Executor, MAX_BATCH_SIZE};
use crate::auth::commit_rights::CommitRights;

impl Executor {
    /// Revokes every open approval of a namespace and gives its log a new epoch. Returns the number
    /// of revoked approvals.
    ///
    /// After a restore, approvals that were consumed since the backup are open again, and old
    /// cursors could match new events. No server may run meanwhile. After a failure, run this
    /// again.
    pub async fn begin_history(&self, namespace: &Namespace) -> Result<usize, Error> {
        let limit = i64::try_from(MAX_BATCH_SIZE).map_err(Error::internal)?;
        let mut revoked = 0;
        loop {
            let open = self.shared.store.open_approvals(namespace, limit).await?;
            let ended = open.iter().map(|id| {
                let end = Command::End { by: None };
                self.command(namespace, *id, end, CommitRights::default())
            });
            revoked += try_join_all(ended).await?.len();
            if open.is_empty() && self.shared.store.begin_epoch(namespace).await? {
                return Ok(revoked);
            }
        }
    }
}

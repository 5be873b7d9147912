//! Starts a new history, for example after a restore from a backup.

use approval_api::names::Namespace;
use approval_core::{
    approval::{CancelCause, transition::Command},
    error::Error,
};
use approval_store::log::MAX_LOGS_PER_TRANSACTION;
use futures_util::{TryFutureExt, future::try_join_all};

use super::Executor;
use crate::auth::commit_permissions::CommitPermissions;

impl Executor {
    /// Cancels every open approval of some namespaces and gives their logs new epochs. Returns the
    /// number of cancelled approvals.
    ///
    /// After a restore, approvals that were consumed since the backup are open again, and old
    /// cursors could match new events. No server may run meanwhile. After a failure, run this
    /// again.
    pub async fn begin_histories(&self, namespaces: &[Namespace]) -> Result<usize, Error> {
        let cancel = Command::Cancel { cause: CancelCause::Restore, by: None };
        let mut cancelled = 0;
        for namespaces in namespaces.chunks(MAX_LOGS_PER_TRANSACTION) {
            loop {
                let open = self.shared.store.begin_epochs(namespaces).await?;
                if open.is_empty() {
                    break;
                }
                let commands = open.iter().map(|(namespace, id)| {
                    let permissions = CommitPermissions::unchecked();
                    // Together, the cancelled approvals could take hundreds of megabytes.
                    self.own_command(namespace, *id, cancel.clone(), permissions).map_ok(drop)
                });
                cancelled += try_join_all(commands).await?.len();
            }
        }
        Ok(cancelled)
    }
}

//! Starts a new history, for example after a restore from a backup.

use std::slice;

use approval_api::names::Namespace;
use approval_core::{
    approval::{ApprovalKey, CancelCause, transition::Command},
    error::Error,
};
use approval_store::log::MAX_LOGS_PER_TRANSACTION;
use futures_util::future::join_all;

use super::Executor;
use crate::auth::commit_permissions::CommitPermissions;

impl Executor {
    /// Gives the logs of some namespaces new epochs, and cancels their open approvals. Returns the
    /// number of cancelled approvals.
    ///
    /// After a restore, approvals that were consumed since the backup are open again, and old
    /// cursors could match new events. No server may run meanwhile. After a failure, run this
    /// again.
    ///
    /// An approval that cannot be cancelled although the database works is logged and **stays
    /// open**, because a forged row must not keep every tenant down. Call [`cancel_remaining`]
    /// afterwards.
    ///
    /// [`cancel_remaining`]: approval_store::schema::new_history::NewHistory::cancel_remaining
    pub async fn begin_histories(&self, namespaces: &[Namespace]) -> Result<usize, Error> {
        let store = &self.shared.store;
        let mut cancelled = 0;
        for namespaces in namespaces.chunks(MAX_LOGS_PER_TRANSACTION) {
            store.begin_epochs(namespaces).await?;
            let mut open = store.open_approvals_after(namespaces, None).await?;
            while !open.is_empty() {
                cancelled += self.cancel_each(&open).await?;
                open = store.open_approvals_after(namespaces, open.last()).await?;
            }
        }
        Ok(cancelled)
    }

    /// Returns the number of approvals that it has cancelled.
    async fn cancel_each(&self, keys: &[ApprovalKey]) -> Result<usize, Error> {
        let store = &self.shared.store;
        let results = join_all(keys.iter().map(|key| self.cancel_for_restore(key))).await;
        let mut cancelled = 0;
        for (key, mut result) in keys.iter().zip(results) {
            let (namespace, id) = key;
            // A huge forged approval makes its whole batch time out, but so does a lock or an
            // outage. Those must fail the command, or a genuine approval would be closed without
            // its event.
            if result.as_ref().is_err_and(|error| !matches!(error, Error::Internal(_))) {
                store.wait_for_approval(key).await?;
                store.begin_epochs(slice::from_ref(namespace)).await?;
                result = self.cancel_for_restore(key).await;
            }
            match result {
                Ok(()) => cancelled += 1,
                Err(error) => tracing::warn!(%error, %namespace, %id, "cannot cancel an approval"),
            }
        }
        Ok(cancelled)
    }

    pub(super) async fn cancel_for_restore(
        &self,
        (namespace, id): &ApprovalKey,
    ) -> Result<(), Error> {
        let cancel = Command::Cancel { cause: CancelCause::Restore, by: None };
        self.own_command(namespace, *id, cancel, CommitPermissions::unchecked()).await.map(drop)
    }
}

//! Continues after a failover or a restored dump: cancels the open approvals, and then records the
//! database's new history. No batch runs in between, on any server.

use approval_core::{approval::ApprovalKey, error::Error};
use approval_store::log::{MAX_LOGS_PER_TRANSACTION, history::HistoryChange};
use futures_util::future::{BoxFuture, join_all};

use super::{Executor, Shared};

impl Executor {
    /// Adopts the database's history, if it has changed. Several servers may do this at once.
    ///
    /// # Errors
    ///
    /// If the database fails. The cancellations so far stay, so a later call continues the work.
    pub async fn adopt_history(&self) -> Result<(), Error> {
        self.shared.adopt_history().await
    }

    /// Returns the approvals that cannot be cancelled although the database works.
    async fn cancel_all_for_restore(&self) -> Result<Vec<ApprovalKey>, Error> {
        let store = &self.shared.store;
        let mut damaged = Vec::new();

        for namespaces in store.namespaces().await?.chunks(MAX_LOGS_PER_TRANSACTION) {
            let mut open = store.open_approvals_after(namespaces, None).await?;
            while !open.is_empty() {
                let results = join_all(open.iter().map(|key| self.cancel_for_restore(key))).await;
                for (key, result) in open.iter().zip(results) {
                    match result {
                        Err(Error::Internal(_)) => damaged.push(key.clone()),
                        result => result?,
                    }
                }
                open = store.open_approvals_after(namespaces, open.last()).await?;
            }
        }
        Ok(damaged)
    }
}

impl Shared {
    /// Boxed, because a batch calls this, and this runs batches.
    pub(super) fn adopt_history(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let _guard = self.adopting_history.lock().await;
            let store = self.store.for_changed_history();

            let cause = match store.history_change().await? {
                None => return Ok(()),
                Some(HistoryChange::SynchronousFailover) => {
                    if store.adopt_timeline().await? {
                        tracing::info!("a synchronous standby was promoted; approvals stay valid");
                    }
                    return Ok(());
                }
                Some(HistoryChange::Failover) => "has failed over, or was recovered from a backup",
                Some(HistoryChange::Restore) => {
                    "was restored from a dump, or moved to a new cluster"
                }
            };

            // Its own executor, because the batches of this one are waiting for us.
            let cancelled = Executor::new(store.clone()).cancel_all_for_restore().await;
            if let Ok(damaged) = &cancelled
                && store.adopt_history(damaged).await?
            {
                log_adoption(cause, damaged);
                return Ok(());
            }

            // Our batches also fail once another server has adopted the history.
            match store.history_change().await? {
                None => Ok(()),
                Some(_) => Err(cancelled.err().unwrap_or(Error::StoreUnavailable)),
            }
        })
    }
}

fn log_adoption(cause: &str, damaged: &[ApprovalKey]) {
    tracing::warn!(
        "the database {cause}, so all open requests were cancelled. If it has lost commits, it may \
         also lack stops, denials and budget uses: then stop the servers, and run \
         `approval-authority migrate --new-history`"
    );
    for (namespace, id) in damaged {
        tracing::warn!(%namespace, %id, "an approval could not be cancelled, but can no longer be used");
    }
}

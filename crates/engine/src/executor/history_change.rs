//! Continues after a failover or a move: cancels the open approvals, and then records the
//! database's new history. No batch runs in between, on any server.

use approval_core::{approval::ApprovalKey, error::Error};
use approval_store::{
    log::{MAX_LOGS_PER_TRANSACTION, history::HistoryChange},
    schema::new_history::NewHistory,
};
use futures_util::future::{BoxFuture, join_all};

use super::{Executor, Shared};

impl Executor {
    /// Adopts the database's history, if it has changed. Several servers may do this at once.
    ///
    /// # Errors
    ///
    /// [`Error::DatabaseRestored`] if it was loaded from a dump. Also if the database fails. The
    /// cancellations so far stay, so a later call continues the work.
    pub async fn adopt_history(&self) -> Result<(), Error> {
        self.shared.adopt_history().await
    }

    /// Adopts the history of a database that has moved without a loss, and fails like
    /// [`Self::adopt_history`].
    pub async fn adopt_move(moved: NewHistory) -> Result<(), Error> {
        let damaged = Self::new(moved.store.clone()).cancel_all_for_restore().await?;
        if !moved.store.adopt_history(&damaged).await? {
            return Err(Error::StoreUnavailable);
        }
        log_damaged(&damaged);
        Ok(moved.end().await?)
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

            match store.history_change().await? {
                None => return Ok(()),
                Some(HistoryChange::SynchronousFailover) => {
                    if store.adopt_timeline().await? {
                        tracing::info!("a synchronous standby was promoted; approvals stay valid");
                    }
                    return Ok(());
                }
                Some(HistoryChange::Failover) => {}
                Some(HistoryChange::Restore) => return Err(Error::DatabaseRestored),
            }

            // Its own executor, because the batches of this one are waiting for us.
            let cancelled = Executor::new(store.clone()).cancel_all_for_restore().await;
            if let Ok(damaged) = &cancelled
                && store.adopt_history(damaged).await?
            {
                log_adoption(damaged);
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

fn log_adoption(damaged: &[ApprovalKey]) {
    tracing::warn!(
        "the database has failed over, or was upgraded or recovered from a backup, so all open \
         requests were cancelled. If it has lost commits, it may also lack stops, denials, budget \
         uses and removals of passkeys: then stop the servers, and run \
         `approval-authority migrate --new-history`"
    );
    log_damaged(damaged);
}

fn log_damaged(damaged: &[ApprovalKey]) {
    for (namespace, id) in damaged {
        tracing::warn!(%namespace, %id, "an approval could not be cancelled, but can no longer be used");
    }
}

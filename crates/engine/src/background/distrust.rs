//! Revokes unused approvals that depend on a distrusted principal, so that approvers are asked
//! again.

use std::{sync::Arc, time::Duration};

use approval_core::{approval::transition::Command, error::Error};
use approval_store::Store;
use tokio::sync::watch;

use crate::{
    auth::{Access, commit_permissions::CommitPermissions},
    executor::Executor,
    retry::log_retry,
};

/// The delay between two attempts to revoke approvals of distrusted principals.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Revokes unused approvals of principals that the policy distrusts, at startup and after each
/// reload.
pub async fn revoke_distrusted(
    store: Store,
    executor: Executor,
    mut access: watch::Receiver<Arc<Access>>,
) {
    loop {
        let permissions = CommitPermissions::unchecked().under(&access.borrow_and_update());
        match recount(&store, &executor, &permissions).await {
            Ok(()) if access.changed().await.is_err() => return,
            Ok(()) => {}
            Err(error) => {
                log_retry(&error, "cannot revoke the approvals of distrusted principals yet");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Counts the verdicts of unused approvals again if a distrusted principal gave one, and revokes
/// those that have too few.
async fn recount(
    store: &Store,
    executor: &Executor,
    permissions: &CommitPermissions,
) -> Result<(), Error> {
    let people = &permissions.people;
    if people.distrusted.is_empty() {
        return Ok(());
    }
    for (namespace, id) in store.approved_by(|approver| people.is_distrusted(approver)).await? {
        let recounted =
            executor.own_command(&namespace, id, Command::Recount, permissions.clone()).await?;
        tracing::info!(%namespace, %id, state = recounted.state().as_str(),
            "recounted the verdicts of an approval, because an approver is distrusted");
    }
    Ok(())
}

//! Records the effects of removing a passkey or a requester.

use std::sync::Arc;

use approval_api::names::Principal;
use approval_core::{
    approval::{Approval, CancelCause, people::People, transition::Command},
    error::Error,
};
use approval_store::approvals::listing::Selection;
use futures_util::future::try_join_all;
use uuid::Uuid;

use super::{Executor, MAX_BATCH_SIZE};
use crate::auth::commit_permissions::CommitPermissions;

impl Executor {
    /// Cancels the open approvals of these requesters in all namespaces, and returns their number.
    /// Otherwise the next holder of the same name could consume them.
    pub async fn cancel_requests_of(&self, requesters: &[Principal]) -> Result<usize, Error> {
        let is_theirs =
            |approval: &Approval| requesters.contains(&approval.request.operation.requested_by);
        let cancel = Command::Cancel { cause: CancelCause::RequesterRemoved, by: None };
        let mut cancelled = 0;
        for namespace in self.shared.store.namespaces().await? {
            cancelled += self.cancel_open(&namespace, Selection::All, is_theirs, &cancel).await?;
        }
        Ok(cancelled)
    }

    /// Voids the approving verdicts of removed passkeys on all open approvals. Quorums are
    /// counted with `people`. After a failure, run this again.
    ///
    /// Every batch does the same for the approvals that it handles, so none is consumed meanwhile.
    /// This makes sure that nobody reads "approved by alice" until then.
    pub async fn void_verdicts(&self, removed: &[Uuid], people: Arc<People>) -> Result<(), Error> {
        let permissions = CommitPermissions::unchecked().with_people(people);
        let affected = self.shared.store.approved_with(removed).await?;
        for chunk in affected.chunks(MAX_BATCH_SIZE) {
            let recounts = chunk.iter().map(|(namespace, id)| {
                self.own_command(namespace, *id, Command::Recount, permissions.clone())
            });
            try_join_all(recounts).await?;
        }
        Ok(())
    }
}

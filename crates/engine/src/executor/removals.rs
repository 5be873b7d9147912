//! Records the effects of removing a passkey or a requester.

use approval_api::names::Principal;
use approval_core::{
    approval::{CancelCause, State, transition::Command},
    error::Error,
};
use approval_store::approvals::listing::{Filter, Selection};
use futures_util::future::try_join_all;
use uuid::Uuid;

use super::{Executor, MAX_BATCH_SIZE};
use crate::auth::commit_rights::CommitRights;

impl Executor {
    /// Cancels the open approvals of these requesters in all namespaces, and returns their number.
    /// Otherwise the next holder of the same name could consume them.
    pub async fn cancel_requests_of(&self, requesters: &[Principal]) -> Result<usize, Error> {
        let store = &self.shared.store;
        let states = vec![State::Pending, State::Approved];
        let open = Filter { workspaces: Selection::All, states, ..Filter::default() };
        let cancel = Command::Cancel { cause: CancelCause::RequesterRemoved, by: None };
        let mut cancelled = 0;
        for namespace in store.namespaces().await? {
            let mut before = None;
            loop {
                let mut page = store.approvals(&namespace, &open, before, MAX_BATCH_SIZE).await?;
                page.approvals
                    .retain(|one| requesters.contains(&one.request.operation.requested_by));
                let commands = page.approvals.iter().map(|one| {
                    self.command(&namespace, one.id(), cancel.clone(), CommitRights::default())
                });
                cancelled += try_join_all(commands).await?.len();
                before = page.rest;
                if before.is_none() {
                    break;
                }
            }
        }
        Ok(cancelled)
    }

    /// Voids the approving verdicts of removed passkeys on all open approvals. `rights` has the
    /// people by which a quorum is counted. After a failure, run this again.
    ///
    /// Every batch does the same for the approvals that it handles, so none is consumed meanwhile.
    /// This makes sure that nobody reads "approved by alice" until then.
    pub async fn void_verdicts(
        &self,
        removed: &[Uuid],
        rights: &CommitRights,
    ) -> Result<(), Error> {
        let affected = self.shared.store.approved_with(removed).await?;
        for chunk in affected.chunks(MAX_BATCH_SIZE) {
            let recounts = chunk.iter().map(|(namespace, id)| {
                self.command(namespace, *id, Command::Recount, rights.clone())
            });
            try_join_all(recounts).await?;
        }
        Ok(())
    }
}

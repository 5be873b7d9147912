//! Records the effects of a passkey's removal.

use approval_core::{approval::transition::Command, error::Error};
use futures_util::future::try_join_all;
use uuid::Uuid;

use super::{Executor, MAX_BATCH_SIZE};
use crate::auth::commit_rights::CommitRights;

impl Executor {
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

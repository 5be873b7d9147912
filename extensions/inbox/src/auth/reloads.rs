//! Ends the sessions that a reload leaves without a role. Otherwise a session that makes no request
//! until a later reload restores the role would work again.

use std::time::Duration;

use approval_service::extension::{StoreError, auth::SignIn};
use tokio::sync::mpsc;

use super::session::identity;
use crate::Inbox;

const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Inbox {
    /// Checks all sessions against each policy in turn, even if a later one has replaced it while
    /// the database was unavailable. A restart can change the policy too, so the first one counts.
    pub(crate) async fn end_sessions_on_reloads(&self) {
        let (sender, mut snapshots) = mpsc::unbounded_channel();
        let mut current = self.sign_in.clone();

        let record = async move {
            while sender.send(current.snapshot()).is_ok() && current.reloaded().await {}
        };
        let apply = async {
            while let Some(snapshot) = snapshots.recv().await {
                while let Err(failure) = self.end_sessions_without_role(&snapshot).await {
                    tracing::debug!(%failure, "cannot check the sessions after a reload");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        };
        tokio::join!(record, apply);
    }

    async fn end_sessions_without_role(&self, sign_in: &SignIn) -> Result<(), StoreError> {
        for key in self.logins.session_keys().await? {
            let Some((session, now)) = self.session(&key, false).await? else { continue };
            let caller = sign_in.caller(identity(&session), session.passkey, now);
            if !caller.is_ok_and(|caller| caller.has_any_role()) {
                self.logins.end_session(&key).await?;
                tracing::info!(principal = %session.principal, "ended a session without a role");
            }
        }
        Ok(())
    }
}

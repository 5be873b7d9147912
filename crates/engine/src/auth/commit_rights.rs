//! A caller's rights at the time they were checked. The policy and tokens may be reloaded, or the
//! credential may expire, before the command runs.

use std::sync::Arc;

use approval_api::names::WorkspaceId;
use approval_core::{
    approval::{Approval, people::People},
    error::Error,
};
use jiff::Timestamp;
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use crate::call_state::CallState;

/// A commit in progress. A reload of the policy waits until it is dropped.
pub type Commit = TaskTrackerToken;

/// The commits in progress under one version of the policy and tokens.
#[derive(Clone, Debug, Default)]
pub struct Commits(TaskTracker);

impl Commits {
    /// Refuses new commits and waits for those in progress. After that, nothing that was allowed by
    /// the old policy or tokens takes effect.
    pub async fn close(&self) {
        self.0.close();
        self.0.wait().await;
    }
}

/// Checks under the locks that a caller may run a command on an approval.
#[derive(Clone)]
pub struct ScopeCheck(Arc<ScopeCheckFn>);

/// Takes the approval, and its workspace with all ancestors. Returns the part of this path that
/// grants the right, as in [`Verdict::path`](approval_core::approval::Verdict::path).
type ScopeCheckFn =
    dyn Fn(&Approval, &[WorkspaceId]) -> Result<Vec<WorkspaceId>, Error> + Send + Sync;

impl ScopeCheck {
    pub fn new(
        check: impl Fn(&Approval, &[WorkspaceId]) -> Result<Vec<WorkspaceId>, Error>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        Self(Arc::new(check))
    }

    pub(crate) fn check(
        &self,
        approval: &Approval,
        path: &[WorkspaceId],
    ) -> Result<Vec<WorkspaceId>, Error> {
        (self.0)(approval, path)
    }
}

impl std::fmt::Debug for ScopeCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ScopeCheck")
    }
}

/// The rights that a command depends on.
#[derive(Clone, Debug, Default)]
pub struct CommitRights {
    pub people: Arc<People>,
    /// The version of the policy and tokens that the rights were checked against.
    pub commits: Commits,
    /// When the credential expires.
    pub expires: Option<Timestamp>,
    /// Checks the rights to the command's approval. `None` if they apply to every approval.
    pub scope_check: Option<ScopeCheck>,
    /// The call that the command belongs to.
    pub call: CallState,
}

impl CommitRights {
    /// Begins a commit. Fails as [`check`](Self::check) does, or if the call has timed out.
    pub fn begin_commit(&self) -> Result<Commit, Error> {
        let commit = self.check()?;
        self.call.begin_commit()?;
        Ok(commit)
    }

    /// Checks that the rights are still current.
    ///
    /// [`Error::RightsChanged`] if the policy and tokens were reloaded, [`Error::Unauthenticated`]
    /// if the credential has expired.
    pub fn check(&self) -> Result<Commit, Error> {
        // Take the token first: `close` then either waits for it or has already closed the tracker.
        let commit = self.commits.0.token();
        if self.commits.0.is_closed() {
            return Err(Error::RightsChanged);
        }
        if self.expires.is_some_and(|expires| expires <= Timestamp::now()) {
            return Err(Error::Unauthenticated);
        }
        Ok(commit)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_reload_waits_for_commits_in_progress_and_refuses_new_ones() {
        let rights = CommitRights::default();
        let commit = rights.begin_commit().expect("the rights are current");
        let commits = rights.commits.clone();
        let mut close = Box::pin(commits.close());
        assert!(close.as_mut().now_or_never().is_none());
        assert_eq!(rights.begin_commit().err(), Some(Error::RightsChanged));
        drop(commit);
        close.await;
    }

    #[test]
    fn an_expired_credential_commits_nothing() {
        let rights = CommitRights { expires: Some(Timestamp::now()), ..CommitRights::default() };
        assert_eq!(rights.begin_commit().err(), Some(Error::Unauthenticated));
    }
}

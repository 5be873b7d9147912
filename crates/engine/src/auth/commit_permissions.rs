//! A caller's permissions at the time they were checked. The policy and tokens may be reloaded, or
//! the credential may expire, before the command runs.

use std::sync::Arc;

use approval_api::{
    names::{Namespace, WorkspaceId},
    selector::Selector,
};
use approval_core::{
    approval::{Approval, Request, people::People},
    error::Error,
};
use approval_policy::{Policy, Role};
use jiff::Timestamp;
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::{
    Access, Caller,
    fresh_login::check_login,
    permissions::{Grant, READERS_AND_REQUESTER, refusal},
};
use crate::{
    attempt::{Attempt, RetryCause},
    call_state::CallState,
};

/// A commit in progress. A reload of the policy waits until it is dropped.
pub type Commit = TaskTrackerToken;

/// The commits in progress under one version of the policy and tokens.
#[derive(Clone, Debug, Default)]
pub(super) struct Commits(TaskTracker);

impl Commits {
    /// Refuses new commits and waits for those in progress.
    pub(super) async fn close(&self) {
        self.0.close();
        self.0.wait().await;
    }
}

/// The permissions of a caller that depend on the approval. The executor checks them under its
/// locks, because the approval's workspace can get another parent before the locks are taken.
#[derive(Clone)]
pub(crate) struct ScopeCheck {
    /// Holds the grants of the call, and the bindings that they apply to.
    caller: Box<Caller>,
    /// Whether the caller has a role in a subtree. If not, [`Self::check`] ignores its `path`.
    pub(crate) needs_path: bool,
}

impl ScopeCheck {
    /// `None` if the caller may run the command on every approval, as most approvers may.
    fn of(caller: &Caller, namespace: &Namespace) -> Option<Self> {
        if caller.is_allowed_for_all(namespace) {
            return None;
        }

        // A requester's commands apply to its own approvals, in whichever workspace they are.
        let needs_path = caller.bindings().any(|binding| {
            binding.role != Role::Requester
                && binding.namespaces.selects(namespace)
                && matches!(binding.workspaces, Selector::Some(_))
        });
        Some(Self { caller: Box::new(caller.clone()), needs_path })
    }

    /// Checks that the caller may run the command on this approval. `path` is the approval's
    /// workspace and its ancestors. Returns the nearest of those workspaces in which the caller has
    /// the role, for [`role_workspace`](approval_core::approval::Verdict::role_workspace), or
    /// `None` if the caller's scope is all workspaces.
    pub(crate) fn check<'a>(
        &self,
        approval: &Approval,
        path: &'a [WorkspaceId],
    ) -> Result<Option<&'a WorkspaceId>, Error> {
        let caller = &self.caller;
        let request = &approval.request;
        let covering = |grants: &[Grant]| {
            let scope = caller.scope_about(grants, &request.namespace, &request.operation);
            scope.filter(|scope| scope.covers(path))
        };

        // To a caller who may not see it, the approval appears not to exist.
        covering(READERS_AND_REQUESTER).ok_or(Error::ApprovalNotFound)?;
        let scope =
            covering(caller.accepted_grants()).ok_or_else(|| refusal(caller.accepted_grants()))?;
        Ok(scope.nearest_root(path))
    }
}

/// Leaves out the caller, which holds its credential and the whole policy.
impl std::fmt::Debug for ScopeCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ScopeCheck")
    }
}

/// The permissions that a command depends on. They come from a [`Caller`], or else from
/// [`unchecked`](Self::unchecked):
///
/// ```
/// # use approval_engine::auth::commit_permissions::CommitPermissions;
/// let permissions = CommitPermissions::unchecked();
/// ```
///
/// There is no default, so nobody skips the checks by accident:
///
/// ```compile_fail,E0599
/// # use approval_engine::auth::commit_permissions::CommitPermissions;
/// let permissions = CommitPermissions::default();
/// ```
#[derive(Clone, Debug)]
pub struct CommitPermissions {
    pub(crate) people: Arc<People>,
    /// The caller's policy. The service's own work has none, so it needs no confirmation and never
    /// revokes an approval because of a [lapse](Policy::lapses).
    pub(crate) policy: Option<Arc<Policy>>,
    login_time: Option<Timestamp>,
    /// The version of the policy and tokens that the permissions were checked against.
    commits: Commits,
    /// When the credential expires.
    expires: Option<Timestamp>,
    /// Whether the credential is a client certificate, which a new connection can renew.
    is_certificate: bool,
    /// Checks the permissions for the command's approval. `None` if they apply to every approval.
    pub(crate) scope_check: Option<ScopeCheck>,
    /// See [`Self::with_terms_check`].
    pub(crate) terms_check: Option<Arc<Policy>>,
    pub(crate) call: CallState,
}

impl Caller {
    /// The permissions under which the caller's work commits. The handler must have checked the
    /// caller's scope.
    pub fn commit_permissions(&self) -> CommitPermissions {
        CommitPermissions {
            people: self.policy().people().clone(),
            policy: Some(self.policy().clone()),
            login_time: self.login_time(),
            commits: self.commits().clone(),
            expires: self.expires(),
            is_certificate: self.certificate().is_some(),
            scope_check: None,
            terms_check: None,
            call: self.call().clone(),
        }
    }

    /// The permissions for a command on an approval. The executor checks the caller's scope.
    pub fn command_permissions(&self, namespace: &Namespace) -> CommitPermissions {
        let scope_check = ScopeCheck::of(self, namespace);
        CommitPermissions { scope_check, ..self.commit_permissions() }
    }

    /// Checks after a possibly slow read that the policy is unchanged and the credential is still
    /// valid.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::PolicyReloaded`], or as [`CommitPermissions::check`] does.
    pub fn check_again(&self) -> Result<(), Error> {
        self.commit_permissions().check()?.or_fail().map(drop)
    }
}

impl CommitPermissions {
    /// Permissions that check nothing: no role, no expiry and no reload of the policy. A command
    /// that runs with them acts as anybody it names. They are for the service's own work, such as
    /// expiry, and for tests.
    pub fn unchecked() -> Self {
        Self {
            people: Arc::default(),
            policy: None,
            login_time: None,
            commits: Commits::default(),
            expires: None,
            is_certificate: false,
            scope_check: None,
            terms_check: None,
            call: CallState::default(),
        }
    }

    /// Counts quorums with these people.
    pub(crate) fn with_people(self, people: Arc<People>) -> Self {
        Self { people, ..self }
    }

    /// Ties the permissions to one version of the policy, so that a reload invalidates them.
    pub(crate) fn under(self, access: &Access) -> Self {
        Self { people: access.policy.people().clone(), commits: access.commits.clone(), ..self }
    }

    /// Adds a check: if `policy` [may have outdated](Policy::may_have_outdated) the pending
    /// request's terms, the executor returns [`RetryCause::TermsUnchecked`], so that the handler
    /// compares the terms first.
    pub fn with_terms_check(self, policy: Arc<Policy>) -> Self {
        Self { terms_check: Some(policy), ..self }
    }

    /// As [`Caller::confirm`].
    pub(crate) fn confirm(&self, request: &Request, now: Timestamp) -> Result<(), Error> {
        match &self.policy {
            Some(policy) if policy.needs_confirmation(request) => check_login(self.login_time, now),
            Some(_) | None => Ok(()),
        }
    }

    /// Whether the caller may run the command only on some approvals.
    pub fn has_scope_check(&self) -> bool {
        self.scope_check.is_some()
    }

    /// The call that the command belongs to.
    pub fn call(&self) -> &CallState {
        &self.call
    }

    /// Begins a commit.
    ///
    /// # Errors
    ///
    /// Fails as [`check`](Self::check) does, or if the call has timed out.
    pub fn begin_commit(&self) -> Result<Attempt<Commit>, Error> {
        let commit = self.check()?;
        if let Attempt::Done(_) = commit {
            self.call.begin_commit()?;
        }
        Ok(commit)
    }

    /// Checks that the permissions are still current.
    ///
    /// # Errors
    ///
    /// [`Error::CertificateExpired`] or [`Error::Unauthenticated`] if the credential has expired.
    pub fn check(&self) -> Result<Attempt<Commit>, Error> {
        // Take the token first: `close` then either waits for it or has already closed the tracker.
        let commit = self.commits.0.token();
        if self.commits.0.is_closed() {
            return Ok(Attempt::Again(RetryCause::PolicyReloaded));
        }
        if self.expires.is_some_and(|expires| expires <= Timestamp::now()) {
            return Err(if self.is_certificate {
                Error::CertificateExpired
            } else {
                Error::Unauthenticated
            });
        }
        Ok(Attempt::Done(commit))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_reload_waits_for_commits_in_progress_and_refuses_new_ones() {
        let permissions = CommitPermissions::unchecked();
        let commit = permissions.begin_commit().expect("the permissions are current");
        let commits = permissions.commits.clone();
        let mut close = Box::pin(commits.close());
        assert!(close.as_mut().now_or_never().is_none());
        let refused = permissions.begin_commit().unwrap().map(drop);
        assert_eq!(refused, Attempt::Again(RetryCause::PolicyReloaded));
        drop(commit);
        close.await;
    }

    #[test]
    fn an_expired_credential_commits_nothing() {
        let permissions =
            CommitPermissions { expires: Some(Timestamp::now()), ..CommitPermissions::unchecked() };
        assert_eq!(permissions.begin_commit().err(), Some(Error::Unauthenticated));
        let permissions = CommitPermissions { is_certificate: true, ..permissions };
        assert_eq!(permissions.begin_commit().err(), Some(Error::CertificateExpired));
    }
}

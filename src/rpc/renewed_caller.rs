//! The permissions of a caller during a long call. They are checked again after every reload of
//! policy and tokens, when the credential expires, and once a minute.

use std::{sync::Arc, time::Duration};

use approval_api::names::Namespace;
use approval_core::error::Error;
use approval_engine::{
    attempt::{Attempt, RetryCause},
    auth::{Access, Caller, ReadScope},
};
use jiff::Timestamp;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::ApprovalService;

const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

impl ApprovalService {
    /// Re-authenticates the caller against the current policy and credentials.
    pub fn renewed(&self, caller: &Caller) -> Result<Caller, Error> {
        let access = self.access.borrow().clone();
        caller.renewed(&access, Timestamp::now())
    }

    /// Runs work for a caller until it is done. Each further attempt gets the caller as the current
    /// policy sees them, and the reason why the previous attempt had no effect.
    pub(crate) async fn repeat_until_done<T, Work: Future<Output = Result<Attempt<T>, Error>>>(
        &self,
        mut caller: Caller,
        work: impl Fn(Caller, Option<RetryCause>) -> Work,
    ) -> Result<T, Error> {
        let mut last_cause = None;
        loop {
            match work(caller.clone(), last_cause).await? {
                Attempt::Done(result) => return Ok(result),
                Attempt::Again(cause) => last_cause = Some(cause),
            }
            caller = self.renewed(&caller)?;
        }
    }
}

/// The permissions of a caller, which may change during the call.
pub(crate) struct RenewedCaller {
    access: watch::Receiver<Arc<Access>>,
    caller: Caller,
    namespace: Namespace,
    due: Instant,
}

impl RenewedCaller {
    /// The permissions of an authenticated caller in a namespace.
    pub(crate) fn new(
        access: &watch::Receiver<Arc<Access>>,
        caller: Caller,
        namespace: Namespace,
    ) -> Self {
        let mut permissions =
            Self { access: access.clone(), caller, namespace, due: Instant::now() };
        permissions.schedule();
        permissions
    }

    /// Checks the permissions again.
    ///
    /// Fails as [`Caller::renewed`] does, or with [`Error::RoleMissing`] if no role permits the
    /// call any more.
    pub(crate) fn read_scope(&mut self) -> Result<ReadScope, Error> {
        let access = self.access.borrow_and_update().clone();
        let caller = self.caller.renewed(&access, Timestamp::now())?;
        let read_scope = caller.read_scope(&self.namespace);
        self.caller = caller.without_roles();
        self.schedule();
        read_scope.ok_or(Error::RoleMissing)
    }

    /// The caller under the policy and tokens of the last check, without its roles.
    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Whether the permissions should be checked again.
    pub(crate) fn are_stale(&self) -> bool {
        self.access.has_changed().unwrap_or(false) || Instant::now() >= self.due
    }

    /// Waits until the permissions should be checked again. Cancel safe.
    pub(crate) async fn recheck_due(&mut self) {
        let reloaded = async {
            if self.access.changed().await.is_err() {
                // The policy and tokens will never be reloaded.
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = reloaded => {}
            () = sleep_until(self.due) => {}
        }
    }

    fn schedule(&mut self) {
        let remaining = self.caller.expires().map_or(RECHECK_INTERVAL, |expires| {
            let remaining = expires.duration_since(Timestamp::now());
            Duration::try_from(remaining).unwrap_or(Duration::ZERO)
        });
        self.due = Instant::now() + remaining.min(RECHECK_INTERVAL);
    }
}

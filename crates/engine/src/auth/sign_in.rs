//! Creates callers from sessions, which have no credential of the API.

use std::sync::Arc;

use approval_core::error::Error;
use approval_policy::Policy;
use jiff::Timestamp;
use tokio::sync::watch;
use uuid::Uuid;

use super::{
    Access, Caller, Credential, Credentials, Identity, jwt::Issuers, permissions::ANYBODY,
};

/// Creates the [`Caller`] for a session, and sets when and how that user logged in. Code with a
/// `SignIn` can impersonate anybody, so the server gives it only to the inbox. Cheap to clone.
///
/// ```
/// # use approval_engine::auth::{Caller, SignIn};
/// fn refresh_login(sign_in: &SignIn, caller: Caller, now: jiff::Timestamp) -> Caller {
///     sign_in.logged_in_at(caller, Some(now))
/// }
/// ```
///
/// A caller alone is not enough:
///
/// ```compile_fail,E0624
/// # use approval_engine::auth::{Caller, SignIn};
/// fn refresh_login(sign_in: &SignIn, caller: Caller, now: jiff::Timestamp) -> Caller {
///     caller.logged_in_at(Some(now))
/// }
/// ```
#[derive(Clone)]
pub struct SignIn {
    access: watch::Receiver<Arc<Access>>,
}

impl SignIn {
    pub fn new(access: watch::Receiver<Arc<Access>>) -> Self {
        Self { access }
    }

    /// A session's user under the current policy. They may have no role. `passkey` is the one that
    /// they signed in with.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthenticated`] if the session has expired, or its authenticator was removed.
    pub fn caller(
        &self,
        identity: Identity,
        passkey: Option<Uuid>,
        now: Timestamp,
    ) -> Result<Caller, Error> {
        let access = self.access.borrow().clone();
        let credential = Credential::Session(Box::new(identity));
        let identity = access.identify(&credential, now)?;
        let caller = Caller::new(&access, credential, identity, ANYBODY);
        Ok(match passkey {
            Some(passkey) => caller.with_passkey(passkey),
            None => caller,
        })
    }

    /// The same user with a different login time.
    pub fn logged_in_at(&self, caller: Caller, time: Option<Timestamp>) -> Caller {
        caller.logged_in_at(time)
    }

    /// The same user, who has just confirmed their call with a passkey. That counts as a login.
    pub fn confirmed(&self, caller: Caller, passkey: Uuid, now: Timestamp) -> Caller {
        caller.logged_in_at(Some(now)).with_passkey(passkey)
    }

    /// The holder of a bearer token.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthenticated`] if the token is not valid.
    pub async fn holder_of(&self, token: &str, now: Timestamp) -> Result<Caller, Error> {
        let access = self.access.borrow().clone();
        let credentials = Credentials { bearer: Some(token), certificate: None };
        access.authenticate(credentials, ANYBODY, now).await
    }

    pub fn policy(&self) -> Arc<Policy> {
        self.access.borrow().policy.clone()
    }

    /// A copy that keeps the current policy and credentials, whatever is reloaded later.
    pub fn snapshot(&self) -> Self {
        let (_, access) = watch::channel(self.access.borrow().clone());
        Self { access }
    }

    /// Waits for a reload that this handle has not reported yet. False if none can follow.
    pub async fn reloaded(&mut self) -> bool {
        self.access.changed().await.is_ok()
    }

    /// The current issuers, which verify the ID token of a login.
    pub fn issuers(&self) -> Arc<Issuers> {
        self.access.borrow().issuers.clone()
    }
}

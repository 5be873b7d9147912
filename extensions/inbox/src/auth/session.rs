//! Starts, reads and ends sessions.
//!
//! The browser has a random key in a cookie, and the database has its hash, with the principal of
//! the login. Permissions come from the current policy at each request. So a session ends when a
//! reload removes the person's last role.

use approval_service::extension::{
    StoreError,
    auth::Identity,
    logins::{KeyHash, LIFETIME, Session},
};
use axum::{http::HeaderMap, response::Response};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::Timestamp;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::problems::database_problem;
use crate::{
    Inbox,
    view::layout::{Problem, redirect_with_cookies},
};

pub(super) const SESSION_COOKIE: &str = "session";

/// A new key with 244 random bits from the operating system.
pub(super) fn new_key() -> String {
    let bytes = [Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()].concat();
    URL_SAFE_NO_PAD.encode(bytes)
}

/// The hash under which the database stores a key.
pub(super) fn key_hash(key: &str) -> KeyHash {
    Sha256::digest(key).into()
}

pub(crate) fn identity(session: &Session) -> Identity {
    let Session {
        principal,
        groups,
        alias,
        claimed_names,
        may_approve,
        login_time,
        expire_time,
        ..
    } = session.clone();
    let expires = Some(expire_time);
    Identity {
        groups,
        alias,
        claimed_names,
        may_approve,
        login_time,
        ..Identity::new(principal, expires)
    }
}

impl Inbox {
    pub(crate) fn session_key(&self, headers: &HeaderMap) -> Option<KeyHash> {
        self.cookie(headers, SESSION_COOKIE).map(key_hash)
    }

    /// The session of a key, and the database's time. Passkey sessions are valid only if the page
    /// uses passkeys, and other sessions only if it does not.
    pub(crate) async fn session(
        &self,
        key: &KeyHash,
        is_use: bool,
    ) -> Result<Option<(Session, Timestamp)>, StoreError> {
        let found = self.logins.session(key, is_use).await?;
        Ok(found.filter(|(session, _)| session.passkey.is_some() == self.passkeys().is_some()))
    }

    pub(crate) async fn is_signed_in(&self, headers: &HeaderMap) -> Result<bool, Problem> {
        let Some(key) = self.cookie(headers, SESSION_COOKIE) else { return Ok(false) };
        Ok(self.session(&key_hash(key), false).await.map_err(database_problem)?.is_some())
    }

    /// Starts a session with a new key, and redirects to a page. `is_fresh` means that the person
    /// has just logged in for this page. Somebody without a role gets no session, and is told so.
    pub(crate) async fn begin_session(
        &self,
        identity: Identity,
        passkey: Option<Uuid>,
        next: &str,
        is_fresh: bool,
        headers: &HeaderMap,
    ) -> Result<Response, Problem> {
        self.end_session(headers).await?;

        let caller = self.sign_in.caller(identity.clone(), passkey, Timestamp::now());
        let Identity {
            principal,
            groups,
            alias,
            claimed_names,
            may_approve,
            login_time,
            missing_groups_reason,
            ..
        } = identity;

        // Even without a role, they may be allowed to see an approval's page.
        if let Ok(caller) = &caller
            && !caller.has_any_role()
            && !next.starts_with("/approvals/")
        {
            tracing::info!(%principal, groups = groups.len(), no_groups = missing_groups_reason, "no role on the inbox page");
            return Ok(self.redirect_to_no_access(caller, next));
        }

        let key = new_key();
        let login_for = is_fresh.then(|| next.to_owned());
        let expire_time = Timestamp::now() + LIFETIME;
        let session = Session {
            principal,
            groups,
            alias,
            claimed_names,
            may_approve,
            login_time,
            login_for,
            passkey,
            expire_time,
        };
        self.logins.begin_session(&key_hash(&key), &session).await.map_err(database_problem)?;

        let Session { principal, groups, .. } = &session;
        tracing::info!(%principal, groups = groups.len(), no_groups = missing_groups_reason, "signed in to the inbox page");
        Ok(redirect_with_cookies(
            next,
            &[self.set_cookie(SESSION_COOKIE, &key, LIFETIME.as_secs())],
        ))
    }

    pub(super) async fn end_session(&self, headers: &HeaderMap) -> Result<(), Problem> {
        match self.cookie(headers, SESSION_COOKIE) {
            Some(key) => self.logins.end_session(&key_hash(key)).await.map_err(database_problem),
            None => Ok(()),
        }
    }
}

//! Authenticates callers and looks up their roles. Without a role, every call is refused.

use std::sync::Arc;

use approval_api::names::{Alias, Principal};
use approval_core::{approval::people::ClaimedNames, error::Error};
use approval_policy::{KnownCredentials, Policy};
use approval_runtime::{certificate::Certificate, token::TokenHash};
use jiff::{SignedDuration, Timestamp};

pub use self::{
    caller::{Caller, VerdictInput},
    current_policy::CurrentPolicy,
    scope::{ReadScope, Scope},
    sign_in::SignIn,
    slack_users::SlackUsers,
};
use self::{
    commit_permissions::Commits,
    jwt::{Issuers, Verified},
    permissions::Grant,
    tokens::Tokens,
};

mod caller;
pub mod commit_permissions;
mod current_policy;
mod fresh_login;
pub mod jwks;
pub mod jwt;
pub mod mtls;
pub mod permissions;
mod scope;
mod sign_in;
mod slack_users;
pub mod tokens;

pub use approval_evidence::passkey::PASSKEYS;

/// The maximum age of the login for a decision on an action with `confirm = "login"`.
pub const MAX_LOGIN_AGE: SignedDuration = SignedDuration::from_mins(5);

/// The current credentials and the policy. A reload replaces both at once, so no call sees an old
/// policy with new credentials.
#[derive(Debug)]
pub struct Access {
    tokens: Tokens,
    issuers: Arc<Issuers>,
    mtls: Option<mtls::SubjectKind>,
    policy: Arc<Policy>,
    /// The database commits in progress that this policy and these tokens have authorized.
    commits: Commits,
}

/// The credential of a call. It is checked again while the call runs.
#[derive(Clone, Debug)]
enum Credential {
    /// A token of the `tokens` authenticator.
    Token(TokenHash),
    /// A client certificate. The handshake verified it.
    Certificate(Arc<Certificate>),
    Jwt(Arc<Verified>),
    /// A session of the inbox page.
    Session(Box<Identity>),
    /// A press of a button in Slack.
    Slack(Box<Identity>),
}

/// The credentials that came with a call. They are secret, so there is no `Debug`.
#[derive(Clone, Copy, Default)]
pub struct Credentials<'a> {
    pub bearer: Option<&'a str>,
    /// The client certificate of the connection.
    pub certificate: Option<&'a Arc<Certificate>>,
}

/// The holder of a credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub principal: Principal,
    pub groups: Vec<Principal>,
    /// When the credential expires, if ever.
    pub expires: Option<Timestamp>,
    /// The value of the issuer's `alias_claim`.
    pub alias: Option<Alias>,
    pub claimed_names: ClaimedNames,
    /// False if the issuer has an `alias_claim` and the token lacks it, because the person is then
    /// unknown.
    pub may_approve: bool,
    /// When the person logged in, if the credential shows it (`auth_time` in OpenID Connect Core
    /// 1.0, section 2).
    pub login_time: Option<Timestamp>,
    /// Why a token names no groups although its issuer has a `groups_claim`, and what to change.
    pub missing_groups_reason: Option<String>,
}

impl Identity {
    /// An identity without groups or alias.
    pub fn new(principal: Principal, expires: Option<Timestamp>) -> Self {
        Self {
            principal,
            groups: Vec::new(),
            expires,
            alias: None,
            claimed_names: ClaimedNames::default(),
            may_approve: true,
            login_time: None,
            missing_groups_reason: None,
        }
    }
}

impl Access {
    /// `mtls` says which name in a client certificate is its subject. `None` disables certificate
    /// authentication.
    pub fn new(
        tokens: Tokens,
        issuers: Issuers,
        mtls: Option<mtls::SubjectKind>,
        policy: Arc<Policy>,
    ) -> Self {
        let without_groups = [PASSKEYS].into_iter().chain(mtls.map(|_| mtls::AUTHENTICATOR));
        let credentials = KnownCredentials {
            tokens: tokens.by_holder(),
            issuers: issuers.names().map(str::to_owned).collect(),
            without_groups: without_groups.map(str::to_owned).collect(),
        };
        let policy = Arc::new(Arc::unwrap_or_clone(policy).with_credentials(credentials));
        Self { tokens, issuers: Arc::new(issuers), mtls, policy, commits: Commits::default() }
    }

    pub fn policy(&self) -> &Arc<Policy> {
        &self.policy
    }

    pub fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    /// Refuses new commits and waits for those in progress. After that, nothing that was allowed by
    /// this policy or these credentials takes effect. Call it after a reload has replaced them.
    pub async fn retire(&self) {
        self.commits.close().await;
    }

    /// Authenticates the caller of a method that requires one of these grants. A call with two
    /// credentials is refused, because a proxy or an attacker may have added one of them.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthenticated`] if the call does not have exactly one valid credential, and
    /// [`Error::CertificateExpired`] if that has expired since the handshake.
    pub async fn authenticate(
        &self,
        credentials: Credentials<'_>,
        grants: &'static [Grant],
        now: Timestamp,
    ) -> Result<Caller, Error> {
        let credential = match (credentials.bearer, self.with_subject(credentials.certificate)) {
            (Some(bearer), None) if jwt::looks_like_jwt(bearer) => {
                // Boxed, so that this large future does not slow down calls without a JWT.
                Credential::Jwt(Box::pin(self.issuers.authenticate(bearer, now)).await?)
            }
            (Some(bearer), None) => {
                Credential::Token(TokenHash::of(bearer).ok_or(Error::Unauthenticated)?)
            }
            (None, Some(certificate)) => Credential::Certificate(certificate.clone()),
            (Some(_), Some(_)) => {
                tracing::info!("refused a call with both a bearer token and a client certificate");
                return Err(Error::Unauthenticated);
            }
            (None, None) => return Err(Error::Unauthenticated),
        };
        let identity = self.identify(&credential, now)?;
        Ok(Caller::new(self, credential, identity, grants))
    }

    /// The certificate, if it has a subject.
    fn with_subject<'a>(
        &self,
        certificate: Option<&'a Arc<Certificate>>,
    ) -> Option<&'a Arc<Certificate>> {
        let certificate = certificate?;
        let subject = self.mtls?;
        subject.principal(certificate).is_some().then_some(certificate)
    }

    /// The holder of a credential, if it is still valid.
    fn identify(&self, credential: &Credential, now: Timestamp) -> Result<Identity, Error> {
        match credential {
            Credential::Token(hash) => self.tokens.holder(hash, now),
            Credential::Certificate(certificate) => {
                self.mtls.ok_or(Error::Unauthenticated)?.holder(certificate, now)
            }
            Credential::Jwt(verified) => self.issuers.revalidate(verified, now),
            Credential::Session(identity) => self.still_signed_in(identity, now),
            Credential::Slack(identity) => self.still_listed(identity, now),
        }
    }

    /// A Slack user is valid until they expire or the policy no longer lists them.
    fn still_listed(&self, identity: &Identity, now: Timestamp) -> Result<Identity, Error> {
        let Identity { principal, alias, expires, .. } = identity;
        let is_listed = alias
            .as_ref()
            .is_some_and(|address| self.policy.check_slack_user(principal, address).is_ok());
        if is_listed && expires.is_some_and(|expires| now < expires) {
            Ok(identity.clone())
        } else {
            Err(Error::Unauthenticated)
        }
    }

    /// A session is valid until it expires or its principal's authenticator is removed.
    fn still_signed_in(&self, identity: &Identity, now: Timestamp) -> Result<Identity, Error> {
        let principal = &identity.principal;
        let authenticator = principal.authenticator();
        // Passkeys are in the database, which checks them whenever a session is read.
        let is_known = authenticator == PASSKEYS
            || self.issuers.has(authenticator)
            || self.tokens.has(principal);
        if is_known && identity.expires.is_some_and(|expires| now < expires) {
            Ok(identity.clone())
        } else {
            Err(Error::Unauthenticated)
        }
    }
}

//! Verifies the JSON Web Tokens of OIDC issuers. The issuer's key decides which algorithm is used,
//! never the token.

use std::{collections::HashMap, sync::Arc, time::Instant};

use approval_api::names::{Alias, Principal};
use approval_core::{
    approval::people::{ClaimedNames, comparable::contains_address, join_aliases},
    error::Error,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use sha2::{Digest, Sha256};

pub use self::error::TokenError;
use self::{cache::TokenCache, log_limiter::RefusalLogLimiter, members::JsonObject};
use super::{
    Identity,
    jwks::{KeySet, Keys, Thumbprint},
};

mod cache;
mod error;
mod log_limiter;
mod members;

/// Longer tokens are refused before they are decoded.
const MAX_TOKEN_BYTES: usize = 16 * 1024;

/// Tolerated difference between an issuer's clock and ours, for `exp` and `nbf`.
pub(super) const LEEWAY: SignedDuration = SignedDuration::from_secs(30);

/// Longer names from unverified tokens are truncated in the log.
const MAX_LOGGED_CHARS: usize = 100;

/// The supported key algorithms.
const ALGORITHMS: [&str; 3] = ["RS256", "ES256", "EdDSA"];

/// Whether a bearer token looks like a JWT: it has three parts.
pub fn looks_like_jwt(bearer: &str) -> bool {
    bearer.bytes().filter(|byte| *byte == b'.').count() == 2
}

/// A decoded, unverified token. It is a secret, so it has no `Debug`.
pub struct Unverified<'t> {
    /// Header and claims, encoded, as the issuer signed them.
    signed: &'t str,
    signature: &'t str,
    header: JsonObject,
    claims: JsonObject,
}

impl<'t> Unverified<'t> {
    /// Decodes a token. Checks only its format.
    pub fn parse(token: &'t str) -> Result<Self, TokenError> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::TooLong(token.len()));
        }
        let parts = token.rsplit_once('.').and_then(|(signed, signature)| {
            let (header, claims) = signed.split_once('.')?;
            Some((signed, header, claims, signature))
        });
        let Some((signed, header, claims, signature)) = parts else {
            return Err(TokenError::Malformed("it does not have three parts".to_owned()));
        };
        let header = decode(header, "header")?;
        if header.get("crit").is_some() {
            return Err(TokenError::Critical);
        }
        Ok(Self { signed, signature, header, claims: decode(claims, "claims")? })
    }
}

fn decode(part: &str, what: &str) -> Result<JsonObject, TokenError> {
    URL_SAFE_NO_PAD
        .decode(part)
        .map_err(|error| error.to_string())
        .and_then(|json| JsonObject::parse(&json))
        .map_err(|why| TokenError::Malformed(format!("{what}: {why}")))
}

#[derive(Clone, Debug)]
pub struct Issuer {
    /// Prefixes this issuer's principals and groups.
    pub name: String,
    /// The `iss` claim of this issuer's tokens.
    pub issuer: String,
    /// The accepted audiences: `aud` is or contains one of them.
    pub audiences: Vec<String>,
    /// The claim to use if `aud` is missing.
    pub audience_claim: Option<String>,
    /// The claim that names the principal.
    pub subject_claim: String,
    /// The claim that lists the groups.
    pub groups_claim: Option<String>,
    /// The claim that names the person. Only tokens with it can approve.
    pub alias_claim: Option<String>,
    /// The maximum time from now to `exp`.
    pub max_lifetime: SignedDuration,
    pub keys: Keys,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    pub identity: Identity,
    /// The key that signed it.
    pub key: Thumbprint,
}

impl Issuer {
    /// Verifies a token of this issuer. An unknown key may be new, so the keys are refetched first,
    /// unless they were fetched very recently.
    pub async fn identify(
        &self,
        token: &Unverified<'_>,
        now: Timestamp,
    ) -> Result<Verified, TokenError> {
        let key = match verify(token, &self.keys.current()) {
            Err(TokenError::UnknownKey(_) | TokenError::NoKeys) => {
                self.keys.refresh_for_unknown_key().await;
                if self.keys.may_be_outdated() {
                    return Err(TokenError::KeysNotFetched);
                }
                verify(token, &self.keys.current())
            }
            key => key,
        }?;
        Ok(Verified { identity: self.read(&token.claims, now)?, key })
    }

    /// Checks the claims of a token with a valid signature.
    fn read(&self, claims: &JsonObject, now: Timestamp) -> Result<Identity, TokenError> {
        // The caller selected this issuer by `iss`, but check again to be safe.
        if claims.text("iss")? != Some(&self.issuer) {
            return Err(TokenError::UnknownIssuer(truncate_for_log(
                claims.text("iss")?.unwrap_or_default(),
            )));
        }

        let audience_claim = match &self.audience_claim {
            Some(claim) if claims.get("aud").is_none() => claim.as_str(),
            Some(_) | None => "aud",
        };
        if !has_audience(claims, audience_claim, &self.audiences)? {
            return Err(TokenError::Audience);
        }

        let expires = self.check_validity_period(claims, now)?;

        let claim = &self.subject_claim;
        let subject = claims.text(claim)?.ok_or_else(|| missing(claim))?;
        let principal = Principal::new(&self.name, subject);
        let principal =
            principal.map_err(|why| TokenError::Subject(claim.clone(), why.to_string()))?;

        let (alias, may_approve) = self.alias(claims);
        let (groups, missing_groups_reason) = match self.groups(claims) {
            Ok(groups) => (groups, None),
            Err(why) => (Vec::new(), Some(why)),
        };

        // An invalid `auth_time` is ignored, because services do not log in, and their tokens may
        // use that claim for something else.
        let login_time = claims.login_time();
        let expires = Some(expires);
        Ok(Identity {
            principal,
            groups,
            expires,
            alias,
            claimed_names: claims.claimed_names(),
            may_approve,
            login_time,
            missing_groups_reason,
        })
    }

    /// Returns when the token expires, including the leeway.
    fn check_validity_period(
        &self,
        claims: &JsonObject,
        now: Timestamp,
    ) -> Result<Timestamp, TokenError> {
        // Each check shifts the claimed time by `LEEWAY` in the direction that favours the token.
        let expires = claims.time("exp", LEEWAY)?.ok_or_else(|| missing("exp"))?;
        if now >= expires {
            return Err(TokenError::Expired);
        }
        if let Some(exp) = claims.time("exp", -LEEWAY)?
            && exp.duration_since(now) > self.max_lifetime
        {
            return Err(TokenError::LongLived);
        }
        if claims.time("nbf", -LEEWAY)?.is_some_and(|begins| now < begins) {
            return Err(TokenError::NotYetValid);
        }
        Ok(expires)
    }

    /// The name that the issuer vouches for, and whether it is enough to approve.
    fn alias(&self, claims: &JsonObject) -> (Option<Alias>, bool) {
        let aliases = self.alias_claim.as_ref().and_then(|claim| claims.texts(claim).ok()?);
        let aliases = aliases.unwrap_or_default();
        let alias = join_aliases(&aliases);
        // Approving needs exactly one name. With several, another token of this person may contain
        // only some of them, and so pass for a second person.
        let is_known = aliases.len() == 1 && alias.is_some();
        (alias, self.alias_claim.is_none() || is_known)
    }

    /// Fills in claims that the ID token lacks from the provider's userinfo response.
    fn complete(
        &self,
        identity: &mut Identity,
        token: &Unverified,
        userinfo: &JsonObject,
    ) -> Result<(), TokenError> {
        // The response could describe a different user (OpenID Connect Core 1.0, section 5.3.2).
        // The principal can come from another claim, so it is not compared.
        let subject = token.claims.text("sub")?.ok_or_else(|| missing("sub"))?;
        if userinfo.text("sub")? != Some(subject) {
            return Err(TokenError::Subject(
                "sub".to_owned(),
                "does not match the userinfo".into(),
            ));
        }

        if identity.missing_groups_reason.is_some()
            && let Ok(groups) = self.groups(userinfo)
        {
            (identity.groups, identity.missing_groups_reason) = (groups, None);
        }
        if !identity.may_approve {
            (identity.alias, identity.may_approve) = self.alias(userinfo);
        }

        // Only a few names are kept. An address must not lose its place to a name that the user can
        // edit, and the token's addresses must not lose theirs at all.
        let (addresses, others): (Vec<_>, Vec<_>) =
            identity.claimed_names.iter().partition(|name| contains_address(name));
        let names = userinfo.claimed_names();
        identity.claimed_names = addresses.into_iter().chain(names.iter()).chain(others).collect();
        Ok(())
    }

    /// The groups, or why there are none. Groups only grant permissions, so a token without them is
    /// still valid.
    fn groups(&self, claims: &JsonObject) -> Result<Vec<Principal>, String> {
        let Some(claim) = &self.groups_claim else { return Ok(Vec::new()) };
        let groups = claims.groups(claim)?;
        // No policy can name an invalid group, so leaving it out takes no permissions away.
        let mut groups: Vec<Principal> =
            groups.into_iter().filter_map(|group| Principal::new(&self.name, group).ok()).collect();
        // The token cache and open streams keep this list, so free the spare capacity.
        groups.shrink_to_fit();
        Ok(groups)
    }
}

fn missing(claim: &str) -> TokenError {
    TokenError::Missing(claim.to_owned())
}

/// Whether a token has one of these audiences in a claim.
fn has_audience(
    claims: &JsonObject,
    claim: &str,
    audiences: &[String],
) -> Result<bool, TokenError> {
    let claimed = match claims.get(claim).ok_or_else(|| missing(claim))? {
        audience @ Value::String(_) => std::slice::from_ref(audience),
        Value::Array(list) => list.as_slice(),
        _ => return Err(TokenError::Malformed(format!("{claim} is neither a string nor a list"))),
    };
    Ok(claimed.iter().any(|audience| audiences.iter().any(|accepted| audience == accepted)))
}

/// The key that signed a token. The token names it, unless the issuer has only one.
fn verify(token: &Unverified, keys: &KeySet) -> Result<Thumbprint, TokenError> {
    let header = &token.header;
    let algorithm = header.text("alg")?.ok_or_else(|| missing("alg"))?;
    if !ALGORITHMS.contains(&algorithm) {
        return Err(TokenError::UnknownAlgorithm(truncate_for_log(algorithm)));
    }
    if keys.is_empty() {
        return Err(TokenError::NoKeys);
    }
    let (keys, no_key_error) = match header.text("kid")? {
        Some(id) => (keys.named(id), TokenError::UnknownKey(truncate_for_log(id))),
        None => (keys.only(), TokenError::NoKeyNamed),
    };
    if keys.is_empty() {
        return Err(no_key_error);
    }
    let mut keys = keys.into_iter().filter(|key| key.algorithm() == algorithm).peekable();
    if keys.peek().is_none() {
        return Err(TokenError::Algorithm(truncate_for_log(algorithm)));
    }
    let signer = keys.find(|key| key.verifies(token.signed, token.signature));
    signer.map(|key| key.thumbprint().clone()).ok_or(TokenError::Signature)
}

/// Truncates an untrusted string for the log.
fn truncate_for_log(text: &str) -> String {
    text.chars().take(MAX_LOGGED_CHARS).collect()
}

/// A login that an ID token must belong to.
#[derive(Clone, Copy, Debug)]
pub struct ExpectedLogin<'a> {
    /// The `iss` of the issuer.
    pub issuer: &'a str,
    /// Our client id at the issuer.
    pub client_id: &'a str,
    /// The nonce with which the login began.
    pub nonce: &'a str,
}

impl ExpectedLogin<'_> {
    fn check(&self, token: &str) -> Result<(), TokenError> {
        let Unverified { claims, .. } = Unverified::parse(token)?;
        let issuer = claims.text("iss")?.unwrap_or_default();
        if issuer != self.issuer {
            return Err(TokenError::UnknownIssuer(truncate_for_log(issuer)));
        }
        let azp = claims.text("azp")?;
        if !has_audience(&claims, "aud", &[self.client_id.to_owned()])?
            || azp.is_some_and(|azp| azp != self.client_id)
        {
            return Err(TokenError::Audience);
        }
        if claims.text("nonce")? != Some(self.nonce) {
            return Err(TokenError::Nonce);
        }
        Ok(())
    }
}

#[derive(Clone, Debug, Default)]
pub struct Issuers {
    by_issuer: HashMap<String, Arc<Issuer>>,
    refusals: Arc<RefusalLogLimiter>,
    /// Starts empty after a reload, which can change what a token means.
    verified: Arc<TokenCache>,
}

impl FromIterator<Issuer> for Issuers {
    /// The configuration guarantees that no two have the same `iss`.
    fn from_iter<I: IntoIterator<Item = Issuer>>(issuers: I) -> Self {
        let by_issuer = issuers.into_iter().map(|one| (one.issuer.clone(), Arc::new(one)));
        Self { by_issuer: by_issuer.collect(), ..Self::default() }
    }
}

impl Issuers {
    /// The issuer that a token claims to be from.
    pub fn of(&self, token: &Unverified) -> Result<&Issuer, TokenError> {
        let issuer = token.claims.text("iss")?.ok_or_else(|| missing("iss"))?;
        let known = self.by_issuer.get(issuer);
        known.map(Arc::as_ref).ok_or_else(|| TokenError::UnknownIssuer(truncate_for_log(issuer)))
    }

    /// Whether an issuer has this name.
    pub fn has(&self, name: &str) -> bool {
        self.names().any(|known| known == name)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.by_issuer.values().map(|issuer| issuer.name.as_str())
    }

    /// Verifies the ID token of a login (OpenID Connect Core 1.0, section 3.1.3.7), in addition to
    /// the checks of [`authenticate`](Self::authenticate).
    ///
    /// # Errors
    ///
    /// As for [`authenticate`](Self::authenticate).
    pub async fn verify_login(
        &self,
        token: &str,
        login: &ExpectedLogin<'_>,
        now: Timestamp,
    ) -> Result<Identity, Error> {
        let verified = self.authenticate(token, now).await?;
        match login.check(token) {
            Ok(()) => Ok(verified.identity.clone()),
            Err(why) => {
                tracing::warn!(issuer = login.issuer, %why, "refused an ID token");
                Err(Error::Unauthenticated)
            }
        }
    }

    /// The claims from which an issuer's groups and names are read.
    pub fn claims(&self, issuer: &str) -> Vec<String> {
        let known = self.by_issuer.get(issuer);
        let claims = known.map(|one| [one.groups_claim.clone(), one.alias_claim.clone()]);
        claims.into_iter().flatten().flatten().collect()
    }

    /// Adds the groups and the names from an issuer's userinfo, where the ID token lacks them.
    /// `identity` must come from [verifying](Self::verify_login) that token. Returns each claim
    /// of the userinfo that has names.
    pub fn complete(
        &self,
        identity: &mut Identity,
        id_token: &str,
        userinfo: &[u8],
    ) -> Vec<(&'static str, ClaimedNames)> {
        let completed = Unverified::parse(id_token).and_then(|token| {
            let userinfo = JsonObject::parse(userinfo).map_err(TokenError::Malformed)?;
            self.of(&token)?.complete(identity, &token, &userinfo)?;
            let claims = userinfo.name_claims();
            Ok(claims.map(|(claim, names)| (claim, names.into_iter().collect())).collect())
        });
        completed.unwrap_or_else(|why| {
            let issuer = identity.principal.authenticator();
            tracing::warn!(issuer, %why, "ignored the userinfo of a login");
            Vec::new()
        })
    }

    /// Verifies a token, unless it was verified before and is still valid. Logs refusals without
    /// the token.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthenticated`] if the token is invalid or has expired, and
    /// [`Error::IssuerKeysUnavailable`] if its key is unknown and its issuer's keys cannot be
    /// fetched.
    pub async fn authenticate(&self, token: &str, now: Timestamp) -> Result<Arc<Verified>, Error> {
        let digest = Sha256::digest(token).into();
        if let Some(verified) = self.verified.get(&digest).filter(|one| self.is_valid(one, now)) {
            return Ok(verified);
        }
        let verified = Arc::new(self.verify(token, now).await?);
        self.verified.insert(digest, verified.clone());
        Ok(verified)
    }

    async fn verify(&self, token: &str, now: Timestamp) -> Result<Verified, Error> {
        if self.by_issuer.is_empty() {
            return Err(Error::Unauthenticated);
        }

        let token = Unverified::parse(token).map_err(|why| self.refuse(None, why))?;
        let issuer = self.of(&token).map_err(|why| self.refuse(None, why))?;
        let verified = issuer.identify(&token, now).await;
        verified.map_err(|why| self.refuse(Some(&issuer.name), why))
    }

    /// Logs why a token was refused, and returns the error that the caller may see.
    fn refuse(&self, issuer: Option<&str>, why: TokenError) -> Error {
        if let Some(unsaid) = self.refusals.try_log(Instant::now()) {
            tracing::info!(issuer, %why, unsaid, "refused a JWT");
        }
        match why {
            TokenError::KeysNotFetched => Error::IssuerKeysUnavailable,
            _ => Error::Unauthenticated,
        }
    }

    /// Whether a verified token is still valid: it has not expired, its issuer is still configured,
    /// and the issuer still has the signing key.
    pub fn is_valid(&self, verified: &Verified, now: Timestamp) -> bool {
        let Verified { identity, key } = verified;
        let authenticator = identity.principal.authenticator();
        let issuer = self.by_issuer.values().find(|issuer| issuer.name == authenticator);
        issuer.is_some_and(|issuer| issuer.keys.current().contains(key))
            && identity.expires.is_some_and(|expires| now < expires)
    }

    /// The holder of a verified token, if it is still valid.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthenticated`] if the token is invalid or has expired.
    pub fn revalidate(&self, verified: &Verified, now: Timestamp) -> Result<Identity, Error> {
        let identity = &verified.identity;
        if self.is_valid(verified, now) {
            Ok(identity.clone())
        } else {
            tracing::info!(principal = %identity.principal, "a JWT is no longer valid");
            Err(Error::Unauthenticated)
        }
    }
}

#[cfg(test)]
mod fuzz_tests;
#[cfg(test)]
mod tests;

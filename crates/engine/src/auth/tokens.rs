//! The `tokens` authenticator: a file of SHA-256 hashes of random tokens. The file holds no secret.

use std::collections::HashMap;

use approval_api::{
    digest::sha256_hex,
    names::{NameError, Principal},
};
use approval_core::error::Error;
use approval_policy::{
    KnownToken,
    file::TokenNames,
    parse::document::{self, FileError, FileErrors},
};
use approval_runtime::token::TokenHash;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::Timestamp;
use serde::Deserialize;
use toml::{Spanned, value::Datetime};
use uuid::Uuid;

use super::Identity;

/// Prefixes the principals of this authenticator.
pub const AUTHENTICATOR: &str = "tokens";

/// Starts every token, so that secret scanners find leaked ones.
const TOKEN_PREFIX: &str = "aa_";

/// A subject or a group that cannot be part of a principal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} {error}")]
pub struct InvalidSubject {
    name: String,
    error: NameError,
}

/// The known tokens, by hash.
#[derive(Clone, Debug, Default)]
pub struct Tokens {
    by_hash: HashMap<TokenHash, Identity>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TokensFile {
    #[serde(default)]
    tokens: Vec<Spanned<Entry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    subject: Spanned<String>,
    sha256: Spanned<String>,
    #[serde(default)]
    groups: Vec<Spanned<String>>,
    expires: Option<Spanned<Datetime>>,
}

impl Entry {
    /// The hash and its holder; `None` if there is an error.
    fn read(self, errors: &mut FileErrors) -> Option<(TokenHash, Identity)> {
        let mut hash = [0; 32];
        let is_hash = hex::decode_to_slice(self.sha256.get_ref(), &mut hash).is_ok();
        if !is_hash {
            errors.add(&self.sha256.span(), "sha256 must be 64 hexadecimal digits");
        }

        let subject = Self::read_principal(&self.subject, errors);
        let groups: Option<Vec<Principal>> =
            self.groups.iter().map(|group| Self::read_principal(group, errors)).collect();
        let expires = self.expires.map(|expires| {
            let time = expires.get_ref().to_string().parse::<Timestamp>();
            time.map_err(|_| {
                let message =
                    "expires must be a timestamp with a UTC offset, such as 2027-01-01T00:00:00Z";
                errors.add(&expires.span(), message);
            })
        });

        let identity = Identity::new(subject?, expires.transpose().ok()?);
        let identity = Identity { groups: groups?, ..identity };
        is_hash.then_some((TokenHash(hash), identity))
    }

    fn read_principal(name: &Spanned<String>, errors: &mut FileErrors) -> Option<Principal> {
        let principal = match name.get_ref().as_str() {
            "" => Err("must not be empty".to_owned()),
            name => Principal::new(AUTHENTICATOR, name).map_err(|error| error.to_string()),
        };
        principal.map_err(|why| errors.add(&name.span(), format!("the name {why}"))).ok()
    }
}

impl Tokens {
    /// Reads `tokens.toml`.
    ///
    /// # Errors
    ///
    /// The error has the first syntax error, or all validation errors.
    pub fn parse(text: &str) -> Result<Self, Vec<FileError>> {
        let file: TokensFile = document::read(text)?;
        let mut errors = FileErrors::of(text);
        let mut by_hash = HashMap::new();
        for entry in file.tokens {
            let span = entry.span();
            let Some((hash, identity)) = entry.into_inner().read(&mut errors) else { continue };
            if by_hash.insert(hash, identity).is_some() {
                errors.add(&span, "another entry has the same sha256");
            }
        }
        errors.finish()?;
        Ok(Self { by_hash })
    }

    /// Whether a principal has a token.
    pub fn has(&self, principal: &Principal) -> bool {
        self.holders().any(|holder| holder == principal)
    }

    /// The principal of each token, including expired ones.
    pub fn holders(&self) -> impl Iterator<Item = &Principal> {
        self.by_hash.values().map(|identity| &identity.principal)
    }

    /// The tokens of each principal, including expired ones.
    pub(super) fn by_holder(&self) -> HashMap<Principal, Vec<KnownToken>> {
        let mut tokens: HashMap<Principal, Vec<KnownToken>> = HashMap::new();
        for Identity { principal, groups, expires, .. } in self.by_hash.values().cloned() {
            tokens.entry(principal).or_default().push(KnownToken { groups, expires });
        }
        tokens
    }

    /// The subjects and groups of all tokens, including expired ones.
    pub fn names(&self) -> TokenNames {
        let groups = self.by_hash.values().flat_map(|identity| &identity.groups);
        TokenNames {
            subjects: self.holders().map(|holder| holder.subject().to_owned()).collect(),
            groups: groups.map(|group| group.subject().to_owned()).collect(),
        }
    }

    /// The holders of tokens that expire, and when.
    pub fn expiry_times(&self) -> impl Iterator<Item = (&Principal, Timestamp)> {
        let identities = self.by_hash.values();
        identities.filter_map(|identity| Some((&identity.principal, identity.expires?)))
    }

    /// The holder of a token. The caller cannot tell an expired token from an unknown one.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthenticated`] if the token is unknown or has expired.
    pub fn holder(&self, hash: &TokenHash, now: Timestamp) -> Result<Identity, Error> {
        let identity = self.by_hash.get(hash).ok_or(Error::Unauthenticated)?;
        if identity.expires.is_some_and(|expires| expires <= now) {
            tracing::info!(principal = %identity.principal, "refused an expired token");
            return Err(Error::Unauthenticated);
        }
        Ok(identity.clone())
    }
}

/// A new token with 244 random bits from the operating system.
pub fn new_token() -> String {
    let bytes = [Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()].concat();
    format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
}

/// The entry of `tokens.toml` for a token.
///
/// # Errors
///
/// If the subject or a group is not a valid name.
pub fn entry(subject: &str, token: &str, groups: &[&str]) -> Result<String, InvalidSubject> {
    for name in [subject].iter().chain(groups) {
        Principal::new(AUTHENTICATOR, name)
            .map_err(|error| InvalidSubject { name: name.to_string(), error })?;
    }
    let subject = toml::Value::from(subject);
    let groups = toml::Value::from(groups.to_vec());
    let sha256 = sha256_hex(token);
    Ok(format!("[[tokens]]\nsubject = {subject}\nsha256 = \"{sha256}\"\ngroups = {groups}\n"))
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;

    fn at(time: &str) -> Timestamp {
        time.parse().unwrap()
    }

    #[test]
    fn token_authenticates_but_its_hash_does_not() {
        let token = new_token();
        let tokens = Tokens::parse(&entry("ci \"x\"", &token, &["a"]).unwrap()).unwrap();
        let identity = holder(&tokens, &token, "2026-01-01T00:00:00Z").unwrap();
        assert_eq!(identity.principal.as_str(), "tokens:ci \"x\"");
        assert_eq!(identity.groups[0].as_str(), "tokens:a");
        let hash = sha256_hex(&token);
        assert!(holder(&tokens, &hash, "2026-01-01T00:00:00Z").is_err());
        assert!(holder(&tokens, "", "2026-01-01T00:00:00Z").is_err());
    }

    fn holder(tokens: &Tokens, token: &str, now: &str) -> Result<Identity, Error> {
        tokens.holder(&TokenHash::of(token).ok_or(Error::Unauthenticated)?, at(now))
    }

    #[test]
    fn a_token_expires() {
        let text = format!(
            "{}expires = 2026-06-01T00:00:00Z\n",
            entry("ci", "a secret of some length", &[]).unwrap()
        );
        let tokens = Tokens::parse(&text).unwrap();
        assert!(holder(&tokens, "a secret of some length", "2026-05-31T23:59:59Z").is_ok());
        assert!(holder(&tokens, "a secret of some length", "2026-06-01T00:00:00Z").is_err());
    }

    #[test]
    fn empty_token_is_refused_even_if_listed() {
        let tokens = Tokens::parse(&entry("ci", "", &[]).unwrap()).unwrap();
        assert!(holder(&tokens, "", "2026-01-01T00:00:00Z").is_err());
    }

    #[test]
    fn all_validation_errors_are_reported_with_their_lines() {
        let twice = entry("a", "t", &[]).unwrap();
        let hash = "a".repeat(64);
        let text = format!(
            "{twice}{twice}\n[[tokens]]\nsubject = \"\"\nsha256 = \"aa_secret\"\n\
             [[tokens]]\nsubject = \"b\"\nsha256 = \"{hash}\"\nexpires = 2026-06-01\n"
        );

        let errors = Tokens::parse(&text).unwrap_err();
        let reported: Vec<String> = errors.iter().map(FileError::to_string).collect();

        let expected = [
            "line 5: another entry has the same sha256",
            "line 11: the name must not be empty",
            "line 12: sha256 must be 64 hexadecimal digits",
            "line 16: expires must be a timestamp with a UTC offset, such as 2027-01-01T00:00:00Z",
        ];
        assert_eq!(reported, expected);
    }

    #[test]
    fn a_token_cannot_be_printed() {
        let token = new_token();
        let entry = entry("ci", &token, &[]).unwrap();
        let tokens = Tokens::parse(&entry).unwrap();
        let credential = crate::auth::Credential::Token(TokenHash::of(&token).unwrap());
        let printed = format!("{tokens:?} {credential:?}");
        assert!(printed.contains("tokens:ci") && printed.contains("Token"), "{printed}");
        let hash: [u8; 32] = Sha256::digest(&token).into();
        for secret in [token, hex::encode(hash), format!("{hash:?}")] {
            assert!(!printed.contains(&secret), "{printed}");
        }
    }

    /// A user may paste the token itself into the file. It must not reach the log.
    #[test]
    fn parse_errors_do_not_leak_a_misplaced_token() {
        let token = new_token();

        for line in [
            format!("sha256 = \"{token}\""),
            format!("sha256 = {token}"),
            format!("sha256 = '{token}"),
            format!("sha256 = [\"{token}\"]"),
            format!("token = \"{token}\""),
            format!("expires = \"{token}\""),
            format!("expires = {token}"),
            format!("groups = \"{token}\""),
            token.clone(),
        ] {
            let errors = Tokens::parse(&format!("[[tokens]]\nsubject = \"ci\"\n{line}\n"));
            let reported: Vec<String> =
                errors.expect_err(&line).iter().map(FileError::to_string).collect();
            assert!(!reported.concat().contains(&token), "{reported:?}");
        }
    }

    #[test]
    fn invalid_entries_and_unknown_keys_are_refused() {
        assert!(Tokens::parse("[[tokens]]\nsubject = \"a\"\nsha256 = \"00\"\n").is_err());
        let entry = entry("a", "t", &[]).unwrap();
        assert!(Tokens::parse(&format!("{entry}admin = true\n")).is_err());
        assert!(Tokens::parse(&format!("{entry}{entry}")).is_err());
        assert!(Tokens::parse(&format!("{entry}expires = 2026-06-01\n")).is_err());
    }
}

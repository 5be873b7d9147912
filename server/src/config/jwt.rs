//! `[auth.jwt.NAME]`: an issuer of JWTs.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use approval_core::duration;
use approval_service::urls::is_loopback;
use jiff::SignedDuration;
use reqwest::Url;
use serde::Deserialize;

const MAX_NAME_CHARS: usize = 63;

/// The names of other authenticators.
const RESERVED_NAMES: [&str; 4] = [
    "tokens",
    "mtls",
    approval_engine::auth::PASSKEYS,
    approval_core::approval::stop::OWNER_AUTHENTICATOR,
];

/// `[auth.jwt.NAME]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JwtConfig {
    /// The exact `iss` of its tokens.
    pub issuer: String,
    /// The required audience: `aud` is or contains it.
    pub audience: String,
    /// The claim to use if `aud` is missing. If `None`, `aud` is required.
    pub audience_claim: Option<String>,
    /// The claim that names the principal.
    #[serde(default = "default_subject_claim")]
    pub subject_claim: String,
    /// The issuer's public keys.
    pub jwks: JwksSource,
    /// The claim that lists the groups. `None`: no groups.
    pub groups_claim: Option<String>,
    /// The claim that names the person, such as an e-mail address. Only tokens with it can approve.
    pub alias_claim: Option<String>,
    /// The maximum time from now to a token's `exp`.
    #[serde(default = "default_max_lifetime", deserialize_with = "duration::deserialize")]
    pub max_lifetime: SignedDuration,
}

fn default_subject_claim() -> String {
    "sub".to_owned()
}

fn default_max_lifetime() -> SignedDuration {
    SignedDuration::from_hours(24)
}

/// The source of an issuer's keys.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum JwksSource {
    File(PathBuf),
    /// A URL. Plaintext only on this machine.
    Url(Url),
}

impl TryFrom<String> for JwksSource {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if !text.contains("://") {
            return if text.is_empty() {
                Err("must not be empty")
            } else {
                Ok(Self::File(text.into()))
            };
        }
        let url = Url::parse(&text).map_err(|_| "must be a URL or a file")?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("must not have a password: the keys are public");
        }
        match url.scheme() {
            "https" => Ok(Self::Url(url)),
            "http" if is_loopback(&url) => Ok(Self::Url(url)),
            _ => {
                Err("must be an https URL, because anyone who can change the keys can impersonate \
                 any user")
            }
        }
    }
}

impl JwksSource {
    /// Resolves the path of a file relative to `dir`.
    pub(super) fn resolve_path(&mut self, dir: &Path) {
        if let Self::File(file) = self {
            *file = dir.join(&*file);
        }
    }
}

/// Checks all issuers. Their names and `iss` must differ, so that each principal has one source.
pub(super) fn check(issuers: &BTreeMap<String, JwtConfig>) -> Result<(), String> {
    let mut seen = BTreeMap::new();
    for (name, config) in issuers {
        let JwtConfig { issuer, audience, subject_claim, max_lifetime, .. } = config;
        if name.is_empty() || name.len() > MAX_NAME_CHARS || !name.chars().all(is_name_char) {
            return Err(format!(
                "auth.jwt.{name:?}: a name must have 1 to {MAX_NAME_CHARS} characters of a-z, \
                 0-9, '-' and '_'"
            ));
        }
        if RESERVED_NAMES.contains(&name.as_str()) {
            return Err(format!("auth.jwt.{name} has the name of another authenticator"));
        }

        let claims = [&config.groups_claim, &config.alias_claim, &config.audience_claim];
        let claims = claims.into_iter().flatten();
        if [issuer, audience, subject_claim].into_iter().chain(claims).any(String::is_empty) {
            return Err(format!("auth.jwt.{name}: values must not be empty"));
        }
        if !max_lifetime.is_positive() {
            return Err(format!("auth.jwt.{name}.max_lifetime must be positive"));
        }
        if let Some(other) = seen.insert(issuer, name) {
            return Err(format!("auth.jwt.{other} and auth.jwt.{name} have the same issuer"));
        }
    }
    Ok(())
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    fn issuer(more: &str) -> Result<JwtConfig, toml::de::Error> {
        toml::from_str(&format!("issuer = \"https://a\"\naudience = \"b\"\n{more}"))
    }

    #[test]
    fn keys_come_from_a_file_or_over_tls() {
        let source = |jwks: &str| issuer(&format!("jwks = \"{jwks}\"")).map(|issuer| issuer.jwks);

        for url in [
            "https://login.example.com/keys",
            "http://127.0.0.1:8080/keys",
            "http://[::1]/keys",
            "http://localhost/keys",
        ] {
            assert!(matches!(source(url), Ok(JwksSource::Url(_))), "{url}");
        }

        assert_eq!(source("keys.json"), Ok(JwksSource::File("keys.json".into())));

        for refused in [
            "",
            "http://login.example.com/keys",
            "http://10.0.0.1/keys",
            "http://127.0.0.1.example.com/keys",
            "http://localhost.example.com/keys",
            "https://user:secret@login.example.com/keys",
            "ftp://127.0.0.1/keys",
            "file:///keys.json",
            "https://",
        ] {
            assert!(source(refused).is_err(), "{refused}");
        }
    }

    #[test]
    fn unknown_and_missing_issuer_keys_are_rejected() {
        assert!(issuer("jwks = \"k\"\ngroups_claim = \"groups\"").is_ok());
        assert!(issuer("jwks = \"k\"\ngroup_claim = \"groups\"").is_err());
        assert!(issuer("").is_err());
    }

    #[test]
    fn duplicate_or_invalid_issuers_are_rejected() {
        let one = issuer("jwks = \"k\"").unwrap();
        let other = JwtConfig { issuer: "https://other".to_owned(), ..one.clone() };
        let checked = |issuers: &[(&str, &JwtConfig)]| {
            let issuers = issuers.iter().map(|(name, one)| ((*name).to_owned(), (*one).clone()));
            check(&issuers.collect())
        };

        assert_eq!(checked(&[("corp", &one), ("partner_2-b", &other)]), Ok(()));
        let same = checked(&[("corp", &one), ("partner", &one)]).expect_err("the same issuer");
        assert!(same.contains("corp") && same.contains("partner"), "{same}");

        for name in
            ["tokens", "mtls", "passkeys", "database", "", "Corp", "a:b", "a b", &"a".repeat(64)]
        {
            assert!(checked(&[(name, &one)]).is_err(), "{name:?}");
        }
        for empty in [
            JwtConfig { issuer: String::new(), ..one.clone() },
            JwtConfig { audience: String::new(), ..one.clone() },
            JwtConfig { groups_claim: Some(String::new()), ..one.clone() },
            JwtConfig { alias_claim: Some(String::new()), ..one.clone() },
            JwtConfig { max_lifetime: SignedDuration::ZERO, ..one.clone() },
        ] {
            assert!(checked(&[("corp", &empty)]).is_err(), "{empty:?}");
        }
    }
}

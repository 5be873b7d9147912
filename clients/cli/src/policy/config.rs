//! The parts of the server's configuration that affect a policy. The rest may name files and
//! secrets that only the server has, so the server checks it.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, ensure};
use approval_api::text_file;
use approval_command::files::{self, FileErrors};
use approval_core::approval::people::SLACK;
use approval_evidence::passkey::PASSKEYS;
use approval_policy::{SlackListing, file::TokenNames, parse::document, proxy_config::ProxyConfig};
use serde::{Deserialize, de::IgnoredAny};

/// Top-level keys that a policy has and a configuration does not.
const POLICY_KEYS: [&str; 7] =
    ["actions", "backends", "bindings", "defaults", "routes", "tools", "unlisted_actions"];

#[derive(Default)]
pub(super) struct Config {
    /// `None` if the file does not set it. The server's environment may.
    pub(super) policy: Option<PathBuf>,
    pub(super) proxy: ProxyConfig,
    /// The prefixes of the principals that can sign in.
    pub(super) authenticators: BTreeSet<String>,
    /// The JWT issuers that have a `groups_claim`.
    pub(super) issuers_with_groups: BTreeSet<String>,
    /// `None` if people do not decide in Slack.
    pub(super) slack: Option<SlackListing>,
    tokens: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ConfigFile {
    policy: FileTable,
    proxy: ProxyConfig,
    auth: AuthTable,
    inbox: InboxTable,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AuthTable {
    tokens: FileTable,
    mtls: Option<IgnoredAny>,
    jwt: BTreeMap<String, IssuerTable>,
    slack: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct IssuerTable {
    groups_claim: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct InboxTable {
    login: String,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct FileTable {
    file: Option<PathBuf>,
}

#[derive(Deserialize)]
struct TokensFile {
    #[serde(default)]
    tokens: Vec<TokenEntry>,
}

#[derive(Deserialize)]
struct TokenEntry {
    subject: String,
    #[serde(default)]
    groups: Vec<String>,
}

impl Config {
    pub(super) fn load(file: &Path) -> Result<Self> {
        let name = file.display();
        let text = text_file::read(file).with_context(|| format!("{name}: cannot be read"))?;
        let keys: BTreeMap<String, IgnoredAny> = document::parse(&text).unwrap_or_default();
        // All tables are optional, so a policy would be accepted as an empty configuration.
        ensure!(
            !POLICY_KEYS.iter().any(|key| keys.contains_key(*key)),
            "{name} is a policy, but --config expects the configuration file, which refers to the \
             policy in policy.file"
        );

        let ConfigFile { policy, proxy, auth, inbox } =
            document::parse(&text).map_err(|error| anyhow!("{name}: {error}"))?;
        let dir = file.parent().unwrap_or(Path::new("."));

        let slack = auth.slack.map(|_| SlackListing {
            page_authenticator: Some(inbox.login.clone()).filter(|login| !login.is_empty()),
            issuers: auth.jwt.keys().cloned().collect(),
        });

        let issuers_with_groups = auth
            .jwt
            .iter()
            .filter(|(_, issuer)| issuer.groups_claim.is_some())
            .map(|(name, _)| name.clone())
            .collect();
        let mut authenticators: BTreeSet<String> = auth.jwt.into_keys().collect();
        for (name, is_configured) in [
            ("tokens", auth.tokens.file.is_some()),
            ("mtls", auth.mtls.is_some()),
            (SLACK, auth.slack.is_some()),
            (PASSKEYS, inbox.login == PASSKEYS),
        ] {
            if is_configured {
                authenticators.insert(name.to_owned());
            }
        }

        Ok(Self {
            policy: policy.file.map(|file| dir.join(file)),
            proxy,
            authenticators,
            issuers_with_groups,
            slack,
            tokens: auth.tokens.file.map(|file| dir.join(file)),
        })
    }

    pub(super) fn token_names(&self) -> Result<TokenNames, FileErrors> {
        let mut names = TokenNames::default();
        if let Some(file) = &self.tokens {
            for entry in files::read(file, document::read::<TokensFile>)?.tokens {
                names.subjects.insert(entry.subject);
                names.groups.extend(entry.groups);
            }
        }
        Ok(names)
    }
}

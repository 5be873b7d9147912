//! The parts of the server's configuration that affect a policy. The rest may name files and
//! secrets that only the server has, so the server checks it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, ensure};
use approval_api::names::Principal;
use approval_command::files::{self, FileErrors};
use approval_policy::{parse::document, proxy_config::ProxyConfig};
use serde::{Deserialize, de::IgnoredAny};

/// Top-level keys that a policy has and a configuration does not.
const POLICY_KEYS: [&str; 7] =
    ["actions", "backends", "bindings", "defaults", "routes", "tools", "unlisted_actions"];

#[derive(Default)]
pub(super) struct Config {
    /// `None` if the file does not set it. The server's environment may.
    pub(super) policy: Option<PathBuf>,
    pub(super) proxy: ProxyConfig,
    tokens: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ConfigFile {
    policy: FileTable,
    proxy: ProxyConfig,
    auth: AuthTable,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AuthTable {
    tokens: FileTable,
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
    #[serde(default)]
    groups: Vec<String>,
}

/// The groups that have at least one token.
pub(super) struct TokenGroups(BTreeSet<String>);

impl Config {
    pub(super) fn load(file: &Path) -> Result<Self> {
        let name = file.display();
        let text = fs::read_to_string(file).with_context(|| format!("{name}: cannot be read"))?;
        let keys: BTreeMap<String, IgnoredAny> = document::parse(&text).unwrap_or_default();
        // All tables are optional, so a policy would be accepted as an empty configuration.
        ensure!(
            !POLICY_KEYS.iter().any(|key| keys.contains_key(*key)),
            "{name} is a policy, but --config expects the configuration file, which refers to the \
             policy in policy.file"
        );
        let ConfigFile { policy, proxy, auth } =
            document::parse(&text).map_err(|error| anyhow!("{name}: {error}"))?;
        let dir = file.parent().unwrap_or(Path::new("."));
        let resolve = |table: FileTable| table.file.map(|file| dir.join(file));
        Ok(Self { policy: resolve(policy), proxy, tokens: resolve(auth.tokens) })
    }

    pub(super) fn token_groups(&self) -> Result<TokenGroups, FileErrors> {
        let read = |file: &PathBuf| files::read(file, document::read::<TokensFile>);
        let entries = self.tokens.as_ref().map(read).transpose()?.into_iter();
        Ok(TokenGroups(
            entries.flat_map(|file| file.tokens).flat_map(|entry| entry.groups).collect(),
        ))
    }
}

impl TokenGroups {
    /// Whether `group` is a group of tokens, and no token has it.
    pub(super) fn lacks(&self, group: &Principal) -> bool {
        group.as_str().strip_prefix("tokens:").is_some_and(|name| !self.0.contains(name))
    }
}

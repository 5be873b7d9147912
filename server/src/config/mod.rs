//! Reads the configuration file and the environment. No other module reads the environment.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    ffi::{OsStr, OsString},
    io,
    path::{Path, PathBuf},
};

use approval_api::text_file;
use approval_core::approval::people::SLACK;
use approval_engine::auth::{PASSKEYS, mtls, tokens};
use approval_inbox::config::InboxConfig;
use approval_notify::config::NotifyConfig;
use approval_policy::{
    SlackListing,
    parse::document::{self, InvalidTable},
    proxy_config::ProxyConfig,
};
use approval_runtime::{logs::LogFormat, tls::TlsConfig};
use approval_slack::config::SlackConfig;
use jiff::SignedDuration;
use serde::Deserialize;
use toml::{Table, Value};

pub use self::jwt::{JwksSource, JwtConfig};

mod database;
mod evidence;
mod jwt;
mod sections;
mod tls;

pub use database::DatabaseConfig;
pub use evidence::EvidenceConfig;
pub use sections::{
    AdminConfig, LimitsConfig, LogConfig, PolicyConfig, RetentionConfig, ServerConfig, StopConfig,
    TelemetryConfig,
};
pub use tls::MtlsConfig;

/// The prefix of our environment variables.
const ENV_PREFIX: &str = "APPROVAL_AUTHORITY_";

/// Recent denials and retries need the approvals of a day.
const MIN_RETENTION: SignedDuration = SignedDuration::from_hours(24);

/// Variables with the same prefix that are not configuration keys. The client commands read them.
const CLIENT_ENV_VARS: [&str; 6] =
    ["SERVER", "NAMESPACE", "TOKEN", "TOKEN_FILE", "CA", "DEV_CONFIG"];

/// Why the configuration, or a file that it names, is unusable. The message names the file or the
/// key, but no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

/// The configuration of a server. It needs a database, an authenticator and a policy; other keys
/// have defaults.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The gRPC listener.
    #[serde(default)]
    pub server: ServerConfig,
    /// The listener for metrics and probes.
    #[serde(default)]
    pub admin: AdminConfig,
    #[serde(default)]
    pub log: LogConfig,
    #[serde(default)]
    pub telemetry: TelemetryConfig,
    pub database: DatabaseConfig,
    #[serde(default)]
    pub auth: AuthConfig,
    #[serde(default)]
    pub policy: PolicyConfig,
    /// Proxies that call `Check`.
    #[serde(default)]
    pub proxy: ProxyConfig,
    /// The page on which people decide. `None` if there is no page.
    pub inbox: Option<InboxConfig>,
    /// Notification endpoints.
    #[serde(default)]
    pub notify: Vec<NotifyConfig>,
    #[serde(default)]
    pub limits: LimitsConfig,
    /// The deletion of old data.
    #[serde(default)]
    pub retention: RetentionConfig,
    #[serde(default)]
    pub stop: StopConfig,
    /// The proofs of events. `None` if there are none.
    pub evidence: Option<EvidenceConfig>,
    /// Whether it was loaded as that of `dev`.
    #[serde(skip)]
    is_dev: bool,
}

/// `[auth]`: at least one authenticator.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuthConfig {
    /// Random tokens, by hash.
    pub tokens: Option<TokensConfig>,
    /// Issuers of JWTs, by the name that prefixes their principals.
    pub jwt: BTreeMap<String, JwtConfig>,
    /// Client certificates.
    pub mtls: Option<MtlsConfig>,
    /// People who decide in Slack. They cannot call the API, so this alone is not enough.
    pub slack: Option<SlackConfig>,
}

/// `[auth.tokens]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokensConfig {
    /// `tokens.toml`
    pub file: PathBuf,
}

fn why_unreadable(error: &io::Error) -> String {
    if error.kind() != io::ErrorKind::NotFound {
        return format!("cannot be read: {error}");
    }
    "does not exist; pass another file with --config, create one with `approval-authority init`, \
     or try the service with `approval-authority dev`"
        .to_owned()
}

impl Config {
    /// Reads the file. Environment variables override its keys: `APPROVAL_AUTHORITY_DATABASE__URL`
    /// sets `database.url`.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or a setting is unknown or invalid.
    pub fn load(file: &Path) -> Result<Self, ConfigError> {
        let mut overrides = Vec::new();
        for (name, value) in env::vars_os() {
            overrides.extend(override_of(&name, &value).map_err(ConfigError)?);
        }
        Self::read(file, overrides).map_err(ConfigError)
    }

    /// Reads only the file. A variable that is meant for a real server must not connect `dev` to
    /// its database, or open it to the network.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or a setting is unknown or invalid.
    pub fn load_without_environment(file: &Path) -> Result<Self, ConfigError> {
        Ok(Self { is_dev: true, ..Self::read(file, Vec::new()).map_err(ConfigError)? })
    }

    fn read(file: &Path, overrides: Vec<(String, String)>) -> Result<Self, String> {
        Self::read_and_check(file, overrides).map_err(|why| format!("{}: {why}", file.display()))
    }

    fn read_and_check(file: &Path, overrides: Vec<(String, String)>) -> Result<Self, String> {
        let text = text_file::read(file).map_err(|error| why_unreadable(&error))?;
        let mut table = document::parse(&text).map_err(|error| error.to_string())?;
        database::remove_overridden(&mut table, &overrides);
        let parsed = Self::with_overrides(table, overrides).map_err(|error| error.to_string())?;

        let config = parsed.resolve_paths(file.parent().unwrap_or(Path::new(".")))?;
        config.check()?;
        Ok(config)
    }

    /// The key's type decides what a variable means: it is a string, unless the key refuses one.
    fn with_overrides(
        mut table: Table,
        overrides: Vec<(String, String)>,
    ) -> Result<Self, InvalidTable> {
        let mut alternatives = Vec::new();
        for (key, text) in overrides {
            let key = key.to_lowercase();
            match text.parse() {
                Ok(quoted @ Value::String(_)) => set(&mut table, &key, quoted),
                parsed => {
                    set(&mut table, &key, Value::String(text));
                    alternatives.extend(parsed.ok().map(|value| (key, value)));
                }
            }
        }

        loop {
            let error = match document::convert(table.clone()) {
                Ok(config) => return Ok(config),
                Err(error) => error,
            };
            let refused =
                alternatives.iter().position(|(key, _)| error.is_about(&key.replace("__", ".")));
            let (key, value) = alternatives.swap_remove(refused.ok_or(error)?);
            set(&mut table, &key, value);
        }
    }

    fn resolve_paths(mut self, dir: &Path) -> Result<Self, String> {
        if let Some(tokens) = &mut self.auth.tokens {
            tokens.file = dir.join(&tokens.file);
        }
        for issuer in self.auth.jwt.values_mut() {
            issuer.jwks.resolve_path(dir);
        }
        self.auth.slack = self.auth.slack.map(|slack| slack.resolve_paths(dir));
        self.server.tls = self.server.tls.map(|tls| tls.resolve_paths(dir));
        self.database = self.database.resolve_paths(dir)?;
        self.inbox = self.inbox.map(|inbox| inbox.resolve_paths(dir));
        self.notify = self.notify.into_iter().map(|endpoint| endpoint.resolve_paths(dir)).collect();
        self.evidence = self.evidence.map(|evidence| evidence.resolve_paths(dir));
        self.proxy.redaction_key_file = self.proxy.redaction_key_file.map(|key| dir.join(key));
        self.policy.file = self.policy.resolve_path(dir)?;
        Ok(self)
    }

    /// The configured files that must exist: the policy, tokens, keys, certificates and URLs.
    pub fn files(&self) -> Vec<PathBuf> {
        let mut files = self.database.files();
        files.push(self.policy.file.clone());
        files.extend(self.auth.tokens.as_ref().map(|tokens| tokens.file.clone()));
        for issuer in self.auth.jwt.values() {
            if let JwksSource::File(file) = &issuer.jwks {
                files.push(file.clone());
            }
        }
        if let Some(SlackConfig { token_file, app_token_file, .. }) = self.auth.slack.clone() {
            files.extend([token_file, app_token_file]);
        }
        if let Some(TlsConfig { cert, key, client_ca }) = self.server.tls.clone() {
            files.extend([cert, key].into_iter().chain(client_ca));
        }
        files.extend(self.proxy.redaction_key_file.clone());
        files.extend(self.inbox.as_ref().and_then(|inbox| inbox.client_secret_file.clone()));
        files.extend(self.notify.iter().flat_map(NotifyConfig::files).cloned());
        files.extend(self.evidence.as_ref().map(|evidence| evidence.key_file.clone()));
        files
    }

    /// The prefixes of the principals that can sign in.
    pub fn authenticators(&self) -> BTreeSet<String> {
        let mut names: BTreeSet<String> = self.auth.jwt.keys().cloned().collect();
        for (name, is_configured) in [
            (tokens::AUTHENTICATOR, self.auth.tokens.is_some()),
            (mtls::AUTHENTICATOR, self.auth.mtls.is_some()),
            (SLACK, self.auth.slack.is_some()),
            // The sample policy of `dev` names passkeys, for a later start with `--public-url`.
            (PASSKEYS, self.is_dev || self.inbox.as_ref().is_some_and(InboxConfig::has_passkeys)),
        ] {
            if is_configured {
                names.insert(name.to_owned());
            }
        }
        names
    }

    /// The JWT issuers that have a `groups_claim`.
    pub fn issuers_with_groups(&self) -> BTreeSet<String> {
        let issuers = self.auth.jwt.iter().filter(|(_, issuer)| issuer.groups_claim.is_some());
        issuers.map(|(name, _)| name.clone()).collect()
    }

    /// What `[[people]]` must list for a Slack user. `None` if people do not decide in Slack.
    pub fn slack_listing(&self) -> Option<SlackListing> {
        self.auth.slack.as_ref()?;

        Some(SlackListing {
            page_authenticator: self.inbox.as_ref().map(|inbox| inbox.login.clone()),
            issuers: self.auth.jwt.keys().cloned().collect(),
        })
    }

    fn check(&self) -> Result<(), String> {
        let ServerConfig { listen, allow_plaintext, tls, drain_grace, .. } = &self.server;
        if tls.is_none() && !listen.ip().is_loopback() && !allow_plaintext {
            return Err(format!(
                "server.listen = {listen} would accept tokens in plaintext from the network; \
                 set server.tls, or server.allow_plaintext = true if a proxy or service mesh \
                 terminates TLS"
            ));
        }

        if self.auth.tokens.is_none() && self.auth.mtls.is_none() && self.auth.jwt.is_empty() {
            return Err(
                "no authenticator is configured: set auth.tokens, auth.mtls or auth.jwt.NAME"
                    .to_owned(),
            );
        }
        if self.auth.mtls.is_some() && tls.as_ref().is_none_or(|tls| tls.client_ca.is_none()) {
            return Err(
                "auth.mtls needs server.tls.client_ca, which verifies certificates".to_owned()
            );
        }

        if self.auth.slack.is_some() && self.auth.jwt.contains_key(SLACK) {
            return Err("auth.slack and auth.jwt.slack would share the principals slack:ID; \
                        rename the issuer, also in the policy"
                .to_owned());
        }

        if drain_grace.is_negative() {
            return Err("server.drain_grace must not be negative".to_owned());
        }
        if self.database.pool_size == 0 {
            return Err("database.pool_size must be at least 1".to_owned());
        }

        jwt::check(&self.auth.jwt)?;
        if let Some(inbox) = &self.inbox {
            let issuer = self.auth.jwt.get(&inbox.login).map(|login| login.issuer.as_str());
            inbox.check(issuer).map_err(|why| why.to_string())?;
        }
        approval_notify::config::check(&self.notify).map_err(|why| why.to_string())?;

        if self.retention.events().is_some_and(|age| age < MIN_RETENTION) {
            return Err("retention.events must be at least a day".to_owned());
        }
        self.telemetry.check()?;
        self.limits.check()
    }
}

/// The log's format for a configuration that has errors, so that those are reported in it.
pub fn log_format_in(file: &Path) -> LogFormat {
    let text = text_file::read(file).unwrap_or_default();
    let mut table: Table = document::parse(&text).unwrap_or_default();
    if let Ok(format) = env::var(format!("{ENV_PREFIX}LOG__FORMAT")) {
        set(&mut table, "log__format", format.parse().unwrap_or(Value::String(format)));
    }
    let log = table.remove("log").and_then(|log| log.try_into::<LogConfig>().ok());
    log.unwrap_or_default().format
}

/// Warns of the variables that have our prefix but no effect. They are not errors, because
/// Kubernetes sets `APPROVAL_AUTHORITY_SERVICE_HOST` and others for a Service of our name.
pub fn warn_of_ignored_variables() {
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let ignored: Vec<String> =
        names.filter(|name| name.strip_prefix(ENV_PREFIX).is_some_and(is_ignored)).collect();
    if !ignored.is_empty() {
        tracing::warn!(
            "ignoring {}: to set a configuration key, separate its table and its name with \"__\"",
            ignored.join(", ")
        );
    }
}

fn is_ignored(key: &str) -> bool {
    !key.contains("__") && !CLIENT_ENV_VARS.contains(&key)
}

/// The key and value of an environment variable that overrides the file. A misspelt key is refused
/// later, like one in the file.
fn override_of(name: &OsStr, value: &OsStr) -> Result<Option<(String, String)>, String> {
    let Some(key) = name.to_str().and_then(|name| name.strip_prefix(ENV_PREFIX)) else {
        return Ok(None);
    };
    if !key.contains("__") {
        return Ok(None);
    }
    match value.to_str() {
        Some(value) => Ok(Some((key.to_owned(), value.to_owned()))),
        None => Err(format!("{ENV_PREFIX}{key} is not UTF-8")),
    }
}

/// Sets a key such as `database__url`.
fn set(table: &mut Table, key: &str, value: Value) {
    match key.split_once("__") {
        Some((section, key)) => {
            let section = table.entry(section).or_insert_with(|| Table::new().into());
            // If it is not a table, the file is invalid and will be refused.
            if let Value::Table(section) = section {
                set(section, key, value);
            }
        }
        None => {
            table.insert(key.to_owned(), value);
        }
    }
}

/// The command line. The first word is the binary's name.
pub fn command_line() -> Vec<OsString> {
    env::args_os().collect()
}

/// The configuration of `dev`, if the shell has read its `env` file.
pub fn dev_config_file() -> Option<PathBuf> {
    env::var_os("APPROVAL_AUTHORITY_DEV_CONFIG").map(PathBuf::from)
}

/// The binary's path, for commands to paste.
pub fn executable_path() -> PathBuf {
    env::current_exe().unwrap_or_else(|_| PathBuf::from("approval-authority"))
}

/// The directory for temporary files: `TMPDIR`, or else `/tmp`.
pub fn temp_dir() -> PathBuf {
    env::temp_dir()
}

/// The default directory of `dev`.
pub fn default_data_dir() -> PathBuf {
    let data = env::var_os("XDG_DATA_HOME")
        .map(PathBuf::from)
        .or_else(|| env::var_os("HOME").map(|home| PathBuf::from(home).join(".local/share")));
    data.unwrap_or_else(|| PathBuf::from(".")).join("approval-authority-dev")
}

#[cfg(test)]
mod tests;

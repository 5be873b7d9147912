//! The settings for proxies.

use std::path::{Path, PathBuf};

use approval_core::{
    parse::document,
    policy::{backend::Backends, routes::Settings},
};
use aws_lc_rs::hmac;
use serde::Deserialize;

use super::{PolicyConfig, TokensConfig};

/// The minimum length of the key that hides values.
const MIN_REDACTION_KEY_BYTES: usize = 32;

/// Top-level keys that a policy has and a configuration does not.
const POLICY_KEYS: [&str; 7] =
    ["actions", "backends", "bindings", "defaults", "routes", "tools", "unlisted_actions"];

/// `[proxy]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ProxyConfig {
    /// Where to find the user who sent a request. The commands `proxy` and `mcp` don't need it.
    pub on_behalf_of: UserSource,
    /// The longest body that the proxy sends, in bytes.
    pub max_body_bytes: usize,
    /// The HMAC key for the hashes that replace hidden values. All servers need the same key.
    pub redaction_key_file: Option<PathBuf>,
    /// The HTTP status of a pending request.
    pub pending_status: PendingStatus,
    /// The header in which every proxy sends its own id of a request to `/check`.
    pub request_id: Option<RequestIdHeader>,
}

impl Default for ProxyConfig {
    fn default() -> Self {
        Self {
            on_behalf_of: UserSource::Unset,
            max_body_bytes: 256 * 1024,
            redaction_key_file: None,
            pending_status: PendingStatus::default(),
            request_id: None,
        }
    }
}

impl ProxyConfig {
    /// Resolves the path relative to `dir`.
    pub(super) fn resolve_paths(self, dir: &Path) -> Self {
        let redaction_key_file = self.redaction_key_file.map(|file| dir.join(file));
        Self { redaction_key_file, ..self }
    }

    /// The settings for matching requests against the policy.
    pub fn settings(&self) -> Result<Settings, String> {
        let read = |file: &PathBuf| {
            let with_path =
                |why: String| format!("proxy.redaction_key_file: {}: {why}", file.display());
            let text =
                std::fs::read_to_string(file).map_err(|error| with_path(error.to_string()))?;
            match text.trim() {
                key if key.len() < MIN_REDACTION_KEY_BYTES => Err(with_path(format!(
                    "must have at least {MIN_REDACTION_KEY_BYTES} random characters"
                ))),
                key => Ok(hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes())),
            }
        };
        let redaction_key = self.redaction_key_file.as_ref().map(read).transpose()?;
        Ok(self.settings_with_key(redaction_key))
    }

    /// Like `settings`, but with another redaction key, for commands that cannot read the server's.
    pub fn settings_with_key(&self, redaction_key: Option<hmac::Key>) -> Settings {
        let user_header = match &self.on_behalf_of {
            UserSource::Header(name) => Some(name.clone()),
            UserSource::Unset
            | UserSource::Nobody
            | UserSource::Certificate
            | UserSource::Jwt(_) => None,
        };
        Settings { max_body_bytes: self.max_body_bytes, redaction_key, user_header }
    }
}

/// The HTTP status of a pending request. The default is 403, because clients treat 202 as success:
/// `tea` and rclone then report a deletion that has not happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "u16")]
pub struct PendingStatus(pub u16);

impl Default for PendingStatus {
    fn default() -> Self {
        Self(403)
    }
}

impl TryFrom<u16> for PendingStatus {
    type Error = &'static str;

    fn try_from(status: u16) -> Result<Self, Self::Error> {
        match status {
            202 | 403 | 409 | 423 => Ok(Self(status)),
            _ => Err("must be 202, 403, 409 or 423"),
        }
    }
}

/// The name of a header, in lower case.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct RequestIdHeader(pub String);

impl TryFrom<String> for RequestIdHeader {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        let name = http::HeaderName::try_from(name).map(|name| Self(name.to_string()));
        name.map_err(|_| "must be a header name, such as \"x-request-id\"")
    }
}

/// Where the name of the user comes from.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum UserSource {
    /// The key is not set, so a check is refused unless it names its user itself.
    Unset,
    /// `"nobody"`: one agent is behind the proxy, so its requests need no name.
    Nobody,
    /// `"certificate"`: the client certificate that the proxy verified.
    Certificate,
    /// `"jwt:CLAIM"`: a claim of the JWT that the proxy verified.
    Jwt(String),
    /// `"header:NAME"`: a header that the proxy sets itself.
    Header(String),
}

impl TryFrom<String> for UserSource {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.split_once(':') {
            None if text == "nobody" => Ok(Self::Nobody),
            None if text == "certificate" => Ok(Self::Certificate),
            Some(("jwt", claim)) if !claim.is_empty() => Ok(Self::Jwt(claim.to_owned())),
            Some(("header", name)) if !name.is_empty() => {
                Ok(Self::Header(name.to_ascii_lowercase()))
            }
            _ => Err("must be \"certificate\", \"jwt:CLAIM\", \"header:NAME\" or \"nobody\""),
        }
    }
}

/// The settings that a policy with these backends needs and the configuration lacks, as
/// errors.
pub fn missing_settings(proxy: &ProxyConfig, backends: &Backends) -> Vec<String> {
    let mut missing = Vec::new();
    if proxy.redaction_key_file.is_none()
        && backends.gate_rules().any(|gate| !gate.redact.is_empty())
    {
        missing.push("the policy hides values, so set proxy.redaction_key_file".to_owned());
    }
    missing
}

/// The parts of a configuration that matter to HTTP requests.
#[derive(Deserialize)]
pub struct RequestsConfig {
    #[serde(default)]
    pub policy: PolicyConfig,
    #[serde(default)]
    pub proxy: ProxyConfig,
    #[serde(default)]
    auth: TokensPart,
}

/// The part of `[auth]` that a policy can name.
#[derive(Default, Deserialize)]
struct TokensPart {
    tokens: Option<TokensConfig>,
}

impl RequestsConfig {
    /// Reads only these parts. The rest may name files and secrets that only the server has.
    pub fn load(file: &Path) -> Result<Self, String> {
        let with_path = |why: String| format!("{}: {why}", file.display());
        let text = std::fs::read_to_string(file);
        let text = text.map_err(|error| with_path(format!("cannot be read: {error}")))?;
        let keys: toml::Table = document::parse(&text).unwrap_or_default();
        // These parts are all optional, so a policy would be accepted as an empty configuration.
        if POLICY_KEYS.iter().any(|key| keys.contains_key(*key)) {
            let why = "is a policy, but --config expects the configuration file, which refers to the \
                 policy in policy.file";
            return Err(format!("{} {why}", file.display()));
        }
        let mut read: Self =
            document::parse(&text).map_err(|error| with_path(error.to_string()))?;
        let dir = file.parent().unwrap_or(Path::new("."));
        read.policy.file = read.policy.file.map(|policy: PathBuf| dir.join(policy));
        read.auth.tokens =
            read.auth.tokens.map(|tokens| TokensConfig { file: dir.join(tokens.file) });
        Ok(read)
    }

    /// The file with the tokens, if there is one.
    pub fn tokens(&self) -> Option<&Path> {
        self.auth.tokens.as_ref().map(|tokens| tokens.file.as_path())
    }
}

//! The `[proxy]` table of the configuration, which changes how a policy's routes apply.

use std::path::PathBuf;

use approval_routes::{Settings, backend::Backends};
use aws_lc_rs::hmac;
use serde::Deserialize;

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
    /// The settings that a policy with these backends needs and this table lacks, as errors.
    pub fn missing_settings(&self, backends: &Backends) -> Vec<String> {
        let mut missing = Vec::new();
        if self.redaction_key_file.is_none()
            && backends
                .gate_rules()
                .any(|gate| !gate.redact.is_empty() || !gate.secret_fields.is_empty())
        {
            missing.push("the policy hides values, so set proxy.redaction_key_file".to_owned());
        }
        missing
    }

    /// The settings for matching requests against the policy, with the key from
    /// `redaction_key_file`.
    pub fn settings(&self, redaction_key: Option<hmac::Key>) -> Settings {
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

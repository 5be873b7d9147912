//! `[proxy]`: the settings for proxies. Its keys are in [`ProxyConfig`], which `approvalctl` reads
//! too.

use std::path::PathBuf;

use approval_policy::proxy_config::{PendingStatus, ProxyConfig, UserSource};
use approval_routes::Settings;
use aws_lc_rs::hmac;

/// The minimum length of the key that hides values.
const MIN_REDACTION_KEY_BYTES: usize = 32;

/// `[proxy]`, with its files read.
#[derive(Clone, Debug)]
pub struct Proxy {
    /// Where the name of the user comes from.
    pub on_behalf_of: UserSource,
    /// The settings for matching requests against the policy.
    pub requests: Settings,
    /// The HTTP status of a pending request.
    pub pending_status: PendingStatus,
    /// The header in which every proxy sends its own id of a request to `/check`.
    pub request_id: Option<String>,
}

/// One agent behind the proxy.
impl Default for Proxy {
    fn default() -> Self {
        let max_body_bytes = ProxyConfig::default().max_body_bytes;
        let requests = Settings { max_body_bytes, ..Settings::default() };
        let pending_status = PendingStatus::default();
        Self { on_behalf_of: UserSource::Nobody, requests, pending_status, request_id: None }
    }
}

impl Proxy {
    /// # Errors
    ///
    /// If the redaction key cannot be read, or is too short.
    pub fn read(config: &ProxyConfig) -> anyhow::Result<Self> {
        Ok(Self {
            on_behalf_of: config.on_behalf_of.clone(),
            requests: route_settings(config).map_err(anyhow::Error::msg)?,
            pending_status: config.pending_status,
            request_id: config.request_id.clone().map(|header| header.0),
        })
    }
}

/// Reads the redaction key, and returns the settings for matching requests against the policy.
fn route_settings(proxy: &ProxyConfig) -> Result<Settings, String> {
    let read = |file: &PathBuf| {
        let with_path =
            |why: String| format!("proxy.redaction_key_file: {}: {why}", file.display());
        let text = std::fs::read_to_string(file).map_err(|error| with_path(error.to_string()))?;
        match text.trim() {
            key if key.len() < MIN_REDACTION_KEY_BYTES => Err(with_path(format!(
                "must have at least {MIN_REDACTION_KEY_BYTES} random characters"
            ))),
            key => Ok(hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes())),
        }
    };
    Ok(proxy.settings(proxy.redaction_key_file.as_ref().map(read).transpose()?))
}

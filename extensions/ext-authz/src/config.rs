//! `[proxy]`: the settings for proxies. Its keys are in [`ProxyConfig`], which `approvalctl` reads
//! too.

use std::path::Path;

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
    let key = proxy.redaction_key_file.as_deref().map(|file| {
        read_redaction_key(file)
            .map_err(|why| format!("proxy.redaction_key_file: {}: {why}", file.display()))
    });
    Ok(proxy.settings(key.transpose()?))
}

fn read_redaction_key(file: &Path) -> Result<hmac::Key, String> {
    let text = std::fs::read_to_string(file).map_err(|error| error.to_string())?;
    let key = text.trim();
    if key.len() < MIN_REDACTION_KEY_BYTES {
        return Err(format!("must have at least {MIN_REDACTION_KEY_BYTES} random characters"));
    }
    Ok(hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()))
}

//! The settings for proxies.

use std::path::PathBuf;

use approval_policy::proxy_config::ProxyConfig;
use approval_routes::Settings;
use aws_lc_rs::hmac;

use super::ConfigError;

/// The minimum length of the key that hides values.
const MIN_REDACTION_KEY_BYTES: usize = 32;

/// Reads the redaction key, and returns the settings for matching requests against the policy.
///
/// # Errors
///
/// If the file cannot be read, or the key is too short.
pub fn route_settings(proxy: &ProxyConfig) -> Result<Settings, ConfigError> {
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
    Ok(proxy
        .settings(proxy.redaction_key_file.as_ref().map(read).transpose().map_err(ConfigError)?))
}

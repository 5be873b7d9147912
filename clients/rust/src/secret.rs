//! Binds an approval to the value of a secret without revealing it.

use aws_lc_rs::hmac;

use crate::ConfigError;

const LABEL: &str = "approval-authority secret v1";
const MIN_KEY_BYTES: usize = 32;

/// Returns a digest that replaces a secret in a context: an HMAC-SHA-256 (RFC 2104) in hex.
///
/// `key` must be random, the same on all your servers, and unknown to the authority and to agents.
///
/// # Errors
///
/// If the key has fewer than 32 bytes.
pub fn secret_digest(
    key: &[u8],
    namespace: &str,
    workspace_id: &str,
    name: &str,
    value: &[u8],
) -> Result<String, ConfigError> {
    if key.len() < MIN_KEY_BYTES {
        return Err(ConfigError::Invalid(format!(
            "the key must have at least {MIN_KEY_BYTES} bytes"
        )));
    }
    let namespace = if namespace.is_empty() { "default" } else { namespace };
    let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    for part in [LABEL, namespace, workspace_id, name].map(str::as_bytes).into_iter().chain([value])
    {
        mac.update(&(part.len() as u64).to_be_bytes());
        mac.update(part);
    }
    Ok(mac.sign().as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
}

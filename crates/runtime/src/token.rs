//! Bearer tokens are kept and compared only as hashes.

use sha2::{Digest, Sha256};

/// Shorter tokens are refused. The file may contain the hash of an empty string by mistake.
const MIN_TOKEN_BYTES: usize = 16;

/// The SHA-256 of a token.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TokenHash(pub [u8; 32]);

impl TokenHash {
    /// Hashes a token. Only hashes are compared, so the timing of a comparison reveals nothing
    /// about the token. `None` if it has fewer than 16 bytes.
    pub fn of(token: &str) -> Option<Self> {
        if token.len() < MIN_TOKEN_BYTES {
            return None;
        }
        Some(Self(Sha256::digest(token).into()))
    }
}

impl std::fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TokenHash(..)")
    }
}

//! Issuers' public keys.

use std::{fmt, sync::Arc};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{
    Algorithm, DecodingKey, crypto,
    jwk::{
        AlgorithmParameters, EllipticCurve, Jwk, KeyAlgorithm, KeyOperations, PublicKeyUse,
        ThumbprintHash,
    },
};
use serde::Deserialize;
use serde_json::Value;

pub use self::fetch::{RefreshPolicy, RemoteKeys};

mod fetch;

/// Shortest accepted RSA key.
const MIN_RSA_BITS: usize = 2048;

/// Why a document is not a JWK set. The message continues a sentence about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidKeySet(String);

/// A key that verifies tokens.
#[derive(Clone)]
pub struct VerifyingKey {
    id: Option<String>,
    algorithm: Algorithm,
    key: DecodingKey,
    thumbprint: Thumbprint,
}

/// Identifies a key regardless of the id that its issuer gives it (RFC 7638).
pub type Thumbprint = Arc<str>;

impl VerifyingKey {
    /// Reads a JWK. The error says why the key is not used.
    fn read(jwk: Value) -> Result<Self, String> {
        let jwk = Jwk::deserialize(jwk).map_err(|_| "is not a valid JWK")?;
        let common = &jwk.common;
        if !matches!(common.public_key_use, None | Some(PublicKeyUse::Signature)) {
            return Err("is not a signature key".to_owned());
        }
        if let Some(operations) = &common.key_operations
            && !operations.contains(&KeyOperations::Verify)
        {
            return Err("does not allow verification".to_owned());
        }

        let (algorithm, expected_alg) = match &jwk.algorithm {
            AlgorithmParameters::RSA(rsa) => {
                let bits = bits(&rsa.n);
                if bits < MIN_RSA_BITS {
                    return Err(format!("has {bits} bits, but needs at least {MIN_RSA_BITS}"));
                }
                (Algorithm::RS256, KeyAlgorithm::RS256)
            }
            AlgorithmParameters::EllipticCurve(ec) if ec.curve == EllipticCurve::P256 => {
                (Algorithm::ES256, KeyAlgorithm::ES256)
            }
            AlgorithmParameters::OctetKeyPair(pair) if pair.curve == EllipticCurve::Ed25519 => {
                (Algorithm::EdDSA, KeyAlgorithm::EdDSA)
            }
            _ => return Err("does not support RS256, ES256 or EdDSA".to_owned()),
        };
        if common.key_algorithm.is_some_and(|alg| alg != expected_alg) {
            return Err("is for an algorithm other than RS256, ES256 or EdDSA".to_owned());
        }

        let key = DecodingKey::from_jwk(&jwk).map_err(|error| error.to_string())?;
        let thumbprint =
            jwk.thumbprint(ThumbprintHash::SHA256).map_err(|error| error.to_string())?.into();
        Ok(Self { id: jwk.common.key_id, algorithm, key, thumbprint })
    }

    pub fn thumbprint(&self) -> &Thumbprint {
        &self.thumbprint
    }

    /// The name of its algorithm in a token's header.
    pub fn algorithm(&self) -> &'static str {
        match self.algorithm {
            Algorithm::RS256 => "RS256",
            Algorithm::ES256 => "ES256",
            _ => "EdDSA",
        }
    }

    /// Whether this key signed `text`. The signature is in base64url.
    pub fn verifies(&self, text: &str, signature: &str) -> bool {
        crypto::verify(signature, text.as_bytes(), &self.key, self.algorithm).unwrap_or(false)
    }
}

impl fmt::Debug for VerifyingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({:?}, {})", self.id, self.algorithm())
    }
}

/// The bit length of a base64url-encoded integer, or 0 if it is invalid.
fn bits(number: &str) -> usize {
    let bytes = URL_SAFE_NO_PAD.decode(number).unwrap_or_default();
    let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
    let first = bytes.get(zeros).map_or(0, |byte| byte.leading_zeros() as usize);
    (bytes.len() - zeros) * 8 - first
}

/// The usable keys of an issuer.
#[derive(Clone, Debug, Default)]
pub struct KeySet(Vec<VerifyingKey>);

impl KeySet {
    /// Reads a JWK set. Skips keys for other purposes, as RFC 7517 requires.
    ///
    /// # Errors
    ///
    /// If the document is not JSON with a list of keys.
    pub fn parse(json: &[u8]) -> Result<Self, InvalidKeySet> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<Value>,
        }
        let document: Document = serde_json::from_slice(json)
            .map_err(|error| format!("is not a JWK set: {error}"))
            .map_err(InvalidKeySet)?;
        let mut keys = Vec::new();
        for (at, jwk) in document.keys.into_iter().enumerate() {
            match VerifyingKey::read(jwk) {
                Ok(key) => keys.push(key),
                Err(why) => tracing::info!("ignoring key {} of a JWK set: it {why}", at + 1),
            }
        }
        Ok(Self(keys))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, thumbprint: &Thumbprint) -> bool {
        self.0.iter().any(|key| key.thumbprint == *thumbprint)
    }

    /// The keys with this id. Several keys can share one.
    pub fn named(&self, id: &str) -> Vec<&VerifyingKey> {
        self.0.iter().filter(|key| key.id.as_deref() == Some(id)).collect()
    }

    /// The only key. Empty if there are several.
    pub fn only(&self) -> Vec<&VerifyingKey> {
        if let [key] = &self.0[..] { vec![key] } else { Vec::new() }
    }
}

/// The source of an issuer's keys.
#[derive(Clone, Debug)]
pub enum Keys {
    /// A file, read together with the policy.
    Static(Arc<KeySet>),
    /// A URL.
    Remote(RemoteKeys),
}

impl Keys {
    /// The known keys.
    pub fn current(&self) -> Arc<KeySet> {
        match self {
            Self::Static(keys) => keys.clone(),
            Self::Remote(fetched) => fetched.current(),
        }
    }

    /// Whether remote keys cannot be fetched at present, so the issuer may have others.
    pub fn may_be_outdated(&self) -> bool {
        match self {
            Self::Static(_) => false,
            Self::Remote(fetched) => !fetched.last_fetch_succeeded(),
        }
    }

    /// Refetches remote keys, unless they were fetched very recently.
    pub async fn refresh_for_unknown_key(&self) {
        match self {
            Self::Static(_) => {}
            Self::Remote(fetched) => fetched.refresh_for_unknown_key().await,
        }
    }
}

//! Signed notes and their keys, as in C2SP signed-note: text with Ed25519 signatures below it.
//!
//! Only the tests use the `signed_note` crate, because it would add a second Ed25519 implementation
//! beside `aws-lc-rs`.

use std::fmt;

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use base64::{Engine, prelude::BASE64_STANDARD};
use sha2::{Digest, Sha256};

use super::VerifyError;

/// The signature type of Ed25519.
const ED25519_TYPE: u8 = 1;

/// The prefix of a private key, as Go's `sumdb/note` writes it.
const PRIVATE_KEY_PREFIX: &str = "PRIVATE+KEY+";

/// Why a key or its name is invalid. The message never includes a private key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeyError(String);

/// A public key: `approvals.example.com+1a2b3c4d+AbC...=`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    name: String,
    id: [u8; 4],
    key: Vec<u8>,
}

impl PublicKey {
    fn new(name: &str, key: &[u8]) -> Self {
        let id =
            Sha256::new().chain_update(name).chain_update([b'\n', ED25519_TYPE]).chain_update(key);
        let [a, b, c, d, ..] = <[u8; 32]>::from(id.finalize());
        Self { name: name.to_owned(), id: [a, b, c, d], key: key.to_vec() }
    }

    /// The name of the key and of its logs.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Parses an Ed25519 public key in the form `NAME+HASH+BASE64`.
    ///
    /// # Errors
    ///
    /// If the text is not such a key, or its hash does not match.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        Self::decode(text).ok_or_else(|| {
            KeyError(format!(
                "{text:?} is not a public key such as approvals.example.com+1a2b3c4d+AbC...="
            ))
        })
    }

    fn decode(text: &str) -> Option<Self> {
        let (name, rest) = text.split_once('+')?;
        let (_, encoded) = rest.split_once('+')?;
        let bytes = BASE64_STANDARD.decode(encoded).ok()?;
        let key = match bytes.split_first() {
            Some((&ED25519_TYPE, key)) if key.len() == 32 => Self::new(name, key),
            _ => return None,
        };
        if is_name(name) && key.to_string() == text { Some(key) } else { None }
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = BASE64_STANDARD.encode([&[ED25519_TYPE], &self.key[..]].concat());
        write!(f, "{}+{}+{key}", self.name, hex::encode(self.id))
    }
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && !name.chars().any(|c| c.is_whitespace() || c.is_control() || c == '+')
}

pub struct PrivateKey {
    public: PublicKey,
    pair: Ed25519KeyPair,
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the private key of {}", self.public)
    }
}

impl PrivateKey {
    /// Creates a key and the contents of its file. The name identifies the logs that it signs.
    ///
    /// # Errors
    ///
    /// If the name cannot appear in a signed note, or the key cannot be created.
    pub fn new(name: &str, seed: &[u8; 32]) -> Result<(Self, String), KeyError> {
        if !is_name(name) {
            return Err(KeyError(
                "a key's name must not be empty and must not contain spaces or \"+\"".to_owned(),
            ));
        }
        let pair = Ed25519KeyPair::from_seed_unchecked(seed)
            .map_err(|why| why.to_string())
            .map_err(KeyError)?;
        let public = PublicKey::new(name, pair.public_key().as_ref());
        let secret = BASE64_STANDARD.encode([&[ED25519_TYPE], &seed[..]].concat());
        let text = format!("{PRIVATE_KEY_PREFIX}{name}+{}+{secret}", hex::encode(public.id));
        Ok((Self { public, pair }, text))
    }

    /// Parses a key file.
    ///
    /// # Errors
    ///
    /// If the text is not such a key, or its hash does not match.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let invalid =
            || "is not a private key; create one with `approval-authority key new`".to_owned();
        let rest =
            text.trim().strip_prefix(PRIVATE_KEY_PREFIX).ok_or_else(invalid).map_err(KeyError)?;
        let (name, rest) = rest.split_once('+').ok_or_else(invalid).map_err(KeyError)?;
        let (_, secret) = rest.split_once('+').ok_or_else(invalid).map_err(KeyError)?;
        let secret = BASE64_STANDARD.decode(secret).map_err(|_| invalid()).map_err(KeyError)?;
        let seed = secret.strip_prefix(&[ED25519_TYPE]).and_then(|seed| seed.try_into().ok());
        let (key, again) = Self::new(name, seed.ok_or_else(invalid).map_err(KeyError)?)?;
        if again == text.trim() { Ok(key) } else { Err(KeyError(invalid())) }
    }

    pub fn public(&self) -> &PublicKey {
        &self.public
    }

    /// Signs a text that ends with a newline.
    pub fn sign(&self, text: &str) -> String {
        let signature = [&self.public.id, self.pair.sign(text.as_bytes()).as_ref()].concat();
        format!("{text}\n\u{2014} {} {}\n", self.public.name, BASE64_STANDARD.encode(signature))
    }
}

/// The text of a note that one of the keys has signed. Signatures of unknown keys do not count.
///
/// # Errors
///
/// If the note is malformed, or has no valid signature from a trusted key.
pub fn verify<'a>(note: &'a str, keys: &[PublicKey]) -> Result<&'a str, VerifyError> {
    let (before, signatures) = note.rsplit_once("\n\n").ok_or_else(malformed)?;
    let text = &note[..=before.len()];

    let mut is_signed = false;
    for line in signatures.strip_suffix('\n').ok_or_else(malformed)?.split('\n') {
        let (name, signature) =
            line.strip_prefix("\u{2014} ").and_then(|l| l.split_once(' ')).ok_or_else(malformed)?;
        let signature = BASE64_STANDARD.decode(signature).map_err(|_| malformed())?;
        let (id, signature) = signature.split_first_chunk::<4>().ok_or_else(malformed)?;
        if let Some(key) = keys.iter().find(|key| key.name == name && key.id == *id) {
            let checked =
                UnparsedPublicKey::new(&ED25519, &key.key).verify(text.as_bytes(), signature);
            checked
                .map_err(|_| VerifyError::Altered(format!("the signature of {name} is invalid")))?;
            is_signed = true;
        }
    }

    if is_signed {
        return Ok(text);
    }
    Err(VerifyError::CannotVerify("the checkpoint is not signed by a trusted key".to_owned()))
}

fn malformed() -> VerifyError {
    VerifyError::Altered("a checkpoint is malformed".to_owned())
}

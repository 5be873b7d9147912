//! A passkey's signature, as it is stored with a verdict. No rule reads it: `approval-evidence`
//! makes and verifies it.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Proves that a passkey signed one decision. It is part of receipts, so its fields are fixed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Signature {
    /// The decision as JSON. These bytes are hashed verbatim.
    pub statement: String,
    /// The statement's position among those that one prompt has signed, from 0.
    pub index: u16,
    /// The number of those statements.
    pub size: u16,
    /// The statement's inclusion proof in their Merkle tree (RFC 6962).
    pub path: Vec<Base64>,
    pub assertion: Assertion,
}

/// An authenticator's response to a challenge (WebAuthn Level 3, section 5.2.2), and its key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Assertion {
    /// The id in `passkeys list`.
    pub passkey: Uuid,
    /// A DER `SubjectPublicKeyInfo` (RFC 5280) for P-256 or RSA. It is only the server's claim.
    pub public_key: Base64,
    pub authenticator_data: Base64,
    pub client_data_json: Base64,
    pub signature: Base64,
}

/// Bytes, serialised as padded base64 (RFC 4648 section 4).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Base64(pub Vec<u8>);

impl TryFrom<String> for Base64 {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        STANDARD.decode(text).map(Self)
    }
}

impl From<Base64> for String {
    fn from(bytes: Base64) -> Self {
        STANDARD.encode(bytes.0)
    }
}

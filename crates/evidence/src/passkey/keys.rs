//! The public keys of passkeys, and the file in which they are exported.

use approval_api::names::Principal;
use approval_core::approval::signature::Base64;
use aws_lc_rs::{
    encoding::{AsDer, PublicKeyX509Der},
    rsa::PublicKeyComponents,
    signature::{ECDSA_P256_SHA256_ASN1, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey},
};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The value of the file's first field.
const FORMAT: &str = "approval-authority-passkeys/1";

/// What precedes the coordinates in the `SubjectPublicKeyInfo` of a P-256 key (RFC 5480).
const P256_PREFIX: &[u8] = b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\
    \x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00\x04";

/// A decision in flight can be recorded just after its key's removal began, and a failover can set
/// the database's clock back.
const CLOCK_TOLERANCE_SECONDS: i64 = 60;

/// Why a file is not an export of passkeys.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ExportError(String);

/// All passkeys that were ever registered, as `passkeys list --export` prints them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PasskeyList {
    format: String,
    passkeys: Vec<Passkey>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Passkey {
    pub id: Uuid,
    /// The passkey's owner.
    pub principal: Principal,
    /// A DER `SubjectPublicKeyInfo` (RFC 5280).
    pub public_key: Base64,
    pub register_time: Timestamp,
    pub remove_time: Option<Timestamp>,
}

impl PasskeyList {
    pub fn new(passkeys: Vec<Passkey>) -> Self {
        Self { format: FORMAT.to_owned(), passkeys }
    }

    /// Parses an exported file.
    ///
    /// # Errors
    ///
    /// If the file is malformed, or has an unknown format.
    pub fn parse(text: &str) -> Result<Self, ExportError> {
        match serde_json::from_str::<Self>(text) {
            Ok(list) if list.format == FORMAT => Ok(list),
            Ok(_) => {
                Err(ExportError(format!("the format of the list of passkeys is not {FORMAT}")))
            }
            Err(why) => {
                Err(ExportError(format!("the file is not from `passkeys list --export`: {why}")))
            }
        }
    }

    pub(super) fn find(&self, id: Uuid) -> Option<&Passkey> {
        self.passkeys.iter().find(|passkey| passkey.id == id)
    }
}

impl Default for PasskeyList {
    fn default() -> Self {
        Self::new(Vec::new())
    }
}

impl Passkey {
    /// Whether the passkey was registered and not yet removed at a time, within the clock
    /// tolerance.
    pub(super) fn is_valid_at(&self, unix_micros: i64) -> bool {
        let second = unix_micros.div_euclid(1_000_000);
        self.register_time.as_second() - CLOCK_TOLERANCE_SECONDS <= second
            && self
                .remove_time
                .is_none_or(|end| second <= end.as_second() + CLOCK_TOLERANCE_SECONDS)
    }
}

/// The `SubjectPublicKeyInfo` of a point on P-256. `None` unless each coordinate has 32 bytes.
pub fn p256_key(x: &[u8], y: &[u8]) -> Option<Base64> {
    (x.len() == 32 && y.len() == 32).then(|| Base64([P256_PREFIX, x, y].concat()))
}

/// The `SubjectPublicKeyInfo` of an RSA key. Both numbers are big-endian, without leading zeros.
pub fn rsa_key(modulus: &[u8], exponent: &[u8]) -> Option<Base64> {
    let components = PublicKeyComponents { n: modulus, e: exponent };
    let der: PublicKeyX509Der<'static> = components.as_der().ok()?;
    Some(Base64(der.as_ref().to_vec()))
}

/// Verifies an ES256 or RS256 signature. The key determines the algorithm.
pub(super) fn is_signed_by(key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let verified = if key.starts_with(P256_PREFIX) {
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key).verify(message, signature)
    } else {
        UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key).verify(message, signature)
    };
    verified.is_ok()
}

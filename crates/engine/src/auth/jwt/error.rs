//! The reasons for refusing a token.

/// Why a token is refused. The reason is logged, but not returned to the caller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token is too long to be decoded.
    #[error("it is too long ({0} bytes)")]
    TooLong(usize),
    /// Invalid segments, base64url or JSON, or a field of the wrong type.
    #[error("it is malformed: {0}")]
    Malformed(String),
    /// The header requires an extension. We support none.
    #[error("its header lists critical extensions")]
    Critical,
    /// No issuer of that name is configured.
    #[error("no issuer {0:?} is configured")]
    UnknownIssuer(String),
    /// The token may be valid, with a key that the issuer has added meanwhile.
    #[error("its key is unknown, and the issuer's keys could not be fetched")]
    KeysNotFetched,
    /// The issuer has no usable key.
    #[error("the issuer has no known keys")]
    NoKeys,
    /// The issuer has no key with this id.
    #[error("the issuer has no key {0:?}")]
    UnknownKey(String),
    /// The token names no key, and the issuer has several.
    #[error("it does not identify one of the issuer's keys")]
    NoKeyNamed,
    /// The header's algorithm is not supported.
    #[error("its algorithm {0:?} is not RS256, ES256 or EdDSA")]
    UnknownAlgorithm(String),
    /// The header's algorithm differs from the key's.
    #[error("its algorithm {0:?} does not match the key")]
    Algorithm(String),
    /// No candidate key verifies it.
    #[error("the signature is invalid")]
    Signature,
    /// The token is for another service.
    #[error("it is for another audience")]
    Audience,
    /// A required claim is missing.
    #[error("it has no {0}")]
    Missing(String),
    /// `exp` has passed.
    #[error("it has expired")]
    Expired,
    /// `exp` is too far ahead. An attacker with the key could issue a token that never expires.
    #[error("it is valid for longer than the issuer's max_lifetime")]
    LongLived,
    /// `nbf` is in the future.
    #[error("it is not valid yet")]
    NotYetValid,
    /// An ID token belongs to another login.
    #[error("its nonce does not match this login")]
    Nonce,
    /// This claim is not a valid principal name.
    #[error("its {0} {1}")]
    Subject(String, String),
}

//! Canonical JSON (RFC 8785, "JCS") and the request hash that binds an approval to one operation.

use std::{borrow::Cow, collections::BTreeMap, fmt, sync::Arc};

use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

use crate::{
    escape::is_blank,
    names::{Action, WorkspaceId},
};

/// Longest context in canonical form, in bytes.
pub const CONTEXT_BYTES: usize = 64 * 1024;
/// Maximum nesting depth. The context itself is level 1, and each object or list adds one.
pub const CONTEXT_LEVELS: usize = 32;
/// The largest integer that every JSON implementation reads back as it was written (RFC 7493
/// section 2.2).
pub const LARGEST_INTEGER: f64 = 9_007_199_254_740_991.0;

/// Why parameters are not a [`Context`]. The message continues a sentence that starts with the name
/// of the field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ContextError {
    #[error("is larger than 64 KiB in canonical form")]
    TooLarge,
    #[error("is more than {CONTEXT_LEVELS} levels deep")]
    TooDeep,
    #[error("contains {0}; numbers must be within +/-(2^53 - 1), so send it as a string")]
    NumberOutOfRange(String),
    #[error("has a field named {RAW_VALUE_KEY}")]
    ReservedField,
    #[error("has two fields with the same name")]
    DuplicateField,
    #[error("has a value that is not set")]
    ValueNotSet,
    #[error("has a value that is set twice")]
    ValueSetTwice,
    #[error("cannot be decoded")]
    Malformed,
    /// An error in a nested value, with a path such as `items[2].name`. The client chooses the
    /// field names, which can be very long, so the message shows at most 300 characters of the
    /// path.
    #[error("{error}, at {path:.300}")]
    At { path: String, error: Box<Self> },
}

/// Why a value is not a [`RequestHash`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HashError {
    #[error("a request hash of {0} bytes")]
    Length(usize),
    #[error("must be 64 lower-case hexadecimal digits")]
    NotHex,
}

/// The parameters of an operation in their canonical form: the exact bytes that are hashed, stored
/// and shown.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Context(Arc<str>);

impl Context {
    /// Canonicalises the parameters.
    ///
    /// # Errors
    ///
    /// If they have more than [`CONTEXT_BYTES`] or [`CONTEXT_LEVELS`], a number beyond
    /// [`LARGEST_INTEGER`], or a field name that JSON parsers reserve.
    pub fn new(parameters: Map<String, Value>) -> Result<Self, ContextError> {
        let value = Value::Object(parameters);
        check(&value, 1)?;
        let text = canonical(&value).map_err(|_| ContextError::Malformed)?;
        if text.len() > CONTEXT_BYTES {
            return Err(ContextError::TooLarge);
        }
        Ok(Self(text.into()))
    }

    /// Wraps JSON that is already canonical, such as a stored context.
    pub fn from_canonical(text: &str) -> Self {
        Self(text.into())
    }

    /// The canonical JSON (RFC 8785).
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the context has a field of this name that is neither null nor a blank string.
    pub fn has(&self, member: &str) -> bool {
        let members: BTreeMap<Cow<'_, str>, NonBlank> =
            serde_json::from_str(&self.0).unwrap_or_default();
        members.get(member).is_some_and(|NonBlank(is_non_blank)| *is_non_blank)
    }
}

impl fmt::Debug for Context {
    /// Shows only the size, because parameters may contain data that must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Context({} bytes)", self.0.len())
    }
}

/// Whether a JSON value is neither null nor a blank string. The value is skipped rather than
/// parsed, because a parsed value can take 80 times the memory of its JSON.
struct NonBlank(bool);

impl<'de> Deserialize<'de> for NonBlank {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct NonBlankVisitor;
        impl<'de> Visitor<'de> for NonBlankVisitor {
            type Value = bool;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON value")
            }

            fn visit_unit<E>(self) -> Result<bool, E> {
                Ok(false)
            }

            fn visit_str<E>(self, text: &str) -> Result<bool, E> {
                Ok(!is_blank(text))
            }

            fn visit_bool<E>(self, _: bool) -> Result<bool, E> {
                Ok(true)
            }

            fn visit_i64<E>(self, _: i64) -> Result<bool, E> {
                Ok(true)
            }

            fn visit_u64<E>(self, _: u64) -> Result<bool, E> {
                Ok(true)
            }

            fn visit_f64<E>(self, _: f64) -> Result<bool, E> {
                Ok(true)
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<bool, A::Error> {
                while items.next_element::<IgnoredAny>()?.is_some() {}
                Ok(true)
            }

            fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<bool, A::Error> {
                while members.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
                Ok(true)
            }
        }
        deserializer.deserialize_any(NonBlankVisitor).map(Self)
    }
}

/// The SHA-256 of workspace, action and context, which an approver approves.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestHash([u8; 32]);

impl RequestHash {
    /// `SHA-256(workspace_id || 0x00 || action || 0x00 || JCS(context))`.
    ///
    /// Neither name can contain 0x00 (their types refuse it), so two requests that differ are never
    /// the same sequence of bytes.
    pub fn of(workspace: &WorkspaceId, action: &Action, context: &Context) -> Self {
        let mut sha = Sha256::new();
        sha.update(workspace.as_str());
        sha.update([0]);
        sha.update(action.as_str());
        sha.update([0]);
        sha.update(context.as_str());
        Self(sha.finalize().into())
    }

    /// Parses a stored hash.
    ///
    /// # Errors
    ///
    /// Unless there are exactly 32 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, HashError> {
        bytes.try_into().map(Self).map_err(|_| HashError::Length(bytes.len()))
    }

    /// Reads 64 hexadecimal digits, lower-case as the API writes them.
    ///
    /// # Errors
    ///
    /// On any other string.
    pub fn parse(hex_digits: &str) -> Result<Self, HashError> {
        let mut bytes = [0; 32];
        let lower = !hex_digits.bytes().any(|b| b.is_ascii_uppercase());
        match hex::decode_to_slice(hex_digits, &mut bytes) {
            Ok(()) if lower => Ok(Self(bytes)),
            _ => Err(HashError::NotHex),
        }
    }

    /// The raw SHA-256 digest.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl serde::Serialize for RequestHash {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for RequestHash {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

impl fmt::Display for RequestHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut digits = [0; 64];
        hex::encode_to_slice(self.0, &mut digits).map_err(|_| fmt::Error)?;
        f.write_str(str::from_utf8(&digits).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Debug for RequestHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The RFC 8785 form of a value.
///
/// # Errors
///
/// Fails on what JSON cannot express; a `serde_json::Value` always can.
pub fn canonical(value: &Value) -> serde_json::Result<String> {
    serde_json_canonicalizer::to_string(value)
}

/// Lower-case hex of the SHA-256 of some bytes.
pub fn sha256_hex(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(bytes))
}

fn check(value: &Value, level: usize) -> Result<(), ContextError> {
    match value {
        Value::Object(members) => {
            check_level(level)?;
            members.iter().try_for_each(|(name, member)| {
                check_name(name)?;
                check(member, level + 1)
            })
        }
        Value::Array(items) => {
            check_level(level)?;
            items.iter().try_for_each(|item| check(item, level + 1))
        }
        Value::Number(number) => check_number(number.as_f64().unwrap_or(f64::NAN), number),
        Value::Null | Value::Bool(_) | Value::String(_) => Ok(()),
    }
}

/// serde_json replaces an object that has this key with another value, which approvers would then
/// see instead.
const RAW_VALUE_KEY: &str = "$serde_json::private::RawValue";

/// Rejects a key that some JSON parsers treat specially.
pub(crate) fn check_name(name: &str) -> Result<(), ContextError> {
    if name == RAW_VALUE_KEY { Err(ContextError::ReservedField) } else { Ok(()) }
}

/// Rejects an object or list that is nested too deeply.
pub(crate) fn check_level(level: usize) -> Result<(), ContextError> {
    if level > CONTEXT_LEVELS {
        return Err(ContextError::TooDeep);
    }
    Ok(())
}

/// Rejects a number that does not survive a JSON round trip. The error quotes `written`.
pub(crate) fn check_number(number: f64, written: impl fmt::Display) -> Result<(), ContextError> {
    // The limit is meant for integers. It can apply to every number, because no double above
    // 2^53 - 1 has a fraction.
    if number.is_finite() && number.abs() <= LARGEST_INTEGER {
        return Ok(());
    }
    Err(ContextError::NumberOutOfRange(written.to_string()))
}

#[cfg(test)]
mod tests;

//! Name types, validated once at the boundary. All are cheap to clone.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::escape::{is_blank, is_invisible, is_ordinary};

/// Longest workspace id, in bytes.
const MAX_WORKSPACE_ID_BYTES: usize = 512;
/// Longest action, in characters, all of them ASCII.
const MAX_ACTION_CHARS: usize = 64;
/// Longest namespace, in characters, all of them ASCII.
const MAX_NAMESPACE_CHARS: usize = 63;
/// Longest name of a backend, in characters, all of them ASCII.
const MAX_BACKEND_NAME_CHARS: usize = 63;
/// Longest tag, in characters, all of them ASCII.
const MAX_TAG_CHARS: usize = 63;
/// Longest principal, in bytes: `<authenticator>:<subject>`.
const MAX_PRINCIPAL_BYTES: usize = 512;
/// Longest name in `on_behalf_of`, in bytes.
const MAX_ON_BEHALF_OF_BYTES: usize = 256;
/// Longest idempotency key, in bytes.
const MAX_IDEMPOTENCY_KEY_BYTES: usize = 128;
/// Longest reason, in characters.
const MAX_TEXT_CHARS: usize = 2_000;

/// Why a string is not a valid name. The message continues a sentence that starts with the name of
/// the field, and never quotes the string.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    #[error("must be 1 to {max_len} characters of {alphabet}")]
    Alphabet { max_len: usize, alphabet: &'static str },
    #[error("must be 1 to {max_len} bytes")]
    Length { max_len: usize },
    #[error("has {characters} characters; at most {MAX_TEXT_CHARS} are allowed")]
    TextTooLong { characters: usize },
    #[error("contains the character U+0000")]
    NulCharacter,
    #[error("must not contain control characters")]
    ControlCharacter,
    #[error("must not contain invisible characters")]
    InvisibleCharacter,
    #[error("must not begin or end with whitespace")]
    SurroundingWhitespace,
    #[error("must be <authenticator>:<subject>")]
    NotAPrincipal,
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $check:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(Arc<str>);

        impl $name {
            /// Validates the string.
            ///
            /// # Errors
            ///
            /// If the string is outside the limits that this type's documentation gives.
            pub fn parse(text: impl AsRef<str>) -> Result<Self, NameError> {
                let text = text.as_ref();
                $check(text)?;
                Ok(Self(text.into()))
            }

            /// The name exactly as it was given.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl TryFrom<String> for $name {
            type Error = NameError;

            fn try_from(text: String) -> Result<Self, NameError> {
                Self::parse(text)
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> String {
                name.as_str().to_owned()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }
    };
}

name!(
    /// A namespace (a tenant): 1 to 63 characters of A-Z, a-z, 0-9, '_' and '-'. Case matters.
    Namespace,
    check_namespace
);
name!(
    /// A backend behind a proxy: 1 to 63 characters of a-z, 0-9, '_' and '-'.
    BackendName,
    check_backend_name
);
name!(
    /// A workspace: 1 to 512 bytes, no control characters.
    WorkspaceId,
    check_workspace_id
);
name!(
    /// A tag of a workspace: 1 to 63 characters of a-z, 0-9, '_', '.' and '-'.
    Tag,
    check_tag
);
name!(
    /// The kind of an operation, such as `delete_workspace`: 1 to 64 characters of a-z, 0-9, '_',
    /// '.' and '-'.
    Action,
    check_action
);
name!(
    /// An authenticated identity: `<authenticator>:<subject>`. Equal subjects of two authenticators
    /// are two principals.
    Principal,
    check_principal
);
name!(
    /// The person or agent a backend acts for: 1 to 256 bytes, without control characters,
    /// surrounding whitespace, or invisible characters other than those that some languages need.
    OnBehalfOf,
    check_on_behalf_of
);
name!(
    /// Another name of a person, from the policy or from an issuer: 1 to 256 bytes, without control
    /// characters, surrounding whitespace, or invisible characters other than those that some
    /// languages need.
    Alias,
    check_on_behalf_of
);
name!(
    /// Identifies one execution of an operation, so retries of a call send the same key: 1 to 128
    /// bytes, no control characters.
    IdempotencyKey,
    check_idempotency_key
);
name!(
    /// A reason or note: at most 2,000 characters, none of them U+0000.
    Text,
    check_text
);

impl Text {
    /// The maximum length, in characters.
    pub const MAX_CHARS: usize = MAX_TEXT_CHARS;
}

impl Namespace {
    /// The maximum length.
    pub const MAX_CHARS: usize = MAX_NAMESPACE_CHARS;

    /// Whether a namespace can contain this character.
    pub fn allows(c: char) -> bool {
        c.is_ascii_alphanumeric() || c == '_' || c == '-'
    }

    /// The namespace of single-tenant deployments.
    pub fn default_namespace() -> Self {
        Self("default".into())
    }
}

impl WorkspaceId {
    /// `*`, which stands for all workspaces in a stop.
    pub fn wildcard() -> Self {
        Self("*".into())
    }
}

impl Principal {
    /// The principal of a subject.
    ///
    /// # Errors
    ///
    /// If a part is empty, if the principal has more than 512 bytes, or if it has control
    /// characters, invisible characters or surrounding whitespace.
    pub fn new(authenticator: &str, subject: &str) -> Result<Self, NameError> {
        Self::parse(format!("{authenticator}:{subject}"))
    }

    /// The part before the first colon: `corp` in `corp:alice`.
    pub fn authenticator(&self) -> &str {
        self.0.split_once(':').map_or("", |(authenticator, _)| authenticator)
    }

    /// The part after the first colon: `alice` in `corp:alice`.
    pub fn subject(&self) -> &str {
        self.0.split_once(':').map_or(&self.0, |(_, subject)| subject)
    }
}

impl OnBehalfOf {
    /// A name from the database. It is not checked again, so that names stay readable when the
    /// rules become stricter.
    pub fn stored(name: &str) -> Self {
        Self(name.into())
    }
}

impl Text {
    /// The empty string, for when no reason is given.
    pub fn empty() -> Self {
        Self("".into())
    }

    /// Whether it has no visible characters.
    pub fn is_blank(&self) -> bool {
        is_blank(&self.0)
    }
}

fn check_namespace(text: &str) -> Result<(), NameError> {
    check_alphabet(text, MAX_NAMESPACE_CHARS, "A-Z, a-z, 0-9, '_' and '-'", Namespace::allows)
}

fn check_backend_name(text: &str) -> Result<(), NameError> {
    check_alphabet(text, MAX_BACKEND_NAME_CHARS, "a-z, 0-9, '_' and '-'", |c| is_name_char(c, "_-"))
}

fn check_action(text: &str) -> Result<(), NameError> {
    check_alphabet(text, MAX_ACTION_CHARS, "a-z, 0-9, '_', '.' and '-'", |c| is_name_char(c, "_.-"))
}

fn check_tag(text: &str) -> Result<(), NameError> {
    check_alphabet(text, MAX_TAG_CHARS, "a-z, 0-9, '_', '.' and '-'", |c| is_name_char(c, "_.-"))
}

fn is_name_char(c: char, punctuation: &str) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || punctuation.contains(c)
}

fn check_workspace_id(text: &str) -> Result<(), NameError> {
    check_printable(text, MAX_WORKSPACE_ID_BYTES)
}

fn check_on_behalf_of(text: &str) -> Result<(), NameError> {
    check_printable(text, MAX_ON_BEHALF_OF_BYTES)?;
    check_visible(text)
}

fn check_idempotency_key(text: &str) -> Result<(), NameError> {
    check_printable(text, MAX_IDEMPOTENCY_KEY_BYTES)
}

fn check_principal(text: &str) -> Result<(), NameError> {
    check_printable(text, MAX_PRINCIPAL_BYTES)?;
    check_visible(text)?;
    match text.split_once(':') {
        Some((authenticator, subject)) if !authenticator.is_empty() && !subject.is_empty() => {
            Ok(())
        }
        _ => Err(NameError::NotAPrincipal),
    }
}

fn check_text(text: &str) -> Result<(), NameError> {
    let characters = text.chars().count();
    if characters > MAX_TEXT_CHARS {
        return Err(NameError::TextTooLong { characters });
    }
    if text.contains('\0') {
        return Err(NameError::NulCharacter);
    }
    Ok(())
}

fn check_alphabet(
    text: &str,
    max_len: usize,
    alphabet: &'static str,
    allowed: impl Fn(char) -> bool,
) -> Result<(), NameError> {
    if text.is_empty() || text.len() > max_len || !text.chars().all(allowed) {
        return Err(NameError::Alphabet { max_len, alphabet });
    }
    Ok(())
}

fn check_printable(text: &str, max_len: usize) -> Result<(), NameError> {
    if text.is_empty() || text.len() > max_len {
        return Err(NameError::Length { max_len });
    }
    if text.chars().any(char::is_control) {
        return Err(NameError::ControlCharacter);
    }
    Ok(())
}

/// People's names may not contain invisible characters, except those that some languages need.
fn check_visible(text: &str) -> Result<(), NameError> {
    if text.trim() != text {
        return Err(NameError::SurroundingWhitespace);
    }
    // `is_ordinary` accepts the few invisible characters that French, Persian and emoji need.
    if text.chars().any(|c| is_invisible(c) && !is_ordinary(c)) {
        return Err(NameError::InvisibleCharacter);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_enforced_at_the_boundary() {
        assert!(Namespace::parse("a".repeat(63)).is_ok());
        assert!(Namespace::parse("a".repeat(64)).is_err());
        assert!(Namespace::parse("").is_err());
        assert!(Namespace::parse("org_2NxY7").is_ok());
        assert!(Namespace::parse("acme/eu").is_err());
        assert!(WorkspaceId::parse("é".repeat(256)).is_ok());
        assert!(WorkspaceId::parse("é".repeat(257)).is_err());
        assert!(WorkspaceId::parse("a\0b").is_err());
        assert!(WorkspaceId::parse("a\u{85}b").is_err());
        assert!(Action::parse("org.token-mint_2").is_ok());
        assert!(Action::parse("a b").is_err());
        assert!(Text::parse("é".repeat(2_000)).is_ok());
        assert!(Text::parse("é".repeat(2_001)).is_err());
        assert!(Text::parse("nul\0").is_err());
    }

    #[test]
    fn a_text_without_a_visible_character_is_blank() {
        for text in ["", " \n", "\u{200b}", "\u{2800}", "\u{3164}", "\u{ad}", "\u{a0}\u{200d}"] {
            assert!(Text::parse(text).is_ok_and(|text| text.is_blank()), "{text:?}");
        }
        assert!(Text::parse("\u{200b}x").is_ok_and(|text| !text.is_blank()));
    }

    #[test]
    fn person_name_rejects_invisible_characters_and_padding() {
        for name in
            ["alice ", " alice", "alice\u{200b}", "al\u{ad}ice", "alice\u{1d173}", "sam\u{202e}"]
        {
            assert!(OnBehalfOf::parse(name).is_err(), "{name:?}");
        }
        for name in ["sam\u{a0}smith", "علی\u{200c}رضا", "sam ⚠\u{fe0f}"] {
            assert!(OnBehalfOf::parse(name).is_ok(), "{name:?}");
        }
    }

    #[test]
    fn principal_has_an_authenticator_and_a_subject() {
        let principal = Principal::new("tokens", "spiffe://a:b").unwrap();
        assert_eq!((principal.authenticator(), principal.subject()), ("tokens", "spiffe://a:b"));
        assert!(Principal::parse("alice").is_err());
        assert!(Principal::new("tokens", "").is_err());
    }
}

//! The end of an id, by which people find an approval or a budget use.

use std::ops::RangeInclusive;

use uuid::Uuid;

/// Fewer digits would match too much of a long history.
const DIGIT_COUNTS: RangeInclusive<usize> = 4..=32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be the last 4 to 32 hexadecimal digits of an id")]
pub struct InvalidIdSuffix;

/// The last 4 to 32 digits of an id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdSuffix(String);

impl IdSuffix {
    /// Ignores case and dashes.
    pub fn parse(text: &str) -> Result<Self, InvalidIdSuffix> {
        let digits = text.to_ascii_lowercase().replace('-', "");
        let is_hexadecimal = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        if is_hexadecimal && DIGIT_COUNTS.contains(&digits.len()) {
            Ok(Self(digits))
        } else {
            Err(InvalidIdSuffix)
        }
    }

    /// In lower case, and without dashes.
    pub fn digits(&self) -> &str {
        &self.0
    }

    pub fn matches(&self, id: Uuid) -> bool {
        id.simple().encode_lower(&mut Uuid::encode_buffer()).ends_with(self.digits())
    }
}

//! Spares a text the searches that cannot succeed, because it lacks a character that they need.
//!
//! A context can have thousands of short strings, and starting one search costs more than reading
//! such a string.

use memchr::memchr2;

/// In a longer text, looking for a few characters is faster than noting all of them.
const MAX_NOTED_BYTES: usize = 512;

/// A bit for each character from the space to `_`. Both cases of a letter have the same bit.
const BITS: [u64; 256] = {
    let mut bits = [0; 256];
    let mut byte = b' ';
    while byte <= b'_' {
        bits[byte as usize] = 1 << (byte - b' ');
        bits[byte.to_ascii_lowercase() as usize] = bits[byte as usize];
        byte += 1;
    }
    bits
};

/// The characters of a text, ignoring case. Ask only about those that have [`BITS`]. The methods
/// are inlined, so that the bits of their arguments are constants.
#[derive(Clone, Copy)]
pub(crate) enum Characters<'a> {
    Noted(u64),
    Long(&'a str),
}

impl<'a> Characters<'a> {
    #[inline(always)]
    pub(crate) fn of(text: &'a str) -> Self {
        if text.len() > MAX_NOTED_BYTES { Self::Long(text) } else { Self::Noted(bits(text)) }
    }

    #[inline(always)]
    pub(crate) fn has_all(self, needed: &str) -> bool {
        match self {
            Self::Noted(noted) => noted & bits(needed) == bits(needed),
            Self::Long(text) => needed.bytes().all(|byte| contains(text, byte)),
        }
    }

    #[inline(always)]
    pub(crate) fn has_any(self, needed: &str) -> bool {
        match self {
            Self::Noted(noted) => noted & bits(needed) != 0,
            Self::Long(text) => needed.bytes().any(|byte| contains(text, byte)),
        }
    }
}

#[inline(always)]
fn bits(text: &str) -> u64 {
    text.bytes().fold(0, |bits, byte| bits | BITS[usize::from(byte)])
}

fn contains(text: &str, byte: u8) -> bool {
    memchr2(byte.to_ascii_lowercase(), byte.to_ascii_uppercase(), text.as_bytes()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_texts_give_the_same_answers() {
        for padding in [0, MAX_NOTED_BYTES] {
            let text = "é".repeat(padding) + "Bearer a=1";
            let characters = Characters::of(&text);

            assert!(characters.has_all("bearer ") && characters.has_any(":="));
            assert!(!characters.has_all("bearers") && !characters.has_any(":'z"));
        }
    }
}

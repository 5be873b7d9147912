//! Reads through what disguises a secret: percent-encoding, colour codes and escapes.

use std::{borrow::Cow, iter::repeat_n, ops::Range};

use memchr::memchr_iter;

/// Fills the place of a colour code.
pub(crate) const COLOUR: char = '\x1b';

/// The character that starts a colour code, and the ways to write it in source code.
const ESCAPES: [&str; 5] = ["\x1b", "\\u001b", "\\x1b", "\\033", "\\e"];

/// The number of leading bytes in a class, which must have only ASCII.
pub(crate) fn length_of(text: &str, class: impl Fn(u8) -> bool) -> usize {
    text.as_bytes().iter().position(|byte| !class(*byte)).unwrap_or(text.len())
}

/// A letter, a digit, `-` or `_`. The innermost loops call it, and a table is twice as fast.
pub(crate) fn is_base64url(byte: u8) -> bool {
    static TABLE: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = 0_u8;
        while byte.is_ascii() {
            table[byte as usize] = byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
            byte += 1;
        }
        table
    };
    TABLE[usize::from(byte)]
}

/// Replaces every byte of each colour code with [`COLOUR`], so that all offsets stay the same.
pub(crate) fn without_colours(text: &str) -> Cow<'_, str> {
    let mut plain = String::new();
    for at in memchr_iter(b'[', text.as_bytes()) {
        let Some(escape) = ESCAPES.iter().find(|escape| text[..at].ends_with(**escape)) else {
            continue;
        };
        let end =
            text.len() - text[at + 1..].trim_start_matches(|c| matches!(c, '0'..='9' | ';')).len();
        // A shell that reads `[;mkfs` runs `mkfs`.
        if text[end..].starts_with('m') && !text[..end].ends_with(';') {
            plain += &text[plain.len()..at - escape.len()];
            plain.extend(repeat_n(COLOUR, end + 1 - plain.len()));
        }
    }
    if plain.is_empty() { text.into() } else { format!("{plain}{}", &text[plain.len()..]).into() }
}

/// The real start of a word that seems to start at `start`, but may follow an escape such as `\n`.
pub(crate) fn after_escape(text: &str, start: usize) -> usize {
    let is_escape = text[..start].ends_with('\\') && text[start..].starts_with(['n', 'r', 't']);
    start + usize::from(is_escape)
}

pub(crate) fn decoded(text: &str) -> Cow<'_, str> {
    Decoded::new(text).map_or(text.into(), |decoded| decoded.text.into())
}

/// A percent-decoded text, whose places can be mapped back to the original.
pub(crate) struct Decoded {
    /// Every byte outside ASCII is `~`, which is part of a password, but of no name or prefix.
    pub(crate) text: String,
    /// The offset of each byte in the original. A last offset marks the end.
    offsets: Vec<usize>,
}

impl Decoded {
    /// `None` if decoding changes nothing. A `+` is a space, as in a form.
    pub(crate) fn new(original: &str) -> Option<Self> {
        if !original.contains(['%', '+']) {
            return None;
        }

        let mut text = String::new();
        let mut offsets = Vec::new();
        let mut offset = 0;
        while let Some(character) = original[offset..].chars().next() {
            let digits = if character == '%' { original.get(offset + 1..offset + 3) } else { None };
            let escaped = digits.and_then(|digits| hex::decode(digits).ok()?.pop());
            text.push(match escaped.map_or(character, char::from) {
                '+' if escaped.is_none() => ' ',
                decoded if decoded.is_ascii() => decoded,
                _ => '~',
            });
            offsets.push(offset);
            offset += if escaped.is_some() { 3 } else { character.len_utf8() };
        }
        offsets.push(original.len());
        Some(Self { text, offsets })
    }

    pub(crate) fn in_original(&self, range: Range<usize>) -> Range<usize> {
        self.offsets[range.start]..self.offsets[range.end]
    }
}

//! Percent-decodes a text, and maps places in the result back to it.

use std::ops::Range;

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

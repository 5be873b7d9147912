//! Shortens a string, and marks the gap with an ellipsis.

use std::borrow::Cow;

/// How many characters of a string that is too long are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// So many before the ellipsis.
    Start(usize),
    /// So many before the ellipsis, and so many after it.
    Ends(usize, usize),
}

/// Returns `text`, borrowed, if it has at most `max_chars` characters. Otherwise `…` replaces all
/// but the characters to `keep`, which should add up to at most `max_chars`.
#[must_use]
pub fn ellipsize(text: &str, max_chars: usize, keep: Keep) -> Cow<'_, str> {
    if text.chars().nth(max_chars).is_none() {
        return Cow::Borrowed(text);
    }

    let (start_chars, end_chars) = match keep {
        Keep::Start(start) => (start, 0),
        Keep::Ends(start, end) => (start, end),
    };
    let start_bytes: usize = text.chars().take(start_chars).map(char::len_utf8).sum();
    let (start, rest) = text.split_at(start_bytes);
    let end_bytes: usize = rest.chars().rev().take(end_chars).map(char::len_utf8).sum();
    let end = &rest[rest.len() - end_bytes..];
    Cow::Owned(format!("{start}…{end}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_string_beyond_the_limit_is_shortened() {
        for (text, keep, expected) in [
            ("", Keep::Start(3), ""),
            ("äöüß", Keep::Start(3), "äöüß"),
            ("äöüßé", Keep::Start(3), "äöü…"),
            ("äöüßé", Keep::Start(4), "äöüß…"),
            ("äöüß", Keep::Ends(1, 2), "äöüß"),
            ("äöüßé", Keep::Ends(1, 2), "ä…ßé"),
        ] {
            assert_eq!(ellipsize(text, 4, keep), expected, "{text}, {keep:?}");
        }
    }
}

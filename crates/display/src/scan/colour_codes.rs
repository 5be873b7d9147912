//! Reads a text both with and without its terminal colour codes. Terraform writes "will be
//! ESC[31mdestroyed", so a pattern must match across a code. But `ESC[DROP TABLE` begins with a
//! valid code too, so a pattern must also match inside one.

use std::{iter, ops::Range};

pub(super) const ESCAPE: char = '\u{1b}';

/// The matches that `find` makes in either reading of a normalised text, as ranges of `text`. A
/// match that both readings have is returned once.
pub(super) fn find_in_both_readings(
    text: &str,
    find: impl Fn(&str) -> Vec<Range<usize>>,
) -> Vec<Range<usize>> {
    let mut matches = Vec::new();
    for reading in [Reading::new(text, |_| 0), Reading::new(text, code_len)] {
        let found = find(&reading.text).into_iter();
        matches.extend(
            found.map(|range| reading.source[range.start]..reading.source[range.end - 1] + 1),
        );
    }

    matches.sort_by_key(|range| range.start);
    matches.dedup_by(|later, earlier| later.start < earlier.end);
    matches
}

/// A text without its escape characters.
struct Reading {
    text: String,
    /// For each byte of `text`, its position in the original.
    source: Vec<usize>,
}

impl Reading {
    /// `skipped_len` gets the text after an escape character, and says how many bytes to omit.
    fn new(original: &str, skipped_len: fn(&str) -> usize) -> Self {
        let mut reading = Self { text: String::new(), source: Vec::new() };
        let mut start = 0;

        for (part, follows_escape) in
            original.split(ESCAPE).zip(iter::once(false).chain(iter::repeat(true)))
        {
            let mut skipped = if follows_escape { skipped_len(part) } else { 0 };
            // A code between two spaces must not leave both.
            if reading.text.ends_with(' ') && part[skipped..].starts_with(' ') {
                skipped += 1;
            }
            reading.text.push_str(&part[skipped..]);
            reading.source.extend(start + skipped..start + part.len());
            start += part.len() + ESCAPE.len_utf8();
        }
        reading
    }
}

/// The length of a control sequence such as `[1;31m` (ECMA-48 section 5.4) at the start of `text`,
/// or 0.
fn code_len(text: &str) -> usize {
    let Some(parameters) = text.strip_prefix('[') else { return 0 };
    let rest = parameters.trim_start_matches(|c: char| c.is_ascii_digit() || ";:?".contains(c));
    if rest.starts_with(|c: char| c.is_ascii_alphabetic()) {
        text.len() - rest.len() + 1
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use crate::scan::{find_matches, normalise};

    fn count(text: &str, pattern: &str) -> usize {
        find_matches(&normalise(&text.replace("ESC", "\u{1b}")), &normalise(pattern)).len()
    }

    #[test]
    fn pattern_matches_across_codes_and_inside_them() {
        for (text, pattern, expected) in [
            ("ESC[1m # db.mainESC[0m will be ESC[1mESC[31mdestroyedESC[0m", "will be destroyed", 1),
            ("will ESC[0m be desESC[38;5;196mtroyed", "will be destroyed", 1),
            ("ESC[31mwill be destroyedESC[0m", "will be destroyed", 1),
            ("ESC[DROP TABLE users", "DROP TABLE", 1),
            ("DRESCOP TABLE ë", "DROP TABLE", 1),
            ("ESC[DROP TABLE a; DROP ESC[1mTABLE b; DROP TABLE c", "DROP TABLE", 3),
            ("ESC[1mDROPESC[0m x DROPESC[0mped", "DROP ", 1),
            ("will be [31mdestroyed", "will be destroyed", 0),
            ("ESC", "ESC", 0),
        ] {
            assert_eq!(count(text, pattern), expected, "{text}");
        }
    }
}

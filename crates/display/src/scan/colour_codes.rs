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

#[cfg(test)]
mod fuzz_tests {
    use approval_fuzz::run;
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::ESCAPE;
    use crate::scan::{find_matches, normalise};

    /// Parts of codes and of words.
    const PIECES: &[&str] = &["\u{1b}", "\u{1b}[", "31", ";", "m", " ", "é", "DR", "op", "drop"];

    const CODES: &[&str] = &["", "", "\u{1b}[0m", "\u{1b}[1m\u{1b}[38;5;196m", "\u{1b}[?25l"];

    fn text() -> impl Strategy<Value = String> {
        vec(select(PIECES), 0..12).prop_map(|pieces| pieces.concat())
    }

    #[test]
    fn codes_within_a_phrase_never_hide_it() {
        const PHRASE: &str = "will be destroyed";
        let cases = (text(), vec(select(CODES), PHRASE.len()), text());
        run("coloured phrases", &["found"], cases, |(before, codes, after)| {
            let mut coloured = String::new();
            for (code, character) in codes.into_iter().zip(PHRASE.chars()) {
                coloured.push_str(code);
                coloured.push(character);
            }
            // The full stop ends an unfinished code, which would take the phrase's first letter.
            let text = normalise(&format!("{before}.{coloured}{after}"));

            let matches = find_matches(&text, PHRASE);

            prop_assert_eq!(matches.len(), 1);
            let found = &text[matches[0].clone()];
            prop_assert!(found.starts_with('w') && found.ends_with('d'), "{found:?}");
            Ok("found")
        });
    }

    #[test]
    fn escape_characters_hide_no_match_and_matches_never_overlap() {
        let pattern = select(vec!["drop", " drop ", "p é", "31m", "é"]);
        run("broken codes", &["found", "absent"], (text(), pattern), |(text, pattern)| {
            let text = normalise(&text);

            let matches = find_matches(&text, pattern);

            prop_assert!(!matches.is_empty() || !text.replace(ESCAPE, "").contains(pattern));
            prop_assert!(matches.windows(2).all(|pair| pair[0].end <= pair[1].start));
            for range in &matches {
                prop_assert!(text.get(range.clone()).is_some_and(|found| !found.is_empty()));
            }
            Ok(if matches.is_empty() { "absent" } else { "found" })
        });
    }
}

//! Compares strings ignoring case, width and invisible characters.

use approval_api::escape::is_invisible;
use unicode_normalization::UnicodeNormalization;

/// Folds case, normalises to NFKC (UAX 15), and removes joiners and other invisible characters, so
/// that full-width letters and composed accents equal their plain forms.
pub fn fold(text: &str) -> String {
    // Fast path: most names are ASCII, and they are compared while a batch holds its locks.
    if text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()) {
        return text.to_ascii_lowercase();
    }
    // Convert to upper case first, which makes "ß" and "ss" equal.
    let folded = text.nfkc().flat_map(char::to_uppercase).flat_map(char::to_lowercase);
    // "İ" lower-cases to "i" plus a combining dot. Fixed-width spaces are already normalised.
    folded.filter(|c| *c != '\u{307}' && !is_invisible(*c)).nfkc().collect()
}

/// Whether two adjacent characters belong to the same word. Scripts without case, such as Chinese,
/// are written without spaces, so that a name may begin anywhere in them.
pub(super) fn is_one_word(left: Option<char>, right: Option<char>) -> bool {
    left.is_some_and(continues_word) && right.is_some_and(continues_word)
}

fn continues_word(c: char) -> bool {
    c.is_lowercase() || c.is_numeric()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ascii_fast_path_matches_unicode_folding() {
        let plain: String = (b' '..=b'~').map(char::from).collect();
        assert_eq!(fold(&format!("{plain}é")), fold(&plain) + "é");
    }
}

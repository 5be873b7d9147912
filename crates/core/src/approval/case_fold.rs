//! Compares strings ignoring case, width and invisible characters.

use std::{collections::BTreeSet, ops::Bound};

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

/// The words of a text, folded, with one space between them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Words {
    folded: String,
    words: String,
}

impl Words {
    pub(super) fn of(text: &str) -> Self {
        let folded = fold(text);
        let words = folded.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
        let words = words.collect::<Vec<_>>().join(" ");
        Self { folded, words }
    }

    /// Whether the text contains a name as whole words, either verbatim or without its path, email
    /// domain or email tag.
    pub(super) fn mentions(&self, name: &str) -> bool {
        short_forms(name).into_iter().any(|name| self.contains(&Self::of(name)))
    }

    fn contains(&self, name: &Self) -> bool {
        if name.words.is_empty() {
            // A name that consists only of symbols has no words.
            return !name.folded.trim().is_empty() && self.folded.contains(name.folded.trim());
        }
        self.contains_words(&name.words)
    }

    fn contains_words(&self, words: &str) -> bool {
        self.words.match_indices(words).any(|(start, found)| {
            let before = self.words[..start].chars().next_back();
            let after = self.words[start + found.len()..].chars().next();
            !is_one_word(before, found.chars().next())
                && !is_one_word(found.chars().next_back(), after)
        })
    }
}

/// A name verbatim, without its path, without its email domain, and without its email tag.
fn short_forms(name: &str) -> [&str; 4] {
    let subject = name.rsplit([':', '\\', '/', '|']).next().unwrap_or(name);
    let mailbox = subject.split('@').next().unwrap_or(subject);
    let untagged = mailbox.split('+').next().unwrap_or(mailbox);
    [name, subject, mailbox, untagged]
}

/// Many names, to search a text for all of them at once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NameSet {
    words: BTreeSet<String>,
    /// The rare names that have no words.
    symbols: Vec<Words>,
}

impl<'a> FromIterator<&'a str> for NameSet {
    fn from_iter<I: IntoIterator<Item = &'a str>>(names: I) -> Self {
        let mut set = Self::default();
        for name in names.into_iter().flat_map(short_forms).map(Words::of) {
            if !name.words.is_empty() {
                set.words.insert(name.words);
            } else if !set.symbols.contains(&name) {
                set.symbols.push(name);
            }
        }
        set
    }
}

impl NameSet {
    /// Whether [`Words::mentions`] holds for any of the names.
    pub(super) fn is_mentioned_in(&self, text: &Words) -> bool {
        let all = &text.words;
        let word_starts = all
            .char_indices()
            .filter(|(start, first)| !is_one_word(all[..*start].chars().next_back(), Some(*first)));
        let mut candidates = word_starts.flat_map(|(start, _)| self.prefixes_of(&all[start..]));
        candidates.any(|name| text.contains_words(name))
            || self.symbols.iter().any(|name| text.contains(name))
    }

    /// The names that are prefixes of `text`.
    fn prefixes_of<'t>(&self, text: &'t str) -> impl Iterator<Item = &'t str> {
        let prefixes = text.char_indices().map(|(at, last)| &text[..at + last.len_utf8()]);
        prefixes
            .map_while(|prefix| Some((prefix, self.first_name_starting_with(prefix)?)))
            .filter(|(prefix, name)| prefix == name)
            .map(|(prefix, _)| prefix)
    }

    fn first_name_starting_with(&self, prefix: &str) -> Option<&str> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let next = self.words.range::<str, _>(from).next()?;
        if next.starts_with(prefix) { Some(next) } else { None }
    }
}

/// A name without the parts that many people share, such as a domain or a path: `sam` in
/// `sam+ci@corp.example`, `spiffe://corp.example/people/sam`, `@sam:corp.example` and
/// `sam.corp.example`.
pub(super) fn personal_part(name: &str) -> &str {
    if let Some((matrix_user, _server)) = name.strip_prefix('@').and_then(|id| id.split_once(':')) {
        return matrix_user;
    }
    let mailbox = name.split('@').find(|part| !part.is_empty()).unwrap_or(name);
    let last =
        mailbox.rsplit([':', '\\', '/', '|']).find(|part| !part.is_empty()).unwrap_or(mailbox);
    let is_host_name = last == name && !name.contains(' ') && name.matches('.').count() > 1;
    last.split(if is_host_name { '.' } else { '+' }).find(|part| !part.is_empty()).unwrap_or(last)
}

/// Strips the tag and the domain from every email address in a string.
pub(super) fn without_mail_domains(text: &str) -> String {
    let words = text.split_whitespace().map(|word| {
        let mailbox = word.rsplit_once('@').and_then(|(mailbox, _)| mailbox.split('+').next());
        // In `@sam` and `matrix:@sam:corp.example`, the name follows the `@`.
        mailbox.filter(|mailbox| !mailbox.is_empty() && !mailbox.ends_with(':')).unwrap_or(word)
    });
    words.collect::<Vec<_>>().join(" ")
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

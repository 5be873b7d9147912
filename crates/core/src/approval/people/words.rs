//! Finds the mentions of names in a text, whatever punctuation is between their words.

use std::{collections::BTreeSet, ops::Bound};

use super::name::{Name, distinct};
use crate::approval::case_fold::{fold, is_one_word};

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
        distinct(Name::parse(name).short_forms()).any(|name| self.contains(&Self::of(name)))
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
        for name in names.into_iter().map(Name::parse).flat_map(Name::short_forms).map(Words::of) {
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

    /// The names that are prefixes of `text`. The search ends once no name starts like the text.
    fn prefixes_of<'t>(&'t self, text: &'t str) -> impl Iterator<Item = &'t str> {
        let prefixes = text.char_indices().map(|(at, last)| &text[..at + last.len_utf8()]);
        let found = prefixes.map_while(|prefix| {
            let from = (Bound::Included(prefix), Bound::Unbounded);
            let next = self.words.range::<str, _>(from).next()?;
            next.starts_with(prefix).then_some((prefix, next))
        });
        found.filter(|(prefix, name)| prefix == name).map(|(prefix, _)| prefix)
    }
}

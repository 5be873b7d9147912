//! Matches a name as a whole. Unlike a mention, `sam` doesn't match `sam.jones`, and two addresses
//! need the same domain.

use super::name::{Name, normalize};
use crate::approval::case_fold::is_one_word;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Pattern {
    /// A bare name, or the start of an address, normalised.
    pub(super) local: String,
    pub(super) domain: Option<String>,
    /// Whether a bare name also matches addresses.
    pub(super) covers_domains: bool,
}

impl Pattern {
    /// Matches an address with any tag.
    pub(super) fn new(name: &str) -> Self {
        let text = normalize(name);
        let name = Name::parse(&text);
        // A phrase such as `Sam <sam@corp.example>` matches only as a whole.
        let domain = name.domain.filter(|_| !text.contains(['<', ' '])).map(str::to_owned);
        let local = match domain {
            Some(_) => name.account(),
            None => text.trim_start_matches('@'),
        };
        Self { local: local.to_owned(), domain, covers_domains: true }
    }

    /// Whether it matches a complete name. One of the two may lack its domain.
    pub(super) fn matches(&self, name: &str) -> bool {
        let other = Self::new(name);
        !self.local.is_empty()
            && self.local == other.local
            && other.domain.is_none_or(|domain| self.accepts(&domain))
    }

    fn accepts(&self, domain: &str) -> bool {
        self.domain.as_ref().map_or(self.covers_domains, |own| own == domain)
    }

    /// Whether it appears in a normalised text as a whole word, with or without its domain.
    pub(super) fn occurs_in(&self, text: &str) -> bool {
        !self.local.is_empty()
            && text.match_indices(&self.local).any(|(start, found)| {
                let before = text[..start].chars().rev();
                let after = &text[start + found.len()..];
                !continues(found.chars().next(), before, "@")
                    && match self.domain_after(after) {
                        Some(domain) => self.accepts(domain),
                        None => !continues(found.chars().next_back(), after.chars(), ""),
                    }
            })
    }

    /// The domain of an address, given the text that follows its mailbox.
    fn domain_after<'t>(&self, text: &'t str) -> Option<&'t str> {
        let (tag, rest) = text.split_once('@')?;
        let is_ignored = tag.starts_with('+') && !tag.contains(' ');

        // The pattern's domain can contain characters that usually end a domain, as `corp_hq` does.
        let own = self.domain.as_deref().filter(|own| rest.starts_with(own)).unwrap_or_default();
        let mut words =
            rest[own.len()..].split(|c: char| !(c.is_alphanumeric() || ".-".contains(c)));
        let domain = &rest[..own.len() + words.next()?.trim_end_matches('.').len()];
        ((tag.is_empty() || is_ignored) && !domain.is_empty()).then_some(domain)
    }
}

/// Whether a name continues past one of its ends, as `sam` does in `sam.jones`. `beyond` yields the
/// adjacent characters, nearest first, and `joiners` adds to the usual ones.
fn continues(end: Option<char>, mut beyond: impl Iterator<Item = char>, joiners: &str) -> bool {
    let next = beyond.next();
    let joins = |c| ".-_".contains(c) || joiners.contains(c);
    is_one_word(end, if next.is_some_and(joins) { beyond.next() } else { next })
}

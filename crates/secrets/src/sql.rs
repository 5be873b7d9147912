//! Recognises the password in SQL that sets one, such as `CREATE ROLE app PASSWORD 'hunter2'`.

use std::{ops::Range, sync::LazyLock};

use memchr::{memchr_iter, memmem::Finder};

use crate::{
    encoding::length_of,
    names::is_any,
    values::{has_letters_and_digits, is_inert, is_stand_in},
};

/// How far from a password the other words of its statement are read.
const MAX_STATEMENT_BYTES: usize = 256;

static PASSWORD: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new("password"));
static IDENTIFIED: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new("identified "));

/// How the comments, quoted names and other strings of any database start and end.
const ENCLOSURES: [(&str, &str); 9] = [
    ("--", "\n"),
    ("--", "\r"),
    ("#", "\n"),
    ("/*", "*/"),
    ("'", "'"),
    ("\"", "\""),
    ("`", "`"),
    ("[", "]"),
    ("$", "$"),
];

/// The words that can follow a string and change the effect of a statement.
const KEYWORDS: [&str; 34] = [
    "and",
    "as",
    "between",
    "bypassrls",
    "cascade",
    "createdb",
    "createrole",
    "delete",
    "drop",
    "except",
    "exec",
    "from",
    "grant",
    "having",
    "in",
    "insert",
    "into",
    "is",
    "like",
    "limit",
    "login",
    "not",
    "or",
    "replication",
    "returning",
    "select",
    "shutdown",
    "superuser",
    "to",
    "truncate",
    "union",
    "update",
    "where",
    "with",
];

/// `lower` is `text` with its ASCII letters in lower case.
pub(crate) fn passwords(text: &str, lower: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut statement = Statement::default();
    for (at, rest) in clauses(lower, &PASSWORD) {
        let before = &lower[..at];
        let end = at + "password".len() + rest.len();
        let after = rest.trim_ascii_start();
        if before.ends_with(|c: char| c.is_alphanumeric() || "_-'\"".contains(c)) {
            continue;
        }

        let start = if let Some(value) = after.strip_prefix('=') {
            let previous = before.strip_suffix("set ").map(str::trim_end);
            let is_own = previous.is_some_and(|it| it.is_empty() || it.ends_with(';'));
            // `UPDATE users SET password = '…'` stores a hash.
            string_at(text, end - value.len())
                .filter(|_| is_own || before.ends_with(' ') && statement.up_to(lower, at).defines)
        } else if before.ends_with("set ") && rest.starts_with(" for ") {
            let value = rest.split(';').next().and_then(|account| account.find('='));
            value.and_then(|sign| string_at(text, end - rest.len() + sign + 1))
        } else {
            string_at(text, end - rest.strip_prefix('(').unwrap_or(rest).len())
                .filter(|_| statement.up_to(lower, at).sets)
        };
        found.extend(start.and_then(|quote| quoted(text, quote)));
    }

    let mut statement = Statement::default();
    for (at, rest) in clauses(lower, &IDENTIFIED) {
        let words = rest.split(';').next().unwrap_or(rest).split_ascii_whitespace();
        for by in words.filter(|word| *word == "by" || word.starts_with("by'")) {
            let end = by.as_ptr().addr() - lower.as_ptr().addr() + "by".len();
            let Statement { sets, defines_user, .. } = statement.up_to(lower, at);
            if let Some(quote) = string_at(text, end) {
                found.extend(quoted(text, quote).filter(|_| sets));
            } else if by.as_ptr() == rest.as_ptr() && text[end..].starts_with(' ') {
                // Oracle takes an identifier, with double quotes or without any.
                let word = text[end + 1..].split(|c| !is_inert(c)).next().unwrap_or_default();
                if text[end + 1..].starts_with('"') && sets {
                    found.extend(quoted(text, end + 1));
                } else if defines_user && has_letters_and_digits(word) {
                    found.push(end + 1..end + 1 + word.len());
                }
            }
        }
    }
    found.retain(|password| !is_stand_in(&text[password.clone()]));
    found
}

/// The offset of each keyword, and the text after it. No two overlap, so the work is linear.
fn clauses<'a>(lower: &'a str, keyword: &'a Finder<'_>) -> impl Iterator<Item = (usize, &'a str)> {
    let mut offsets = keyword.find_iter(lower.as_bytes()).peekable();
    std::iter::from_fn(move || {
        let at = offsets.next()?;
        let end = lower.floor_char_boundary(at + MAX_STATEMENT_BYTES);
        let end = offsets.peek().map_or(end, |next| end.min(*next));
        Some((at, &lower[at + keyword.needle().len()..end]))
    })
}

/// The opening quote of the string that follows `start`.
fn string_at(text: &str, start: usize) -> Option<usize> {
    let rest = text[start..].trim_ascii_start();
    // `E'…'` has escapes, and `N'…'` is Unicode.
    let rest = rest.strip_prefix(['E', 'N']).unwrap_or(rest);
    rest.starts_with('\'').then_some(text.len() - rest.len())
}

/// The verbs that a statement has had so far.
#[derive(Clone, Copy, Default)]
struct Statement {
    read_until: usize,
    sets: bool,
    defines: bool,
    defines_user: bool,
}

impl Statement {
    /// Reads on to `end`, which must not decrease.
    fn up_to(&mut self, lower: &str, end: usize) -> Self {
        let start = lower.ceil_char_boundary(end.saturating_sub(MAX_STATEMENT_BYTES));
        let unread = &lower[start.max(self.read_until)..end];
        let current = unread.rsplit(';').next().unwrap_or(unread);
        if end - current.len() > self.read_until {
            *self = Self::default();
        }
        self.read_until = end;

        let mut follows_verb = false;
        for word in current.as_bytes().split(|byte| !byte.is_ascii_lowercase()) {
            self.defines_user |= follows_verb && word == b"user";
            follows_verb = matches!(word, b"alter" | b"create");
            self.defines |= follows_verb;
            self.sets |= follows_verb || matches!(word, b"grant" | b"set");
        }
        *self
    }
}

fn quoted(text: &str, quote: usize) -> Option<Range<usize>> {
    let start = quote + 1;
    literal_part(text, start..start + text[start..].find(&text[quote..start])?)
}

/// The places of one kind of quote in a text.
pub(crate) struct Quotes<'a> {
    text: &'a str,
    offsets: Vec<usize>,
    /// After this quote, databases disagree about which quotes open a string.
    first_unclear: Option<usize>,
}

impl<'a> Quotes<'a> {
    pub(crate) fn new(text: &'a str, quote: char) -> Self {
        let offsets: Vec<usize> = text.match_indices(quote).map(|(at, _)| at).collect();
        let openings = ENCLOSURES.map(|(opening, closing)| (text.find(opening), closing));
        // If a comment could end within an apparent string, the first quote may be in that comment.
        let first_unclear = offsets.as_chunks().0.iter().find(|&&[start, end]| {
            let string = &text[start + 1..end];
            string.ends_with('\\')
                || openings.iter().any(|(opening, closing)| {
                    opening.is_some_and(|at| at < start) && string.contains(closing)
                })
        });
        Self { text, first_unclear: first_unclear.map(|[start, _]| *start), offsets }
    }

    /// Whether there is a quote at `at` that could end a string, so that code follows it.
    pub(crate) fn may_close(&self, at: usize) -> bool {
        self.offsets.binary_search(&at).is_ok_and(|index| {
            let is_unclear = self.first_unclear.is_some_and(|first| first < at);
            (index % 2 == 1 || is_unclear) && !self.text[..at].ends_with('\\')
        })
    }
}

/// Whether an odd number of single quotes shortly precedes the one at `quote`. That is enough to
/// tell source code from a password, but only [`Quotes`] withstands a hostile sender.
pub(crate) fn follows_open_quote(text: &str, quote: usize) -> bool {
    let before = &text.as_bytes()[quote.saturating_sub(MAX_STATEMENT_BYTES)..quote];
    text[quote..].starts_with('\'') && memchr_iter(b'\'', before).count() % 2 == 1
}

/// The part of a quoted value that cannot be code. The opening quote could really close another
/// string, as in `note = 'set password 'OR'1'`. Then a keyword, a space or a comma follows it.
pub(crate) fn literal_part(text: &str, value: Range<usize>) -> Option<Range<usize>> {
    let content = &text[value.clone()];
    let word = &content[..length_of(content, |byte| byte.is_ascii_alphanumeric() || byte == b'_')];
    let start = value.start + if is_any(word, &KEYWORDS) { word.len() } else { 0 };
    let first = text[start..value.end].chars().next()?;
    (!first.is_whitespace() && !"\"',;)".contains(first)).then_some(start..value.end)
}

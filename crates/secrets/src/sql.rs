//! Recognises the password in SQL that sets one, such as `CREATE ROLE app PASSWORD 'hunter2'`.

use std::ops::Range;

use memchr::{memchr, memchr_iter, memchr2_iter};

use crate::{
    names::{ends_with_any, is_any, strip_ending},
    shapes::length_of,
    values::{has_letters_and_digits, is_inert, is_stand_in},
};

/// How far before a password its statement may start. The limit keeps the work linear.
const MAX_STATEMENT_BYTES: usize = 256;

/// The length of `@localhost`, and of most other hosts of an account.
const MAX_ACCOUNT_BYTES: usize = 16;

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

pub(crate) fn passwords(text: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    for quote in memchr_iter(b'\'', text.as_bytes()) {
        if introduces_password(&text[..quote]) {
            found.extend(quoted(text, quote));
        }
    }

    // Oracle takes an identifier, with double quotes or without any.
    for at in memchr2_iter(b'y', b'Y', text.as_bytes()) {
        if !text[at + 1..].starts_with(' ') || !ends_with_any(&text[..=at], &["identified by"]) {
            continue;
        }
        let start = at + "y ".len();
        let length = text[start..].find(|c| !is_inert(c)).unwrap_or(text.len() - start);
        let statement = statement(&text[..at]);
        if text[start..].starts_with('"') && sets_something(&statement) {
            found.extend(quoted(text, start));
        } else if has_letters_and_digits(&text[start..start + length])
            && ["create user ", "alter user "].iter().any(|verb| statement.contains(verb))
        {
            found.push(start..start + length);
        }
    }
    found.retain(|password| !is_stand_in(&text[password.clone()]));
    found
}

/// Whether the string that follows `before` is a password.
fn introduces_password(before: &str) -> bool {
    // `E'…'` has escapes, and `N'…'` is Unicode.
    let before = before.strip_suffix(['E', 'N']).unwrap_or(before).trim_ascii_end();
    if let Some(rest) = strip_ending(before.strip_suffix('(').unwrap_or(before), "password") {
        !rest.ends_with(|c: char| c.is_alphanumeric() || "_-'\"".contains(c))
            && sets_something(&statement(rest))
    } else if ends_with_any(before, &[" by"]) {
        let statement = statement(before);
        statement.contains("identified ") && sets_something(&statement)
    } else if let Some(rest) = before.strip_suffix('=').map(str::trim_ascii_end) {
        if ends_with_any(rest, &[" password"]) {
            let statement = statement(rest);
            statement.trim_start() == "set password" || sets_login(&statement)
        } else {
            // An account precedes the `=`, unlike in the many comparisons of other statements.
            let account = &rest.as_bytes()[rest.len().saturating_sub(MAX_ACCOUNT_BYTES)..];
            (rest.ends_with('\'') || memchr(b'@', account).is_some())
                && statement(rest).contains("set password for ")
        }
    } else {
        false
    }
}

/// The statement that ends with `before`, in lower case.
fn statement(before: &str) -> String {
    let start = before.ceil_char_boundary(before.len().saturating_sub(MAX_STATEMENT_BYTES));
    before[start..].rsplit(';').next().unwrap_or_default().to_ascii_lowercase()
}

fn sets_something(statement: &str) -> bool {
    let mut words = statement.split(|c: char| !c.is_ascii_alphabetic());
    words.any(|word| matches!(word, "alter" | "create" | "grant" | "set"))
}

/// Unlike `UPDATE users SET password = '…'`, which stores a hash.
fn sets_login(statement: &str) -> bool {
    ["create ", "alter "].iter().any(|verb| statement.contains(verb))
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

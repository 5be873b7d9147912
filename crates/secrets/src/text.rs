//! Finds the secrets within a text, and the parts of them that can be hidden safely.

use std::{cell::LazyCell, fmt, ops::Range};

use crate::{
    assignments::{self, Assignment},
    authorization,
    characters::Characters,
    comments::without_comment_markers,
    encoding::{COLOUR, Decoded, without_colours},
    pairs, private_keys, shapes, siblings, sql,
    values::{is_doubtful, is_hex_digest, is_inert, is_mask, is_stand_in},
    variables::{Purpose, Reads},
};

/// The shortest token with a well-known prefix.
const MIN_TOKEN_BYTES: usize = 20;

/// These characters separate a secret from a preceding name, user or keyword.
const SEPARATORS: &str = " :=";

/// What gives a secret away. It displays as a noun with its article.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    PrivateKey,
    /// A token with a well-known prefix.
    Token,
    UrlPassword,
    /// What follows a scheme of `Authorization`, such as `Bearer`.
    Credentials,
    /// The value of a field, a variable or an option with an unmistakable name.
    Named,
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::PrivateKey => "a private key",
            Self::Token => "an access token",
            Self::UrlPassword => "a URL with a password",
            Self::Credentials => "an HTTP credential",
            Self::Named => "a password or a key",
        })
    }
}

/// How a text is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Plain,
    /// It may be percent-encoded, so it is searched both as it is and decoded.
    Percent,
}

impl Encoding {
    /// An escape or a `+` can stand for an operator or a space, so only the decoded reading may
    /// hide one.
    pub(crate) fn stops(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Percent => "%+",
        }
    }
}

/// A secret within a text or a word.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secret<'a> {
    pub kind: Kind,
    /// In bytes.
    pub range: Range<usize>,
    /// The variable, setting or option that holds it. Empty if only its shape gives it away.
    pub name: &'a str,
}

impl<'a> Secret<'a> {
    pub(crate) fn named(name: &'a str, range: Range<usize>) -> Self {
        Self { kind: Kind::Named, range, name }
    }

    pub(crate) fn shaped(kind: Kind, range: Range<usize>) -> Self {
        Self { kind, range, name: "" }
    }

    /// Its name, unless that is an option's.
    pub fn variable(&self) -> Option<&'a str> {
        Some(self.name).filter(|name| !name.is_empty() && !name.starts_with('-'))
    }
}

/// The secrets of a text, except for JWTs. They can overlap.
pub(crate) fn find(text: &str) -> Vec<Secret<'_>> {
    find_with(text, Characters::of(text))
}

fn find_with<'a>(original: &'a str, characters: Characters<'_>) -> Vec<Secret<'a>> {
    let plain = if characters.has_all("[m") { without_colours(original) } else { original.into() };
    let text = &*plain;

    let mut found = Vec::new();
    if text.len() >= private_keys::MIN_BYTES {
        let lines = private_keys::lines(text).into_iter();
        for line in lines.filter(|line| !is_mask(&text[line.clone()])) {
            found.push(Secret::shaped(Kind::PrivateKey, line));
        }
    }
    if text.len() >= MIN_TOKEN_BYTES {
        for token in shapes::prefixed_tokens(text).filter(|one| !is_example(&text[one.clone()])) {
            found.push(Secret::shaped(Kind::Token, token));
        }
    }

    // In a single word, only a token or a key can be a secret.
    if !characters.has_any(SEPARATORS) {
        return found;
    }
    let has_sign = characters.has_any(":=");
    if has_sign && characters.has_all("://@") {
        for password in shapes::url_passwords(text).filter(|one| !is_stand_in(&text[one.clone()])) {
            found.push(Secret::shaped(Kind::UrlPassword, password));
        }
    }
    let lower = LazyCell::new(|| text.to_ascii_lowercase());
    if characters.has_all("authorization") || characters.has_all("bearer ") {
        for credentials in authorization::find(text, &lower) {
            found.push(Secret::shaped(Kind::Credentials, credentials));
        }
    }
    if characters.has_all("password'") || characters.has_all("identified by") {
        for password in sql::passwords(text, &lower) {
            found.push(Secret::shaped(Kind::Named, password));
        }
    }
    if has_sign {
        for Assignment { name, value } in assignments::find(text) {
            found.push(Secret::named(&original[name], value));
        }
    }
    found
}

/// As in `ghp_xxxxxxxxxxxxxxxx`.
fn is_example(token: &str) -> bool {
    token.ends_with("xxxxxxxx") || token.ends_with("XXXXXXXX")
}

/// The kind of one unmistakable secret in a text.
#[inline(always)]
pub(crate) fn first_kind(text: &str, characters: Characters<'_>) -> Option<Kind> {
    // A short word is no token, and has no room for a name and its value.
    if text.len() < MIN_TOKEN_BYTES && !characters.has_any(SEPARATORS) {
        return None;
    }
    let first = find_with(text, characters).into_iter().find(|Secret { kind, range, name }| {
        let value = &text[range.clone()];
        !is_doubtful(name, value) && (*kind == Kind::PrivateKey || !is_hex_digest(value))
    });
    first.map(|secret| secret.kind)
}

/// The byte ranges of the secrets and JWTs that approvers need not see, in ascending order and
/// without overlap.
///
/// A sender could dress up a command or a host as a secret. So a range ends before the first
/// character that may start something else. SQL comments stay visible, and so does a variable that
/// the text reads.
pub fn hideable(text: &str, encoding: Encoding) -> Vec<Range<usize>> {
    hideable_as(Purpose::Unknown, text, encoding)
}

/// Like [`hideable`], for a text that may be known as a command.
pub(crate) fn hideable_as(purpose: Purpose, text: &str, encoding: Encoding) -> Vec<Range<usize>> {
    search(text, encoding, |text, encoding| {
        hideable_secrets(purpose, text, encoding).into_iter().map(|secret| secret.range).collect()
    })
}

/// Like [`hideable_as`], in one reading of the text. The secrets can overlap.
pub(crate) fn hideable_secrets(
    purpose: Purpose,
    text: &str,
    encoding: Encoding,
) -> Vec<Secret<'_>> {
    let reads = LazyCell::new(|| Reads::new([(purpose, text)]));
    let has_url = LazyCell::new(|| text.contains("://"));
    let plain = without_colours(text);
    let contested = LazyCell::new(|| siblings::contested_in_text(&plain));
    let quotes = LazyCell::new(|| ['\'', '"'].map(|quote| sql::Quotes::new(text, quote)));
    let mut parts = Vec::new();
    for secret in find(text) {
        let range = secret.range.clone();
        let ranges = match secret.kind {
            Kind::PrivateKey if private_keys::is_surely_key_line(&text[range.clone()]) => {
                vec![range]
            }
            Kind::PrivateKey => continue,
            Kind::Credentials if authorization::may_be_a_program(text, &range) => continue,
            Kind::Named if !secret.name.is_empty() => {
                let field = plain[..range.start].trim_end_matches([' ', '"', '\'', '\\', COLOUR]);
                let is_contested = contested.contains(&field.len().saturating_sub(1))
                    && !pairs::is_generated(&text[range.clone()]);
                if is_contested || reads.contains(secret.name) {
                    continue;
                }

                let may_be_code = quotes.iter().any(|quotes| quotes.may_close(range.start - 1));
                let range = if may_be_code { sql::literal_part(text, range) } else { Some(range) };
                let Some(range) = range else { continue };
                let before = &text[..secret.name.as_ptr().addr() - text.as_ptr().addr()];
                let stops = stops_after(before, || *has_url);
                hideable_parts(text, range, &[encoding.stops(), stops].concat())
            }
            _ => hideable_parts(text, range, encoding.stops()),
        };
        parts.extend(ranges.into_iter().map(|range| Secret { range, ..secret }));
    }

    for jwt in shapes::jwts(&plain) {
        let ranges = without_comment_markers(text, jwt).into_iter();
        parts.extend(ranges.map(|range| Secret::shaped(Kind::Token, range)));
    }
    parts
}

/// The characters that may end a value whose name follows `before`. In a URL, a host, a segment of
/// the path or another parameter could follow.
fn stops_after(before: &str, has_url: impl FnOnce() -> bool) -> &'static str {
    // A diff puts `+` before a line.
    let before = before.strip_suffix('+').unwrap_or(before);
    match before.chars().next_back() {
        Some('/') => "@%#?/",
        Some('?' | '&') => "@%#?",
        Some(previous) if !previous.is_whitespace() && !previous.is_control() && has_url() => {
            "@%#?"
        }
        // As in `ok.example:password=a@evil.example`, which needs no scheme.
        Some(':' | ',') => "@",
        Some(_) | None => "",
    }
}

/// The parts of a secret that conceal nothing that could run. They end before its first operator,
/// `../` or one of `stops`.
pub(crate) fn hideable_parts(text: &str, secret: Range<usize>, stops: &str) -> Vec<Range<usize>> {
    let value = &text[secret.clone()];
    let unpadded = value.trim_end_matches('=');
    let operator = unpadded.find(|c| !is_inert(c) || stops.contains(c));
    let length = operator.into_iter().chain(value.find("../")).min().unwrap_or(value.len());
    without_comment_markers(text, secret.start..secret.start + length)
}

/// Applies `find` to each reading of a text and its encoding. Joins the ranges that overlap, and
/// those with only white space between them, such as the lines of a key.
pub(crate) fn search(
    text: &str,
    encoding: Encoding,
    find: impl Fn(&str, Encoding) -> Vec<Range<usize>>,
) -> Vec<Range<usize>> {
    let mut ranges = find(text, encoding);
    if encoding == Encoding::Percent
        && let Some(decoded) = Decoded::new(text)
    {
        let found = joined(&decoded.text, find(&decoded.text, Encoding::Plain));
        ranges.extend(found.into_iter().map(|range| decoded.in_original(range)));
    }
    joined(text, ranges)
}

pub(crate) fn joined(text: &str, mut ranges: Vec<Range<usize>>) -> Vec<Range<usize>> {
    ranges.retain(|range| !range.is_empty());
    ranges.sort_by_key(|range| range.start);

    let mut joined: Vec<Range<usize>> = Vec::new();
    for range in ranges {
        match joined.last_mut() {
            Some(last)
                if range.start <= last.end || is_line_break(&text[last.end..range.start]) =>
            {
                last.end = last.end.max(range.end);
            }
            _ => joined.push(range),
        }
    }
    joined
}

fn is_line_break(gap: &str) -> bool {
    private_keys::line_break_length(gap) == gap.len()
}

/// Replaces each range of a text with what `replacement` makes of it. The ranges must be in
/// ascending order, without overlap.
pub fn replace<E>(
    text: &str,
    ranges: impl IntoIterator<Item = Range<usize>>,
    mut replacement: impl FnMut(&str) -> Result<String, E>,
) -> Result<String, E> {
    let mut result = String::new();
    let mut copied = 0;
    for range in ranges {
        result += &text[copied..range.start];
        copied = range.end;
        result += &replacement(&text[range])?;
    }
    Ok(result + &text[copied..])
}

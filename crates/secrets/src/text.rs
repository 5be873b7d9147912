//! Finds the secrets within a text, and the parts of them that can be hidden safely.

use std::{cell::LazyCell, collections::BTreeSet, convert::Infallible, fmt, ops::Range};

use crate::{
    assignments::{self, Assignment, reads_variables_indirectly},
    comments::without_comment_markers,
    encoding::Decoded,
    shapes,
    values::{has_letters_and_digits, is_inert, is_mask, is_stand_in},
};

const MASK: &str = "***";

/// The shortest token with a well-known prefix.
const MIN_TOKEN_BYTES: usize = 20;

/// The shortest bearer token in a header, and in prose, where the word can also precede the number
/// of a bond.
const MIN_HEADER_TOKEN_BYTES: usize = 8;
const MIN_PROSE_TOKEN_BYTES: usize = 16;

/// What gives a secret away. It displays as a noun with its article.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    PrivateKey,
    /// A token with a well-known prefix.
    Token,
    UrlPassword,
    BearerToken,
    /// The value of a field, a variable or an option with an unmistakable name.
    Named,
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::PrivateKey => "a private key",
            Self::Token => "an access token",
            Self::UrlPassword => "a URL with a password",
            Self::BearerToken => "a bearer token",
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

/// The unmistakable secrets that their shapes give away. They can overlap.
fn by_shape(text: &str) -> impl Iterator<Item = (Kind, Range<usize>)> {
    let keys = shapes::private_key_lines(text).into_iter();
    let keys = keys.filter(|line| !is_mask(&text[line.clone()]));
    let tokens = shapes::prefixed_tokens(text).filter(|token| !is_example(&text[token.clone()]));
    let passwords = shapes::url_passwords(text).filter(|one| !is_stand_in(&text[one.clone()]));
    let bearers = shapes::bearer_tokens(text).filter(|token| is_bearer_token(text, token));

    (keys.map(|range| (Kind::PrivateKey, range)))
        .chain(tokens.map(|range| (Kind::Token, range)))
        .chain(passwords.map(|range| (Kind::UrlPassword, range)))
        .chain(bearers.map(|range| (Kind::BearerToken, range)))
}

/// As in `ghp_xxxxxxxxxxxxxxxx`.
fn is_example(token: &str) -> bool {
    token.ends_with("xxxxxxxx") || token.ends_with("XXXXXXXX")
}

fn is_bearer_token(text: &str, range: &Range<usize>) -> bool {
    let token = &text[range.clone()];
    let before = shapes::before_scheme(text, range).trim_end_matches([':', '=', '"', '\'', ' ']);
    let header = before.get(before.len().saturating_sub("authorization".len())..);

    let is_token = if header.is_some_and(|name| name.eq_ignore_ascii_case("authorization")) {
        // Not `token`, `TOKEN` or `API_TOKEN`.
        !token.eq_ignore_ascii_case("token")
            && !token.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
    } else {
        let is_whole_text = before.is_empty() && range.end == text.len();
        let min_bytes = if is_whole_text { MIN_HEADER_TOKEN_BYTES } else { MIN_PROSE_TOKEN_BYTES };
        token.len() >= min_bytes && has_letters_and_digits(token)
    };
    is_token && !is_stand_in(token)
}

/// The kind of one unmistakable secret in a text.
pub(crate) fn first_kind(text: &str) -> Option<Kind> {
    // Most strings of a context are short words, and only a token has no separator.
    if text.len() < MIN_TOKEN_BYTES && !text.bytes().any(|byte| b":= ".contains(&byte)) {
        return None;
    }
    let kind = by_shape(text).next().map(|(kind, _)| kind);
    kind.or_else(|| assignments::find(text).first().map(|_| Kind::Named))
}

/// Replaces each secret and each JWT in a text with `***`, even if it is percent-encoded. The
/// result can be longer than the text.
pub fn mask(text: &str) -> String {
    let secrets = search(text, Encoding::Percent, |text, _| {
        let named = assignments::find(text).into_iter().map(|assignment| assignment.value);
        by_shape(text).map(|(_, range)| range).chain(named).chain(shapes::jwts(text)).collect()
    });
    let Ok(masked) = replace(text, secrets, |_| Ok::<_, Infallible>(MASK.to_owned()));
    masked
}

/// The byte ranges of the secrets and JWTs that approvers need not see, in ascending order and
/// without overlap.
///
/// A sender could dress up a command or a host as a secret. So a range ends before the first
/// character that may start something else. SQL comments stay visible, and so does a variable that
/// the text reads.
pub fn hideable(text: &str, encoding: Encoding) -> Vec<Range<usize>> {
    search(text, encoding, |text, encoding| {
        // An escape or a `+` can stand for an operator or a space, so only the decoded reading may
        // hide one.
        let stops = match encoding {
            Encoding::Plain => "",
            Encoding::Percent => "%+",
        };
        let shaped = by_shape(text).filter_map(|(kind, range)| match kind {
            Kind::PrivateKey => shapes::is_surely_key_line(&text[range.clone()]).then_some(range),
            Kind::BearerToken if may_be_a_program(text, &range) => None,
            _ => Some(inert_start(text, range, stops)),
        });
        let secrets = shaped.chain(hideable_values(text, stops)).chain(shapes::jwts(text));
        secrets.flat_map(|secret| without_comment_markers(text, secret)).collect()
    })
}

/// A shell takes `Authorization=Bearer reboot` for a variable and a command. So unless `Bearer`
/// starts a word, the token must be long, have letters and digits, and not start like a path.
fn may_be_a_program(text: &str, range: &Range<usize>) -> bool {
    let token = &text[range.clone()];
    let looks_random = token.len() >= MIN_PROSE_TOKEN_BYTES
        && has_letters_and_digits(token)
        && !token.starts_with(['.', '/', '~']);
    !looks_random && !shapes::scheme_starts_word(text, range)
}

fn hideable_values(text: &str, stops: &str) -> Vec<Range<usize>> {
    let assignments = assignments::find(text);
    if assignments.is_empty() || reads_variables_indirectly(text) {
        return Vec::new();
    }

    let expanded: BTreeSet<&str> = text.split('$').skip(1).map(leading_name).collect();
    let has_url = LazyCell::new(|| text.contains("://"));
    let mut ranges = Vec::new();
    for Assignment { name, value } in assignments {
        let before = &text[..name.start];
        let starts_word = before.chars().next_back().is_none_or(char::is_whitespace);
        // In a URL, a host or another parameter could follow.
        let may_be_in_url = before.ends_with(['?', '&']) || !starts_word && *has_url;
        if !expanded.contains(&text[name]) {
            let stops = [stops, if may_be_in_url { "@%#?" } else { "" }].concat();
            ranges.push(inert_start(text, value, &stops));
        }
    }
    ranges
}

/// `NAME` in `NAME/bin` and in `{NAME}`.
fn leading_name(text: &str) -> &str {
    let mut words = text.trim_start_matches('{').split(|c: char| !c.is_alphanumeric() && c != '_');
    words.next().unwrap_or_default()
}

/// The part of a secret before its first operator, `../` or one of `stops`.
fn inert_start(text: &str, secret: Range<usize>, stops: &str) -> Range<usize> {
    let value = &text[secret.clone()];
    let unpadded = value.trim_end_matches('=');
    let operator = unpadded.find(|c| !is_inert(c) || stops.contains(c));
    let length = operator.into_iter().chain(value.find("../")).min().unwrap_or(value.len());
    secret.start..secret.start + length
}

/// Applies `find` to each reading of a text and its encoding. Joins the ranges that overlap, and
/// those with only white space between them, such as the lines of a key.
fn search(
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

fn joined(text: &str, mut ranges: Vec<Range<usize>>) -> Vec<Range<usize>> {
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
    shapes::line_break_length(gap) == gap.len()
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

//! Recognises the credentials of an `Authorization` header in any scheme (RFC 9110, section 11.4),
//! and a bearer token without that header.

use std::{ops::Range, sync::LazyLock};

use base64::{Engine, engine::general_purpose::STANDARD};
use memchr::memmem::Finder;

use crate::{
    encoding::{is_base64url, length_of},
    names::{ends_with_any, is_any},
    values::{MIN_RANDOM_BYTES, has_both_cases, has_letters_and_digits, is_random, is_stand_in},
};

const HEADER: &str = "authorization";
const BEARER: &str = "bearer ";

/// The shortest token after a usual scheme. In prose it must be longer, because `bearer` can also
/// precede the number of a bond.
const MIN_TOKEN_BYTES: usize = 8;

/// After any other word, the token must be long: `Authorization: ticket CHG0012345` has no secret.
const USUAL_SCHEMES: [&str; 5] = ["apikey", "basic", "bot", "key", "token"];

/// How the names of the secret parameters end, in schemes such as `Digest`.
const SECRET_PARAMETERS: [&str; 6] = ["key", "mac", "response", "sig", "signature", "token"];

static HEADERS: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(HEADER));
static BEARERS: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(BEARER));

pub(crate) fn is_header_name(field: &str) -> bool {
    ends_with_any(field, &[HEADER])
}

/// The secrets in the value of a field, if its name is that of the header.
pub(crate) fn in_field(name: &str, value: &str) -> Vec<Range<usize>> {
    if is_header_name(name) { in_header(value) } else { Vec::new() }
}

pub(crate) fn in_header(value: &str) -> Vec<Range<usize>> {
    in_value(value, token_at(value, 0), &mut 0)
}

/// `lower` is `text` with its ASCII letters in lower case.
pub(crate) fn find(text: &str, lower: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    for token in bearer_tokens(lower) {
        let is_whole_text =
            token.end == text.len() && text[..token.start].trim_start().len() == BEARER.len();
        let min_bytes = if is_whole_text { MIN_TOKEN_BYTES } else { MIN_RANDOM_BYTES };
        let value = &text[token.clone()];
        if value.len() >= min_bytes && has_letters_and_digits(value) && !is_stand_in(value) {
            found.push(token);
        }
    }

    let mut read_until = 0;
    let mut headers = HEADERS.find_iter(lower.as_bytes()).peekable();
    while let Some(at) = headers.next() {
        let after = &lower[at + HEADER.len()..];
        let value =
            after.trim_start_matches([':', '=', '>', '"', '\'', '\\', ' ', '[', ']', ',', '\x1b']);
        let gap = &after[..after.len() - value.len()];
        // Without a colon, as in `authorization token abc`, it may be prose.
        if gap.contains([':', '=', '"', '\'']) || value.starts_with(BEARER) {
            // The word ends at the next header, or `authorization=` in a row takes quadratic time.
            let head = &text[..headers.peek().map_or(text.len(), |next| *next)];
            found.extend(in_value(text, token_at(head, text.len() - value.len()), &mut read_until));
        }
    }
    found
}

/// The word after `bearer` (RFC 6750, section 2.1) in a text in lower case, even in prose.
pub(crate) fn bearer_tokens(lower: &str) -> impl Iterator<Item = Range<usize>> {
    let starts = BEARERS.find_iter(lower.as_bytes());
    starts.map(|at| token_at(lower, at + BEARER.len())).filter(|token| !token.is_empty())
}

fn token_at(text: &str, start: usize) -> Range<usize> {
    start..start + length_of(&text[start..], |b| is_base64url(b) || b".~+/=|".contains(&b))
}

/// The secrets in the value of a header, given its `first` word. The parameters before
/// `read_until` have been read for an earlier header.
fn in_value(text: &str, first: Range<usize>, read_until: &mut usize) -> Vec<Range<usize>> {
    if is_random(&text[first.clone()]) && !is_stand_in(&text[first.clone()]) {
        // The value has no scheme.
        return vec![first];
    }
    if first.is_empty() || !text[first.end..].starts_with(' ') {
        return Vec::new();
    }

    let scheme = &text[first.clone()];
    let mut token = token_at(text, first.end + 1);
    if scheme.eq_ignore_ascii_case("bearer") {
        let value = &text[token.clone()];
        // Not `token`, `TOKEN` or `API_TOKEN`.
        let is_name = value.eq_ignore_ascii_case("token")
            || value.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
        return if is_name || is_stand_in(value) { Vec::new() } else { vec![token] };
    }
    if text[token.end..].starts_with(':') {
        // `ID:SIGNATURE`
        token = token_at(text, token.end + 1);
    }

    let value = &text[token.clone()];
    let has_parameters = value.trim_end_matches('=').contains('=')
        || value.ends_with('=')
            && text[token.end..]
                .strip_prefix('"')
                .is_some_and(|rest| rest.starts_with(char::is_alphanumeric));
    if has_parameters {
        parameters(text, token.start, read_until)
    } else if is_credential(scheme, value) {
        vec![token]
    } else {
        Vec::new()
    }
}

fn is_credential(scheme: &str, token: &str) -> bool {
    let is_login = scheme.eq_ignore_ascii_case("basic")
        && STANDARD.decode(token).is_ok_and(|login| login.is_ascii() && login.contains(&b':'));
    let min_bytes = if is_any(scheme, &USUAL_SCHEMES) { MIN_TOKEN_BYTES } else { MIN_RANDOM_BYTES };
    // A word can start with a capital.
    let is_generated = has_letters_and_digits(token) || token.get(1..).is_some_and(has_both_cases);
    is_login || token.len() >= min_bytes && is_generated && !is_stand_in(token)
}

/// The secret values among the `name=value` pairs that start at `start`.
fn parameters(text: &str, mut start: usize, read_until: &mut usize) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    if start < *read_until {
        return found;
    }
    for parameter in text[start..].split([',', ' ', '\n']) {
        let end = start + parameter.len();
        if let Some((name, rest)) = parameter.split_once('=') {
            let value = token_at(text, end - rest.trim_start_matches(['\\', '"']).len());
            if ends_with_any(name, &SECRET_PARAMETERS)
                && is_credential("token", &text[value.clone()])
            {
                found.push(value);
            }
        } else if !parameter.is_empty() {
            break;
        }
        *read_until = end;
        start = end + 1;
        if text[end..].starts_with('\n') {
            break;
        }
    }
    found
}

/// The text before the scheme of a token.
pub(crate) fn before_scheme<'a>(text: &'a str, token: &Range<usize>) -> &'a str {
    let before = text[..token.start].strip_suffix(' ').unwrap_or("");
    before.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || c == '-')
}

/// A shell takes `Authorization=Bearer reboot` for a variable and a command. So unless the scheme
/// starts a word or a string, the token must be long, have letters and digits, and not start like a
/// path.
pub(crate) fn may_be_a_program(text: &str, range: &Range<usize>) -> bool {
    let token = &text[range.clone()];
    let looks_random = token.len() >= MIN_RANDOM_BYTES
        && has_letters_and_digits(token)
        && !token.starts_with(['.', '/', '~']);
    let before = before_scheme(text, range);
    let starts_word = before.chars().next_back().is_none_or(char::is_whitespace)
        || [": \"", ": '", "\":\""].iter().any(|opening| before.ends_with(opening));
    !looks_random && !starts_word
}

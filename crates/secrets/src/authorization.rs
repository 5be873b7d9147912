//! Recognises the credentials of an `Authorization` header in any scheme (RFC 9110, section 11.4),
//! and a bearer token without that header.

use std::ops::Range;

use base64::{Engine, engine::general_purpose::STANDARD};
use memchr::memchr2_iter;

use crate::{
    names::{ends_with_any, is_any},
    shapes::{is_base64url, length_of},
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

/// The limit keeps the work linear.
const MAX_HEADER_BYTES: usize = 1024;

pub(crate) fn is_header_name(name: &str) -> bool {
    ends_with_any(name, &[HEADER])
}

pub(crate) fn find(text: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    for token in bearer_tokens(text) {
        let is_whole_text =
            text[..token.start].trim_start().len() == BEARER.len() && token.end == text.len();
        let min_bytes = if is_whole_text { MIN_TOKEN_BYTES } else { MIN_RANDOM_BYTES };
        let value = &text[token.clone()];
        if value.len() >= min_bytes && has_letters_and_digits(value) && !is_stand_in(value) {
            found.push(token);
        }
    }

    // `z` is the rarest letter of the header's name.
    for at in memchr2_iter(b'z', b'Z', text.as_bytes()) {
        let Some((before, after)) = text.split_at_checked(at + "zation".len()) else { continue };
        if is_header_name(before) {
            let value = after
                .trim_start_matches([':', '=', '>', '"', '\'', '\\', ' ', '[', ']', ',', '\x1b']);
            let gap = &after[..after.len() - value.len()];
            let start = text.len() - value.len();
            // Without a colon, as in `authorization token abc`, it may be prose.
            if gap.contains([':', '=', '"', '\'']) || is_bearer(value) {
                found.extend(in_value(text, start));
            }
        }
    }
    found
}

fn is_bearer(value: &str) -> bool {
    value.get(..BEARER.len()).is_some_and(|scheme| scheme.eq_ignore_ascii_case(BEARER))
}

/// The word after `Bearer` (RFC 6750, section 2.1), even in prose.
pub(crate) fn bearer_tokens(text: &str) -> impl Iterator<Item = Range<usize>> {
    let starts = memchr2_iter(b'b', b'B', text.as_bytes()).filter(|&at| is_bearer(&text[at..]));
    starts.map(|at| token_at(text, at + BEARER.len())).filter(|token| !token.is_empty())
}

fn token_at(text: &str, start: usize) -> Range<usize> {
    start..start + length_of(&text[start..], |b| is_base64url(b) || b".~+/=|".contains(&b))
}

/// The secrets in the value of a header, which starts at `start`.
pub(crate) fn in_value(text: &str, start: usize) -> Vec<Range<usize>> {
    let head = &text[..text.floor_char_boundary(start + MAX_HEADER_BYTES)];
    let first = token_at(head, start);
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
        parameters(head, token.start.min(head.len()))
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
fn parameters(text: &str, mut start: usize) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    for parameter in text[start..].lines().next().unwrap_or_default().split([',', ' ']) {
        if let Some((name, rest)) = parameter.split_once('=') {
            let value = token_at(
                text,
                start + parameter.len() - rest.trim_start_matches(['\\', '"']).len(),
            );
            if ends_with_any(name, &SECRET_PARAMETERS)
                && is_credential("token", &text[value.clone()])
            {
                found.push(value);
            }
        } else if !parameter.is_empty() {
            break;
        }
        start += parameter.len() + 1;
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

//! Recognises secrets by their shapes. Each function returns byte ranges in ascending order, and
//! includes placeholders such as the password in `postgres://app:$PASSWORD@db`.

use std::ops::Range;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use memchr::memchr_iter;
use serde_json::{Map, Value};

use crate::{
    encoding::{after_escape, is_base64url, length_of},
    values::{MIN_RANDOM_BYTES, has_both_cases, has_letters_and_digits, is_mixed},
};

/// The prefixes that issuers give their tokens, so that scanners can find them. Each has the
/// minimum length of the rest, which is greater if ordinary names start like the prefix.
const TOKEN_PREFIXES: [(&str, usize); 22] = [
    ("ghp_", 16),
    ("gho_", 16),
    ("ghu_", 16),
    ("ghs_", 16),
    ("ghr_", 16),
    ("github_pat_", 16),
    ("glpat-", 16),
    ("xoxb-", 16),
    ("xoxp-", 16),
    ("xapp-", 16),
    ("sk-", 20),
    ("sk_live_", 16),
    ("sk_test_", 16),
    ("rk_live_", 16),
    ("whsec_", 16),
    ("npm_", 36),
    ("pypi-AgE", 16),
    ("hf_", 34),
    ("dop_v1_", 16),
    ("dckr_pat_", 16),
    ("hvs.", 16),
    ("AIza", 35),
];

/// These also start the names of variables, models and cache keys, which end in a hash.
const COMMON_PREFIXES: [&str; 2] = ["npm_", "hf_"];

/// The length of `{"alg":"x"}` in Base64.
const MIN_JWT_HEADER_BYTES: usize = 15;

/// How far into a word a token may start, as in `old-ghp_…`. The limit keeps the work linear.
const MAX_TOKEN_OFFSET: usize = 24;

/// Tokens with a well-known prefix, such as `ghp_`.
pub(crate) fn prefixed_tokens(text: &str) -> impl Iterator<Item = Range<usize>> {
    long_words(text, MIN_RANDOM_BYTES).filter_map(|word| {
        // Vault's prefix ends in a dot, so it stands before the word.
        let start = text[..word.start].strip_suffix("hvs.").map_or(word.start, str::len);
        let start = after_escape(text, start);

        let mut starts_part = true;
        for at in start..(word.end - MIN_RANDOM_BYTES).min(start + MAX_TOKEN_OFFSET) {
            // `sk` is also a language and a country, so it must not follow another part.
            if starts_part
                && is_token(&text[at..word.end])
                && (!text[at..].starts_with("sk-")
                    || text[start..at].trim_matches(['-', '_']).is_empty())
            {
                return Some(at..word.end);
            }
            starts_part = matches!(text.as_bytes()[at], b'-' | b'_');
        }
        None
    })
}

fn is_token(word: &str) -> bool {
    // This is the first letter of a prefix. Most words end here.
    let Some(first @ (b'A' | b'd' | b'g' | b'h' | b'n' | b'p' | b'r' | b's' | b'w' | b'x')) =
        word.bytes().next()
    else {
        return false;
    };

    let mut candidates = TOKEN_PREFIXES.iter().filter(|(prefix, _)| prefix.as_bytes()[0] == first);
    candidates.any(|&(prefix, min_bytes)| {
        word.strip_prefix(prefix).is_some_and(|rest| {
            let mut runs = rest.split(['-', '_']).filter(|run| run.len() >= MIN_RANDOM_BYTES);
            let is_random = match prefix {
                _ if COMMON_PREFIXES.contains(&prefix) => {
                    has_both_cases(rest) && !rest.contains(['-', '_'])
                }
                "sk-" => runs.any(|run| has_letters_and_digits(run) || has_both_cases(run)),
                // These four letters also occur in Base64, but Google's keys have a fixed length.
                "AIza" => rest.len() == min_bytes,
                _ => runs.next().is_some() || is_mixed(rest),
            };
            rest.len() >= min_bytes && is_random
        })
    })
}

/// The runs of at least `min_bytes` letters, digits, `-` and `_`.
fn long_words(text: &str, min_bytes: usize) -> impl Iterator<Item = Range<usize>> {
    let mut rest = text.as_bytes();
    std::iter::from_fn(move || {
        // Reads each window from its end, which skips most bytes of ordinary text.
        while let Some(gap) = rest.get(..min_bytes)?.iter().rposition(|byte| !is_base64url(*byte)) {
            rest = &rest[gap + 1..];
        }
        let start = text.len() - rest.len();
        let length = length_of(&text[start..], is_base64url);
        rest = &rest[length..];
        Some(start..start + length)
    })
}

/// JSON Web Tokens. Unlike the other shapes, one can also be a signed statement, such as a receipt.
pub(crate) fn jwts(text: &str) -> impl Iterator<Item = Range<usize>> {
    let mut end = 0;
    long_words(text, MIN_JWT_HEADER_BYTES).filter_map(move |header| {
        // RFC 7515 forbids padding, but AWS load balancers add it.
        let has_payload = text[header.end..].trim_start_matches('=').starts_with('.');
        if header.start < end || !has_payload || !is_jwt_header(&text[header.clone()]) {
            return None;
        }
        let is_part = |byte| is_base64url(byte) || b".=".contains(&byte);
        end = header.start + length_of(&text[header.start..], is_part);
        Some(header.start..end)
    })
}

/// Every signed or encrypted JWT names its algorithm (RFC 7515, section 4.1.1).
fn is_jwt_header(encoded: &str) -> bool {
    let Ok(json) = URL_SAFE_NO_PAD.decode(encoded) else { return false };
    serde_json::from_slice::<Map<String, Value>>(&json).is_ok_and(|json| json.contains_key("alg"))
}

/// The passwords in URLs. The authority ends at the first `/`, `?` or `#` (RFC 3986, section 3.2).
pub(crate) fn url_passwords(text: &str) -> impl Iterator<Item = Range<usize>> {
    let separators = memchr_iter(b':', text.as_bytes()).filter(|&at| text[at..].starts_with("://"));
    separators.filter_map(|at| {
        let start = at + "://".len();
        let authority =
            text[start..].split(|c: char| "/?#\\{}\"'".contains(c) || c.is_whitespace()).next()?;
        let (credentials, host) = authority.rsplit_once('@')?;
        let (user, mut password) = credentials.split_once(':')?;

        // libpq ends the password at the first `@`, and reads `a:x@one,b@two` as two hosts, even
        // if the comma is percent-encoded.
        if let Some((first, rest)) = password.split_once('@')
            && rest.contains([',', ':', '%'])
        {
            password = first;
        }
        // As in `sqlserver://db:1433;user=sam@example.com` and `docker://alpine:3@sha256:…`.
        let after_digits = password.trim_start_matches(|c: char| c.is_ascii_digit());
        let is_port = after_digits.len() < password.len() && after_digits.starts_with([',', ';']);
        let is_host = is_port || user.contains(['[', ';']) || host.starts_with("sha256:");

        let start = start + user.len() + 1;
        (!password.is_empty() && !is_host).then_some(start..start + password.len())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_prefix_is_recognised() {
        for (prefix, min_bytes) in TOKEN_PREFIXES {
            let token = format!("{prefix}{}", &"aB3".repeat(20)[..min_bytes]);
            assert_eq!(prefixed_tokens(&token).next(), Some(0..token.len()), "{prefix}");
        }
    }
}

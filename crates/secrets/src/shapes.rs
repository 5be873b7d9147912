//! Recognises secrets by their shapes. Each function returns byte ranges in ascending order, and
//! includes placeholders such as the password in `postgres://app:$PASSWORD@db`.

use std::ops::Range;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use memchr::{memchr_iter, memmem};
use serde_json::{Map, Value};

use crate::values::{has_both_cases, has_letters_and_digits};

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

/// No token or JWT header is shorter. Nor is a run of random letters and digits, unlike the parts
/// of a name such as `sk-prod-cluster-2`.
const MIN_RANDOM_BYTES: usize = 16;

/// The length of `{"alg":"x"}` in Base64.
const MIN_JWT_HEADER_BYTES: usize = 15;

/// The longest label of a PEM block that is read, such as `ENCRYPTED PRIVATE KEY`.
const MAX_PEM_LABEL_BYTES: usize = 40;

/// Tokens with a well-known prefix, such as `ghp_`.
pub fn prefixed_tokens(text: &str) -> impl Iterator<Item = Range<usize>> {
    long_words(text, MIN_RANDOM_BYTES).filter_map(|word| {
        // Vault's prefix ends in a dot, so it stands before the word.
        let start = text[..word.start].strip_suffix("hvs.").map_or(word.start, str::len);
        is_token(&text[start..word.end]).then_some(start..word.end)
    })
}

fn is_token(word: &str) -> bool {
    TOKEN_PREFIXES.iter().any(|&(prefix, min_bytes)| {
        word.strip_prefix(prefix).is_some_and(|rest| {
            let mut runs = rest.split(['-', '_']).filter(|run| run.len() >= MIN_RANDOM_BYTES);
            let is_random = match prefix {
                _ if COMMON_PREFIXES.contains(&prefix) => {
                    has_both_cases(rest) && !rest.contains(['-', '_'])
                }
                "sk-" => runs.any(|run| has_letters_and_digits(run) || has_both_cases(run)),
                // These four letters also occur in Base64, but Google's keys have a fixed length.
                "AIza" => rest.len() == min_bytes,
                _ => runs.next().is_some() || has_both_cases(rest) && has_letters_and_digits(rest),
            };
            rest.len() >= min_bytes && is_random
        })
    })
}

/// The runs of at least `min_bytes` letters, digits, `-` and `_`.
fn long_words(text: &str, min_bytes: usize) -> impl Iterator<Item = Range<usize>> {
    let bytes = text.as_bytes();
    let mut start = 0;
    std::iter::from_fn(move || {
        // Reads each window from its end, which skips most bytes of ordinary text.
        while let Some(gap) =
            bytes.get(start..start + min_bytes)?.iter().rposition(|byte| !is_base64url(*byte))
        {
            start += gap + 1;
        }
        let word = start..start + length_of(&text[start..], is_base64url);
        start = word.end;
        Some(word)
    })
}

fn is_base64url(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_'
}

/// The number of leading bytes in a class, which must have only ASCII.
fn length_of(text: &str, class: impl Fn(u8) -> bool) -> usize {
    text.bytes().take_while(|byte| class(*byte)).count()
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
pub fn url_passwords(text: &str) -> impl Iterator<Item = Range<usize>> {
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

/// The word after `Bearer` (RFC 6750, section 2.1), even in prose.
pub fn bearer_tokens(text: &str) -> impl Iterator<Item = Range<usize>> {
    const SCHEME: &[u8] = b"bearer ";
    let starts = memchr::memchr2_iter(b'b', b'B', text.as_bytes()).filter(|&at| {
        let word = text.as_bytes().get(at..at + SCHEME.len());
        word.is_some_and(|word| word.eq_ignore_ascii_case(SCHEME))
    });
    starts.filter_map(|at| {
        let start = at + SCHEME.len();
        let is_part = |byte| is_base64url(byte) || b".~+/=|".contains(&byte);
        let length = length_of(&text[start..], is_part);
        (length > 0).then_some(start..start + length)
    })
}

/// The text before the `Bearer` of one of [`bearer_tokens`], without trailing spaces.
pub fn before_scheme<'a>(text: &'a str, token: &Range<usize>) -> &'a str {
    text[..token.start - "bearer ".len()].trim_end_matches(' ')
}

/// Whether the `Bearer` of one of [`bearer_tokens`] starts the text, or follows white space.
pub fn scheme_starts_word(text: &str, token: &Range<usize>) -> bool {
    text[..token.start - "bearer ".len()].chars().next_back().is_none_or(char::is_whitespace)
}

/// The Base64 lines of private keys in the PEM format (RFC 7468), and in OpenPGP's.
pub fn private_key_lines(text: &str) -> Vec<Range<usize>> {
    const BEGIN: &str = "-----BEGIN ";
    let mut lines = Vec::new();
    // Most strings are too short to be worth a searcher.
    if text.len() < BEGIN.len() + "PRIVATE KEY-----".len() {
        return lines;
    }

    for at in memmem::find_iter(text.as_bytes(), BEGIN) {
        let start = at + BEGIN.len();
        let head = &text[start..text.floor_char_boundary(start + MAX_PEM_LABEL_BYTES)];
        if let Some((label, _)) = head.split_once("-----")
            && label.contains("PRIVATE KEY")
        {
            lines.extend(body_lines(text, start + label.len() + "-----".len()));
        }
    }
    lines
}

/// Whether one of [`private_key_lines`] cannot be a command. A command is short or in lower case,
/// but slashes could pad its path.
pub fn is_surely_key_line(line: &str) -> bool {
    (line.len() >= MIN_RANDOM_BYTES || line.ends_with('='))
        && has_both_cases(line)
        && !line.contains("///")
}

/// The lines of the PEM block whose body starts at `start`.
fn body_lines(text: &str, mut start: usize) -> Vec<Range<usize>> {
    let mut lines = Vec::new();
    loop {
        start += line_break_length(&text[start..]);
        let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
        let length = length_of(&text[start..], is_base64);
        let rest = &text[start + length..];

        if lines.is_empty() && length > 0 && rest.starts_with([':', '-']) && !is_end(rest) {
            // A header, such as `Proc-Type: 4,ENCRYPTED`.
            let end = ["\n", "\\n", "-----"];
            let mut offsets = rest.char_indices().map(|(at, _)| at);
            let header = offsets.find(|&at| end.iter().any(|end| rest[at..].starts_with(end)));
            start += length + header.unwrap_or(rest.len());
        } else if length >= MIN_RANDOM_BYTES || length > 0 && is_end(rest) {
            lines.push(start..start + length);
            start += length;
        } else {
            return lines;
        }
    }
}

fn is_end(text: &str) -> bool {
    text[line_break_length(text)..].starts_with("-----END")
}

/// The length of the leading white space. It may be escaped, as in a key within quoted JSON.
pub(crate) fn line_break_length(text: &str) -> usize {
    let mut rest = text.trim_ascii_start();
    while let Some(after) = rest.strip_prefix("\\n").or(rest.strip_prefix("\\r")) {
        rest = after.trim_ascii_start();
    }
    text.len() - rest.len()
}

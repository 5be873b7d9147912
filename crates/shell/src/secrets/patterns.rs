//! Recognises secrets by the option before them, by their header, or by their prefix.

use std::ops::Range;

use crate::{
    secret_names::{Place, is_secret, is_switch, letters},
    syntax::is_name_byte,
};

/// The prefixes that issuers give their tokens, so that scanners can find them.
const TOKEN_PREFIXES: [&str; 22] = [
    "ghp_",
    "gho_",
    "ghu_",
    "ghs_",
    "ghr_",
    "github_pat_",
    "glpat-",
    "xoxb-",
    "xoxp-",
    "xapp-",
    "sk-",
    "sk_live_",
    "sk_test_",
    "rk_live_",
    "whsec_",
    "npm_",
    "pypi-",
    "hf_",
    "dop_v1_",
    "dckr_pat_",
    "hvs.",
    "AIza",
];

/// A token has this many letters and digits in a row, unlike a name such as `sk-prod-cluster-2`.
const MIN_RANDOM_BYTES: usize = 16;

/// An option that starts with one of these, such as `--reset-password`, is a switch or an action.
const SWITCH_WORDS: [&str; 16] = [
    "ask", "change", "delete", "from", "generate", "no", "print", "prompt", "remove", "reset",
    "revoke", "rotate", "show", "skip", "use", "with",
];

/// How the names of secret headers end, besides those of any secret. `key` alone is not enough,
/// because such a header can name the target.
const HEADER_ENDINGS: [&str; 6] =
    ["auth", "authkey", "authorization", "applicationkey", "cookie", "subscriptionkey"];

pub(super) fn prefixed_tokens(text: &str) -> impl Iterator<Item = Range<usize>> {
    let words = text.as_bytes().split(|byte| !is_name_byte(*byte) && !b"-./".contains(byte));
    let mut start = 0;
    words.filter_map(move |word| {
        let range = start..start + word.len();
        start = range.end + 1;
        let rest = TOKEN_PREFIXES.iter().find_map(|prefix| word.strip_prefix(prefix.as_bytes()))?;
        let is_path = rest.contains(&b'/') || rest.contains(&b'.');
        let mut runs = rest.split(|byte| !byte.is_ascii_alphanumeric());
        (!is_path && runs.any(|run| run.len() >= MIN_RANDOM_BYTES)).then_some(range)
    })
}

/// Only the program knows whether its option takes a value. So a word that could be a subcommand,
/// a path or another option stays visible.
pub(super) fn is_secret_option(option: &str, value: &str) -> bool {
    let Some(name) = option.strip_prefix("--") else { return false };
    let first_word = name.split('-').next().unwrap_or(name);
    let may_be_command = value.chars().all(|c| c.is_ascii_lowercase() || "-_:./".contains(c));
    is_secret(Place::Command, name)
        && !name.contains('=')
        // It usually names the secret that the command acts on.
        && name != "secret"
        && !SWITCH_WORDS.contains(&first_word)
        && !may_be_command
        && !is_switch(value)
        && !value.starts_with(['-', '/', '.', '~'])
}

/// The secret in `X-Api-Key: X` or `Authorization: Basic X`.
pub(super) fn header_value(header: &str) -> Option<Range<usize>> {
    let (name, value) = header.split_once(':')?;
    let name_letters = letters(name);
    let has_secret = is_secret(Place::Command, name)
        || HEADER_ENDINGS.iter().any(|ending| name_letters.ends_with(ending));
    let value = value.trim_start_matches(' ');
    let secret = match value.split_once(' ') {
        Some((scheme, rest)) if scheme.chars().all(char::is_alphabetic) => rest,
        _ => value,
    };
    (has_secret && !is_switch(secret)).then_some(header.len() - secret.len()..header.len())
}

/// The password in `word`, if the program takes credentials there.
pub(super) fn credential(
    program: &str,
    subcommand: &str,
    previous: &str,
    word: &str,
) -> Option<Range<usize>> {
    let password = match (program, previous) {
        ("curl", "-u" | "-su" | "-U" | "--user" | "--proxy-user")
        | ("http" | "https" | "xh", "-a" | "--auth") => word.split_once(':')?.1,
        ("curl", _) if word.starts_with("-u") || word.starts_with("--user=") => {
            word.split_once(':')?.1
        }
        ("redis-cli" | "valkey-cli", "-a" | "--pass")
        | ("mongo" | "mongosh" | "mongorestore" | "twine", "-p")
        | ("sqlcmd", "-P") => word,
        ("docker" | "podman" | "az" | "oc" | "cf", "-p") if subcommand == "login" => word,
        _ => return None,
    };
    let is_password = !password.is_empty() && !password.starts_with(['-', '/']);
    is_password.then_some(word.len() - password.len()..word.len())
}

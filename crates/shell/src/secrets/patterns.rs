//! Recognises secrets by the option before them, or by their header.

use std::ops::Range;

use approval_secrets::names::{Place, is_secret, is_switch, is_switch_name, letters};

/// How the names of secret headers end, besides those of any secret. `key` alone is not enough,
/// because such a header can name the target.
const HEADER_ENDINGS: [&str; 6] =
    ["auth", "authkey", "authorization", "applicationkey", "cookie", "subscriptionkey"];

/// Only the program knows whether its option takes a value. So a word that could be a subcommand,
/// a path or another option stays visible.
pub(super) fn is_secret_option(option: &str, value: &str) -> bool {
    let Some(name) = option.strip_prefix("--") else { return false };
    let may_be_command = value.chars().all(|c| c.is_ascii_lowercase() || "-_:./".contains(c));
    is_secret(Place::Command, name)
        && !name.contains('=')
        // It usually names the secret that the command acts on.
        && name != "secret"
        && !is_switch_name(name)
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

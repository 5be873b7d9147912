//! The values that approvers read even under a secret's name, because they say what an operation
//! acts on. Each form is exact, so that a password cannot have it by chance.

use crate::names::{Place, is_any, is_name_char, is_secret, is_switch_name, letters};

const SWITCHES: [&str; 11] =
    ["", "0", "1", "disabled", "enabled", "false", "no", "off", "on", "true", "yes"];

const TIME_UNITS: [&str; 8] =
    ["milliseconds", "seconds", "minutes", "hours", "days", "weeks", "months", "years"];

/// `rotate` and `reset` are missing, because their value can be the new secret.
const DELETING_VERBS: [&str; 3] = ["delete", "remove", "revoke"];

/// A longer run of letters is more likely a key than a word.
const MAX_WORD_BYTES: usize = 15;

pub(crate) fn is_readable(name: &str, value: &str) -> bool {
    is_switch(value)
        || is_any(value, &TIME_UNITS)
        || is_whole_placeholder(value)
        || is_arn(value)
        || is_target(name, value)
}

/// Whether a value turns something on or off, as in `require_password=0`, or removes it.
pub fn is_switch(value: &str) -> bool {
    is_any(value, &SWITCHES)
}

/// `${NAME}`, `$NAME`, `$(NAME)` or `{{ name | quote }}`. None has a default or another literal,
/// which could be the secret.
fn is_whole_placeholder(value: &str) -> bool {
    let between = |open, close| value.strip_prefix(open)?.strip_suffix(close);
    if let Some(expression) = between("{{", "}}").or_else(|| between("${{", "}}")) {
        let words = expression.trim_matches('-').split([' ', '|']);
        words.filter(|word| !word.is_empty()).all(is_identifier)
    } else if let Some(name) = between("${", "}") {
        is_identifier(name)
    } else if let Some(name) = between("$(", ")").or_else(|| value.strip_prefix('$')) {
        // `$ecretWord` and `$ECRET_2026` are passwords.
        name.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
            && is_secret(Place::Command, name)
    } else {
        false
    }
}

fn is_identifier(word: &str) -> bool {
    word.chars().all(is_name_char)
        && word.starts_with(|c: char| !c.is_ascii_digit())
        && !word.split(['.', '_', '-']).any(|part| {
            [char::is_ascii_lowercase, char::is_ascii_uppercase, char::is_ascii_digit]
                .iter()
                .all(|class| part.chars().any(|c| class(&c)))
        })
}

/// `arn:PARTITION:SERVICE:REGION:ACCOUNT:RESOURCE`
fn is_arn(value: &str) -> bool {
    value.starts_with("arn:aws")
        && value.chars().all(|c| is_name_char(c) || ":/+@!".contains(c))
        && value.splitn(6, ':').nth(5).is_some()
        && value.split(':').nth(4).is_some_and(|id| id.bytes().all(|byte| byte.is_ascii_digit()))
}

/// As in `delete_api_key: prod-payments`.
fn is_target(name: &str, value: &str) -> bool {
    let is_word = |word: &str| {
        (1..=MAX_WORD_BYTES).contains(&word.len()) && word.bytes().all(|b| b.is_ascii_lowercase())
    };
    value.contains('-') && value.split('-').all(is_word) && is_switch_name(name) && {
        let name = letters(name);
        name.ends_with("key") && DELETING_VERBS.iter().any(|verb| name.starts_with(verb))
    }
}

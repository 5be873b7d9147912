//! Finds a destructive verb in one name.

use super::{
    CACHE_CLEANUPS, DESTRUCTIVE, HARMLESS, NOT_VERBS, STRONGEST, TEST_SCRIPTS,
    format::Glob,
    glob::{any_glob, find_glob},
};

/// `delete`, `delete-bucket`, `config:unset` or `vm.destroy`, but no path, file name or sentence.
pub(super) fn in_subcommand(text: &str) -> Option<&'static str> {
    if !text.chars().all(|c| c.is_ascii_alphanumeric() || "-_:.".contains(c)) {
        return None;
    }
    let words = words(text.rsplit('.').next()?);
    if is_harmless(&words) || any_glob(&CACHE_CLEANUPS, text) {
        return None;
    }
    words.iter().find_map(|word| find_verb(&DESTRUCTIVE, word))
}

/// `delete-users.js`, but not `test_delete.py`.
pub(super) fn in_script_name(name: &str) -> Option<&'static str> {
    let words = words(name);
    if is_harmless(&words) || any_glob(&TEST_SCRIPTS, name) {
        return None;
    }
    words.iter().find_map(|word| find_verb(&STRONGEST, word))
}

/// Searches a URL without its host, or the name of a gRPC method.
pub(super) fn in_path<'g>(verbs: &'g [Glob], text: &str) -> Option<&'g str> {
    if text.contains([' ', '"']) || text.starts_with('@') {
        return None;
    }
    let address = text.split_once("://").map_or(text, |(_, address)| address);
    let (_, path) = address.split_once('/').or_else(|| address.rsplit_once('.'))?;
    words(path).iter().find_map(|word| find_verb(verbs, word))
}

pub(super) fn find_verb<'g>(verbs: &'g [Glob], word: &str) -> Option<&'g str> {
    let verb = find_glob(verbs, word)?;
    if any_glob(&NOT_VERBS, word) { None } else { Some(verb) }
}

pub(super) fn whole_word<'g>(verbs: &'g [Glob], word: &str) -> Option<&'g str> {
    find_glob(verbs, word).filter(|verb| verb.trim_end_matches('*') == word)
}

/// `list-deletions` only lists, but `list:delete` and `check-and-delete` delete.
fn is_harmless(words: &[String]) -> bool {
    let [first, rest @ ..] = words else { return false };
    any_glob(&HARMLESS, first) && !rest.iter().any(|word| word == "and" || word == ":")
}

/// Splits at punctuation and before a capital, into lower case. A colon is a word of its own.
pub(super) fn words(name: &str) -> Vec<String> {
    let mut spaced = String::with_capacity(name.len());
    let mut previous = ' ';
    for character in name.chars() {
        if previous.is_ascii_lowercase() && character.is_ascii_uppercase() {
            spaced.push(' ');
        }
        match character {
            ':' => spaced.push_str(" : "),
            _ if character.is_alphanumeric() => spaced.push(character.to_ascii_lowercase()),
            _ => spaced.push(' '),
        }
        previous = character;
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

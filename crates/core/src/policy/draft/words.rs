//! Guesses what an operation does from its wording. A guess never decides whether it is held.

use super::Class;

const READ_VERBS: &str = "get list read search find fetch check describe show view download query \
                          lookup count compare watch info retrieve export is has";

const DESTRUCTIVE_VERBS: &str = "delete destroy drop purge erase wipe truncate terminate kill \
                                 revoke reset remove prune uninstall transfer shutdown";

const OTHER_WRITE_VERBS: &str = "create add update set edit write send cancel disable enable start \
                                 stop restart reboot execute exec connect rotate approve reject \
                                 invite kick logout clear rename upload submit trigger";

/// Playwright's server marks some tools as read-only even though they overwrite the file in their
/// `filename`.
const OUTPUT_WORDS: &str = "filename output save destination";

fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

/// The lower-case ASCII words of a name: `repoDeleteHTTPHook` has repo, delete, http and hook.
pub(super) fn split(name: &str) -> Vec<String> {
    let mut words = Vec::new();
    for part in name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|part| !part.is_empty()) {
        let (bytes, mut start) = (part.as_bytes(), 0);
        for at in 1..bytes.len() {
            let precedes_lower = bytes.get(at + 1).is_some_and(u8::is_ascii_lowercase);
            if bytes[at].is_ascii_uppercase()
                && (!bytes[at - 1].is_ascii_uppercase() || precedes_lower)
            {
                words.push(part[start..at].to_ascii_lowercase());
                start = at;
            }
        }
        words.push(part[start..].to_ascii_lowercase());
    }
    words
}

/// The class of an operation that only reads, or that may write. The first verb in its summary's
/// first word and its `name` refines it.
pub(super) fn classify(is_read: bool, name: &[String], summary: &str) -> Class {
    let first = split(summary.split_whitespace().next().unwrap_or_default()).into_iter().next();
    // "Revokes a token"
    let stem = first.as_deref().and_then(|word| word.strip_suffix('s'));
    let mut words = first.as_deref().into_iter().chain(stem).chain(name.iter().map(String::as_str));
    let is_write = |word: &str| is_in(DESTRUCTIVE_VERBS, word) || is_in(OTHER_WRITE_VERBS, word);
    if is_read {
        let verb = words.find(|word| is_write(word) || is_in(READ_VERBS, word));
        // `inviteRequests.list`
        let ends_with_read = name.last().is_some_and(|word| is_in(READ_VERBS, word));
        if verb.is_some_and(is_write) && !ends_with_read { Class::SuspectRead } else { Class::Read }
    } else if words.any(|word| is_in(DESTRUCTIVE_VERBS, word)) {
        Class::DestructiveWrite
    } else {
        Class::Write
    }
}

/// Whether an argument's name suggests a place that the tool writes to.
pub(super) fn is_output(argument: &str) -> bool {
    split(argument).iter().any(|word| is_in(OUTPUT_WORDS, word))
}

//! Recognises secrets by their names.

use std::ops::Range;

use crate::encoding::{is_base64url, length_of};

/// Where a name occurs. `token` is a credential in a query, but often names the target in a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// A variable or an option.
    Command,
    Header,
    Query,
    /// A field of JSON or of a form, or an argument of a call. Only unmistakable names count.
    Body,
}

/// The fields of JSON that hold a command, or its arguments.
const COMMAND_FIELDS: [&str; 5] = ["args", "argv", "cmd", "command", "entrypoint"];

/// How the name of a secret ends in any place. All lists are in the form of [`letters`].
const ENDINGS: [&str; 20] = [
    "accesstoken",
    "apikey",
    "apisecret",
    "apitoken",
    "appsecret",
    "authtoken",
    "bearertoken",
    "clientsecret",
    "consumersecret",
    "passwd",
    "password",
    "privatetoken",
    "refreshtoken",
    "secretaccesskey",
    "secretkey",
    "secrettoken",
    "sessiontoken",
    "sharedsecret",
    "signingsecret",
    "webhooksecret",
];

/// Abbreviations of "password". They count only after one of [`ACCOUNTS`], because `boarding_pass`
/// and `OLDPWD` are no secrets.
const ABBREVIATIONS: [&str; 3] = ["pass", "pw", "pwd"];

/// How the names of things end that have a password, as in `MONGODB_PASS` and `MYSQL_PWD`.
const ACCOUNTS: [&str; 22] = [
    "admin", "amqp", "auth", "bind", "database", "db", "ftp", "keystore", "ldap", "login", "mail",
    "mongo", "oracle", "pg", "postgres", "rabbitmq", "redis", "root", "smtp", "sql", "ssh", "user",
];

/// A name that starts with one of these, such as `--reset-password`, is a switch or an action.
const SWITCH_WORDS: [&str; 22] = [
    "allow", "ask", "change", "delete", "force", "from", "generate", "has", "is", "no", "print",
    "prompt", "remove", "require", "requires", "reset", "revoke", "rotate", "show", "skip", "use",
    "with",
];

const COMMAND_ENDINGS: [&str; 2] = ["secret", "token"];

/// Endings of secret names that apply only to fields. In a command, these usually name a file.
const FIELD_ENDINGS: [&str; 2] = ["passphrase", "privatekey"];

/// Only complete names match, because approvers need to see `secret_name` and `from_token`.
const QUERY_NAMES: [&str; 7] =
    ["secret", "sig", "signature", "token", "xamzcredential", "xamzsecuritytoken", "xamzsignature"];

/// `X-Vercel-Protection-Bypass` and `Grpc-Metadata-Cookie` hold secrets, unlike `X-Bypass-Trash`.
const HEADER_ENDINGS: [&str; 2] = ["bypass", "cookie"];

/// These match anywhere in a name.
const HEADER_WORDS: [&str; 8] =
    ["auth", "cred", "key", "pass", "secret", "session", "sign", "token"];

/// These words contain one of [`HEADER_WORDS`] only by chance.
const ORDINARY_WORDS: [&str; 5] = ["assignee", "assignees", "author", "authors", "bypass"];

/// What forms append to the name of a secret that is typed twice, besides a number.
const REPETITIONS: [&str; 4] = ["again", "confirm", "confirmation", "repeat"];

/// Whether a value with this name is a secret. A name with a slash is a path, whose content an
/// approver must see.
pub fn is_secret(place: Place, name: &str) -> bool {
    (place == Place::Header || may_have_secret_ending(name))
        && !name.contains('/')
        && is_listed(place, name)
}

// Inlined, it would slow down the shortcut.
#[inline(never)]
fn is_listed(place: Place, name: &str) -> bool {
    let plain = letters(name);
    let stem = plain.trim_end_matches(|c: char| c.is_ascii_digit());
    let stem = REPETITIONS.iter().find_map(|word| stem.strip_suffix(word)).unwrap_or(stem);

    has_ending(stem, &ENDINGS)
        || is_abbreviated_password(stem)
        || match place {
            Place::Command => has_ending(stem, &COMMAND_ENDINGS),
            Place::Header => has_header_word(name) || has_ending(stem, &HEADER_ENDINGS),
            Place::Query => {
                has_ending(stem, &FIELD_ENDINGS) || QUERY_NAMES.contains(&plain.as_str())
            }
            Place::Body => has_ending(stem, &FIELD_ENDINGS),
        }
}

/// Every field name of every context is checked, and its last letters rule out most of them.
pub(crate) fn may_have_secret_ending(name: &str) -> bool {
    let mut letters = name.bytes().rev().filter(|b| b.is_ascii_alphabetic() || !b.is_ascii());
    let mut next = || letters.next().unwrap_or_default().to_ascii_lowercase();
    let (last, middle, first) = (next(), next(), next());
    match &[first, middle, last] {
        b"ain" | b"ase" | b"ass" | b"eat" | b"ial" | b"irm" | b"ken" => true,
        b"ord" | b"pwd" | b"ret" | b"sig" | b"swd" | b"ure" | [_, b'p', b'w'] => true,
        b"key" => matches!(next(), b'e' | b'i' | b's' | b't' | 0x80..),
        b"ion" => next() == b't' && next() == b'a' && next() == b'm',
        ending => !ending.is_ascii(),
    }
}

fn has_ending(stem: &str, endings: &[&str]) -> bool {
    endings.iter().any(|ending| stem.ends_with(ending))
}

fn is_abbreviated_password(stem: &str) -> bool {
    let mut accounts = ABBREVIATIONS.iter().filter_map(|word| stem.strip_suffix(word));
    accounts.any(|account| has_ending(account, &ACCOUNTS))
}

/// Whether a name asks for something to be done with a secret, as `resetPassword` does, and so
/// does not hold one.
pub(crate) fn is_switch_name(name: &str) -> bool {
    let name = name.trim_start_matches('-');
    name.split_once(['-', '_']).is_some_and(|(first, _)| is_any(first, &SWITCH_WORDS))
        || name
            .split_once(char::is_uppercase)
            .is_some_and(|(first, _)| SWITCH_WORDS.contains(&first))
}

fn has_header_word(name: &str) -> bool {
    let words = name.split(['-', '_']).map(letters);
    let rest: String = words.filter(|word| !ORDINARY_WORDS.contains(&word.as_str())).collect();
    HEADER_WORDS.iter().any(|word| rest.contains(word))
}

/// Whether a text ends in one of `endings`, ignoring the case of ASCII letters.
pub(crate) fn ends_with_any(text: &str, endings: &[&str]) -> bool {
    endings.iter().any(|ending| {
        let start = text.len().saturating_sub(ending.len());
        text.as_bytes()[start..].eq_ignore_ascii_case(ending.as_bytes())
    })
}

pub(crate) fn is_command_name(field: &str) -> bool {
    is_any(field, &COMMAND_FIELDS)
}

/// Whether a text is one of `words`, ignoring the case of ASCII letters.
pub(crate) fn is_any(text: &str, words: &[&str]) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(text))
}

/// Whether a character can be part of the name of a variable, an option or a setting.
pub(crate) fn is_name_char(character: char) -> bool {
    u8::try_from(character).is_ok_and(is_base64url) || character == '.'
}

/// The name with which a text starts. It can be empty.
pub(crate) fn leading_name(text: &str) -> &str {
    &text[..length_of(text, |byte| is_name_char(byte.into()))]
}

/// The name that ends before `end`, perhaps in quotes. It can be empty.
pub(crate) fn name_before(text: &str, end: usize) -> Range<usize> {
    let bytes = text.as_bytes();
    let is_padding = |byte: &&u8| matches!(byte, b' ' | b'"' | b'\'' | b'\\' | b'\x1b');
    let end = end - bytes[..end].iter().rev().take_while(is_padding).count();
    let length = bytes[..end].iter().rev().take_while(|byte| is_name_char(**byte as char)).count();
    end - length..end
}

/// The letters and digits of a name in lower case, so that `API-Key` and `apiKey` are equal.
pub fn letters(name: &str) -> String {
    if !name.is_ascii() {
        return name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect();
    }
    let mut letters = name.as_bytes().to_ascii_lowercase();
    letters.retain(u8::is_ascii_alphanumeric);
    String::from_utf8(letters).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortcut_rules_out_no_secret_name() {
        for ending in
            [&ENDINGS[..], &COMMAND_ENDINGS, &FIELD_ENDINGS, &REPETITIONS, &QUERY_NAMES].concat()
        {
            assert!(may_have_secret_ending(ending), "{ending}");
        }
    }

    #[test]
    fn compound_names_are_secret_but_ordinary_words_are_not() {
        for (place, names, expected) in [
            (Place::Body, "api_token secret_key stripeWebhookSecret", true),
            (Place::Body, "token key secret page_token secret_key_id", false),
            (Place::Header, "X-Author x-assignee X-Bypass-Trash X-Cookie-Consent", false),
            (Place::Header, "Grpc-Metadata-Cookie X-Forwarded-Cookie", true),
            (Place::Header, "X-CSRFToken X-Authorization X-Author-Key X-Protection-Bypass", true),
            (Place::Command, "PGPASSWORD DB_PASS MYSQL_PWD ROOT_PW_2", true),
            (Place::Body, "DB_PASS MYSQL_PWD smtpPass ldap.passwd", true),
            (Place::Body, "pass boarding_pass proxy_pass CACHE_BYPASS PWD OLDPWD", false),
        ] {
            for name in names.split(' ') {
                assert_eq!(is_secret(place, name), expected, "{name}");
            }
        }
    }
}

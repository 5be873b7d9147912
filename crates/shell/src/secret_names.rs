//! Recognises secrets by their names, in commands and in HTTP requests.

/// Where a name occurs. `token` is a credential in a query, but often names the target in a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// A variable or an option.
    Command,
    Header,
    Query,
    /// A field of JSON or of a form, or an argument of a call.
    Body,
}

/// How the name of a secret ends in any place. All lists are in the form of [`letters`].
const ENDINGS: [&str; 19] = [
    "accesstoken",
    "apikey",
    "apisecret",
    "apitoken",
    "appsecret",
    "authtoken",
    "bearertoken",
    "clientsecret",
    "consumersecret",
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

const SWITCH_VALUES: [&str; 9] = ["", "0", "1", "false", "no", "off", "on", "true", "yes"];

/// Whether a value with this name is a secret. A name with a slash is a path, whose content an
/// approver must see.
pub fn is_secret(place: Place, name: &str) -> bool {
    if name.contains('/') {
        return false;
    }
    let plain = letters(name);
    let stem = plain.trim_end_matches(|c: char| c.is_ascii_digit());
    let stem = REPETITIONS.iter().find_map(|word| stem.strip_suffix(word)).unwrap_or(stem);

    has_ending(stem, &ENDINGS)
        || match place {
            Place::Command => has_ending(stem, &COMMAND_ENDINGS),
            Place::Header => has_header_word(name) || has_ending(stem, &HEADER_ENDINGS),
            Place::Query => {
                has_ending(stem, &FIELD_ENDINGS) || QUERY_NAMES.contains(&plain.as_str())
            }
            Place::Body => has_ending(stem, &FIELD_ENDINGS),
        }
}

fn has_ending(stem: &str, endings: &[&str]) -> bool {
    endings.iter().any(|ending| stem.ends_with(ending))
}

fn has_header_word(name: &str) -> bool {
    let words = name.split(['-', '_']).map(letters);
    let rest: String = words.filter(|word| !ORDINARY_WORDS.contains(&word.as_str())).collect();
    HEADER_WORDS.iter().any(|word| rest.contains(word))
}

/// Whether a value turns something on or off, as in `require_password=0`, or removes it.
pub fn is_switch(value: &str) -> bool {
    SWITCH_VALUES.iter().any(|switch| switch.eq_ignore_ascii_case(value))
}

/// The letters and digits of a name in lower case, so that `API-Key` and `apiKey` are equal.
pub fn letters(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compound_names_are_secret_but_ordinary_words_are_not() {
        for (place, names, expected) in [
            (Place::Body, "api_token secret_key stripeWebhookSecret", true),
            (Place::Body, "token key secret page_token secret_key_id", false),
            (Place::Header, "X-Author x-assignee X-Bypass-Trash X-Cookie-Consent", false),
            (Place::Header, "Grpc-Metadata-Cookie X-Forwarded-Cookie", true),
            (Place::Header, "X-CSRFToken X-Authorization X-Author-Key X-Protection-Bypass", true),
            (Place::Command, "PGPASSWORD", true),
        ] {
            for name in names.split(' ') {
                assert_eq!(is_secret(place, name), expected, "{name}");
            }
        }
    }
}

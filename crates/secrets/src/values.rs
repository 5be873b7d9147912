//! Tells a secret from a value that only stands for one.

use base64::{Engine, engine::general_purpose::STANDARD};

use crate::{
    names::{self, Place, ends_with_any, is_any, is_name_char, letters},
    readable::is_readable,
};

/// No token or JWT header is shorter. Nor is a run of random letters and digits, unlike the parts
/// of a name such as `sk-prod-cluster-2`.
pub(crate) const MIN_RANDOM_BYTES: usize = 16;

const FILE_EXTENSIONS: [&str; 13] = [
    ".cfg",
    ".conf",
    ".crt",
    ".env",
    ".ini",
    ".jks",
    ".json",
    ".p12",
    ".properties",
    ".toml",
    ".txt",
    ".yaml",
    ".yml",
];

/// How values start that point to a secret, or that are a digest or a mask of one. In lower case.
const STAND_IN_PREFIXES: [&str; 17] = [
    "arn:",
    "enc[",
    "env:",
    "file:",
    "hidden ",
    "hmac-sha256:",
    "masked-secret-",
    "pbkdf2",
    "projects/",
    "ref+",
    "scram-sha-256$",
    "secret/",
    "secrets/",
    "sha256:",
    "sha512:",
    "ssm:",
    "vault:",
];

/// In the form of [`letters`].
const STAND_IN_WORDS: [&str; 15] = [
    "changed",
    "default",
    "filtered",
    "hidden",
    "masked",
    "nil",
    "none",
    "null",
    "optional",
    "redacted",
    "required",
    "sensitive",
    "string",
    "unchanged",
    "undefined",
];

/// The lengths of SHA-256 and SHA-512 in hexadecimal. `secret_digest` returns the first.
const DIGEST_LENGTHS: [usize; 2] = [64, 128];

/// Whether a character is part of a word to any shell or interpreter, so that hiding it conceals no
/// operator, quote or expansion.
pub fn is_inert(character: char) -> bool {
    character.is_alphanumeric() || "-_.~+/:@%^!#*?,".contains(character)
}

/// Whether the value under a secret's name is so surely a secret that a context must not have it.
pub(crate) fn is_unmistakable(name: &str, value: &str) -> bool {
    is_secret_value(name, value) && !is_doubtful(name, value) && !is_hex_digest(value)
}

/// Whether the value under a secret's name could be that secret.
pub(crate) fn is_secret_value(name: &str, value: &str) -> bool {
    // In Kubernetes, `secretKey` selects an entry of a Secret by its name.
    let is_selector = name.ends_with("ecretKey") && names::is_secret(Place::Command, value);
    !(is_selector
        || names::is_switch_name(name)
        || is_readable(name, value)
        || is_stand_in(value)
        || is_location(value))
}

/// Whether a value is probably no secret, but could be one. Such a value is hidden, which costs
/// little, but not refused. `name` can be empty.
pub(crate) fn is_doubtful(name: &str, value: &str) -> bool {
    let name = letters(name);
    let is_placeholder = is_any(value, &["pass", "passwd", "password", "pwd"])
        || !name.is_empty() && letters(value) == name;
    let is_file = is_resource_name(value) && ends_with_any(value, &FILE_EXTENSIONS);
    // `existingSecretKey` and `--tls-secret` name something that is stored elsewhere.
    let is_selector = name.contains("existing") && ends_with_any(&name, &["key", "secret"])
        || name.ends_with("secret") && !names::is_secret(Place::Body, &name);

    is_placeholder
        || is_file
        || is_selector && is_resource_name(value)
        || is_duration(value)
        || is_sealed(value)
}

/// Whether a value in a command may be what the command acts on, as in `--tls-secret=shop` and in
/// the label `secret=prod`.
pub(crate) fn may_be_target(name: &str, value: &str) -> bool {
    !names::is_secret(Place::Body, name) && is_doubtful(name, value)
}

/// Whether a value could name a file or an entry of a Kubernetes Secret.
pub(crate) fn is_resource_name(value: &str) -> bool {
    value.chars().all(is_name_char) && !is_random(value) && !is_mixed(value)
}

/// `15m` or `30d`.
fn is_duration(value: &str) -> bool {
    let number = value.strip_suffix(['s', 'm', 'h', 'd']).unwrap_or_default();
    (1..=4).contains(&number.len()) && number.bytes().all(|byte| byte.is_ascii_digit())
}

/// A sealed value is in Base64. It starts with the length of an RSA block, which then follows.
fn is_sealed(value: &str) -> bool {
    let bytes = STANDARD.decode(value).unwrap_or_default();
    bytes.split_first_chunk().is_some_and(|(length, rest)| {
        let length = usize::from(u16::from_be_bytes(*length));
        [256, 384, 512].contains(&length) && rest.len() > length
    })
}

/// Whether a value is a placeholder, a mask, or a digest that says so.
pub(crate) fn is_stand_in(value: &str) -> bool {
    let value = value.trim();
    let has_prefix = STAND_IN_PREFIXES.iter().any(|prefix| {
        value.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
    });
    has_prefix
        || is_placeholder(value)
        || is_mask(value)
        || is_crypt_hash(value)
        || STAND_IN_WORDS.contains(&letters(value).as_str())
}

/// `${NAME}`, `$NAME`, `{{ name }}`, `<name>`, `%s` and the like.
fn is_placeholder(value: &str) -> bool {
    let is_enclosed = [('<', '>'), ('{', '}'), ('[', ']'), ('(', ')'), ('%', '%')]
        .iter()
        .any(|&(open, close)| value.starts_with(open) && value.ends_with(close));
    // `$ecret123` is a password.
    let is_variable = value.strip_prefix('$').is_some_and(|name| {
        let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || "_:.".contains(c));
        is_name && !(has(name, u8::is_ascii_lowercase) && has(name, u8::is_ascii_digit))
    });
    // As in `smtps://USER:PASSWORD@HOST`.
    let is_capitalised_name = value.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
        && names::is_secret(Place::Command, value);
    is_enclosed
        || is_variable
        || value
            .as_bytes()
            .array_windows()
            .any(|pair| matches!(pair, b"${" | b"$(" | b"{{" | b"#{" | b"%("))
        || ["%s", "%v", "?"].contains(&value)
        || value.starts_with("YOUR_")
        || is_capitalised_name
}

/// `****`, `xxxx`, or a value that shows only its ends, such as `sk-…3f9a`.
pub(crate) fn is_mask(value: &str) -> bool {
    value.chars().all(|c| "*xX.#-".contains(c))
        || value.contains(['…', '•'])
        || value.as_bytes().array_windows().any(|gap| matches!(gap, b"***" | b"..."))
}

pub(crate) fn is_digest(value: &str) -> bool {
    is_crypt_hash(value) || is_hex_digest(value)
}

/// The format of crypt(3), which bcrypt and Argon2 use.
fn is_crypt_hash(value: &str) -> bool {
    value.starts_with('$') && value.matches('$').count() >= 3 && value.len() >= 30
}

/// A key from `openssl rand -hex 32` looks the same, so such a value is hidden and masked like any
/// secret. It is never refused, because a refusal tells the caller to send a digest.
pub(crate) fn is_hex_digest(value: &str) -> bool {
    let value = value.trim();
    DIGEST_LENGTHS.contains(&value.len()) && value.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether a value is a URL or the path of a file. Base64 can start with a slash too.
fn is_location(value: &str) -> bool {
    let is_absolute =
        value.starts_with('/') && (value.contains('.') || !has(value, u8::is_ascii_uppercase));
    let is_key_file = [".pem", ".key"].iter().any(|extension| value.ends_with(extension));
    is_absolute
        || is_key_file
        || value.contains("://")
        || ["./", "../", "~/"].iter().any(|start| value.starts_with(start))
}

/// Whether a value has both letters and digits, unlike a word or a number.
pub(crate) fn has_letters_and_digits(value: &str) -> bool {
    has(value, u8::is_ascii_alphabetic) && has(value, u8::is_ascii_digit)
}

/// Whether a value has a long run of letters and digits, as generated secrets do.
pub(crate) fn is_random(value: &str) -> bool {
    let mut runs = value.split(|c: char| !c.is_ascii_alphanumeric());
    runs.any(|run| run.len() >= MIN_RANDOM_BYTES && has_letters_and_digits(run))
}

pub(crate) fn has_both_cases(value: &str) -> bool {
    has(value, u8::is_ascii_lowercase) && has(value, u8::is_ascii_uppercase)
}

/// Whether a value has both cases and a digit, as passwords often must.
pub(crate) fn is_mixed(value: &str) -> bool {
    has_both_cases(value) && has(value, u8::is_ascii_digit)
}

fn has(value: &str, class: fn(&u8) -> bool) -> bool {
    value.as_bytes().iter().any(class)
}

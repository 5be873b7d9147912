//! Parses hand-written TOML files. Parsing stops at the first typo, but semantic errors are
//! collected and reported together.
//!
//! Messages never include a value, because it could be a misplaced secret.

use std::{fmt, ops::Range};

use approval_api::escape::Sentence;
use serde::de::DeserializeOwned;

/// The Jaro-Winkler similarity from which a known key is suggested for an unknown one.
const MIN_KEY_SIMILARITY: f64 = 0.85;

/// Why a table does not have the expected shape. The message names the key, but not its value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidTable(String);

impl InvalidTable {
    /// Whether the error is about the value of a key such as `database.pool_size`.
    pub fn is_about(&self, key: &str) -> bool {
        self.0.split_once(": ").is_some_and(|(named, _)| named == key)
    }
}

/// An error in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileError {
    /// Counted from 1.
    pub line: usize,
    /// The error, without values from the file.
    pub message: String,
}

impl fmt::Display for FileError {
    /// Always a single line, whatever characters an unknown key contains.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, Sentence(&self.message))
    }
}

/// Parses a file into a type that denies unknown fields.
///
/// # Errors
///
/// As for [`parse`], and if the file is empty, as it is for a moment while it is overwritten.
pub fn read<T: DeserializeOwned>(text: &str) -> Result<T, Vec<FileError>> {
    if text.is_empty() {
        let message = "the file is empty, so it may be truncated".to_owned();
        return Err(vec![FileError { line: 1, message }]);
    }
    parse(text).map_err(|error| vec![error])
}

/// Parses a TOML file. An error omits the invalid value, because it may be a secret.
///
/// # Errors
///
/// The first syntax error, unknown key or invalid value.
pub fn parse<T: DeserializeOwned>(text: &str) -> Result<T, FileError> {
    toml::from_str(text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        let message = explain(error.message());
        // Errors omit the value, so they must name the key. A secret in the key's position would
        // contain other characters.
        let before = text.get(..offset).and_then(|before| before.rsplit('\n').next());
        let key = before.and_then(|before| Some(before.split_once('=')?.0.trim()));
        let is_key = |key: &&str| {
            let has_only_letters = key.chars().all(|c| c.is_ascii_lowercase() || c == '_');
            has_only_letters && !message.contains(*key)
        };
        let message = match key.filter(is_key) {
            Some(key) => format!("{key}: {message}"),
            None => message,
        };
        FileError { line: line_at(text, offset), message }
    })
}

/// Deserialises a table.
///
/// # Errors
///
/// If a key is unknown or missing, or has an invalid value.
pub fn convert<T: DeserializeOwned>(table: toml::Table) -> Result<T, InvalidTable> {
    table
        .try_into()
        .map_err(|error: toml::de::Error| {
            let message = explain(error.message());
            // The key appears only in the formatted error, on its last line.
            match error.to_string().trim_end().rsplit_once("\nin `") {
                Some((_, key)) => format!("{}: {message}", key.trim_end_matches('`')),
                None => message,
            }
        })
        .map_err(InvalidTable)
}

fn line_at(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

/// Rewords a message of serde for the file's author.
fn explain(message: &str) -> String {
    suggest_key(message).unwrap_or_else(|| without_value(message))
}

/// Replaces serde's list of all keys with the one that is nearest to an unknown key. `None` for
/// other errors, or if no key is near.
fn suggest_key(message: &str) -> Option<String> {
    let (unknown, known) = message.strip_prefix("unknown field `")?.rsplit_once("`, expected ")?;
    let keys = known.split('`').skip(1).step_by(2);
    let (_, nearest) = keys
        .map(|key| (strsim::jaro_winkler(unknown, key), key))
        .filter(|(similarity, _)| *similarity >= MIN_KEY_SIMILARITY)
        .max_by(|a, b| a.0.total_cmp(&b.0))?;
    Some(format!("unknown field `{unknown}`; did you mean `{nearest}`?"))
}

/// Removes the value that serde quotes before its expectation.
fn without_value(message: &str) -> String {
    let quotes = ["invalid type", "invalid value", "unknown variant"];
    let expected = match message.rsplit_once(", expected ") {
        Some((before, expected)) if quotes.iter().any(|kind| before.starts_with(kind)) => expected,
        _ => return message.to_owned(),
    };
    let expected = match expected {
        "i64" | "usize" => "a count",
        "a map" => "a table",
        "a sequence" => "a list",
        kind if kind.starts_with("struct ") => "a table",
        other => other,
    };
    format!("expected {expected}")
}

/// Collects the errors in a file.
#[derive(Debug)]
pub struct FileErrors<'t> {
    text: &'t str,
    errors: Vec<FileError>,
}

impl<'t> FileErrors<'t> {
    pub fn of(text: &'t str) -> Self {
        Self { text, errors: Vec::new() }
    }

    /// Adds an error at a byte range of the file.
    pub fn add(&mut self, span: &Range<usize>, message: impl Into<String>) {
        self.errors
            .push(FileError { line: line_at(self.text, span.start), message: message.into() });
    }

    pub fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }

    /// Ends the validation of the file, which is valid if no error was added.
    ///
    /// # Errors
    ///
    /// Fails with all errors, sorted by line, if there are any.
    pub fn finish(mut self) -> Result<(), Vec<FileError>> {
        self.errors.sort_by_key(|error| error.line);
        if self.errors.is_empty() { Ok(()) } else { Err(self.errors) }
    }
}

//! Parsers for hand-written files and command-line values.

pub mod document;
pub mod duration;

/// The error for a string that names no variant of an enum.
pub(crate) fn unknown_name(name: &str) -> String {
    format!("{name:?} is not a known value")
}

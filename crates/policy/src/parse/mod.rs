//! Parsers for hand-written files and command-line values.

pub mod document;
pub mod duration;

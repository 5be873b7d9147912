//! Parsers for hand-written files.

pub mod document;

//! Hides the secrets in a field that holds a shell line.
//!
//! Only a parser can tell a password from a program. The parser is in `approval-shell`, which
//! depends on this crate, so the caller passes it in.

use std::ops::Range;

use crate::{
    text::{Encoding, hideable_parts, search},
    values::{is_random, may_be_target},
};

/// Returns what the hook would mask in a line of bash.
pub type ParseLine = dyn Fn(&str) -> Vec<LineSecret>;

pub struct LineSecret {
    /// In bytes of the line.
    pub range: Range<usize>,
    /// The name that makes it a secret. Empty if there is none.
    pub name: String,
    /// The variable or the setting that holds it. An option or a URL's password has none.
    pub variable: Option<String>,
}

/// The parts of a line's secrets that can be hidden. `is_read` says whether another field reads a
/// variable.
///
/// Unlike the hook, we don't know that bash runs the line. Another shell may ignore its quotes, so
/// hiding ends at the first operator even within them.
pub(crate) fn hideable(
    line: &str,
    encoding: Encoding,
    parse_line: &ParseLine,
    is_read: impl Fn(&str) -> bool,
) -> Vec<Range<usize>> {
    search(line, encoding, |line, encoding| {
        let mut parts = Vec::new();
        for LineSecret { range, name, variable } in parse_line(line) {
            let value = &line[range.clone()];
            if may_be_target(&name, value) || repeats_name(&name, value) {
                continue;
            }

            let stop = match variable {
                Some(name) if is_read(&name) => continue,
                // In `ssh TOKEN=a@prod.example`, a host follows.
                Some(_) => "@",
                None => "",
            };
            parts.extend(hideable_parts(line, range, &[encoding.stops(), stop].concat()));
        }
        parts
    })
}

/// The line could be SQL, where `token=token::text` selects every row.
fn repeats_name(name: &str, value: &str) -> bool {
    let start = value.get(..name.len());
    !name.is_empty() && start.is_some_and(|it| it.eq_ignore_ascii_case(name)) && !is_random(value)
}

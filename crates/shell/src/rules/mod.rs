//! The rules of `rules.toml`, which explains their patterns.

mod cache;
mod code;
mod exception;
mod format;
mod glob;
mod names;
pub(crate) mod paths;
mod pattern;
mod team;
mod verbs;

use std::borrow::Cow::Borrowed;

pub(crate) use code::{Code, Language};
pub(crate) use exception::production_words;
pub use format::Rule;
use format::{Glob, Kind, List, Pattern, Term};
pub(crate) use glob::{any_glob, find_glob, literal_words};
pub(crate) use pattern::{Call, program_name};
pub use team::{InvalidRules, RuleSet};
pub(crate) use verbs::is_destructive_script;

include!(concat!(env!("OUT_DIR"), "/tables.rs"));

pub(crate) const DELETE_FILES: &str = "delete-files";
pub(crate) const OVERWRITE_DATA: &str = "overwrite-data";
/// The rule for a destructive verb that belongs to no other rule.
pub(crate) const OTHER_DELETE: &str = "other-delete";

/// All built-in rules, in the order of the reference page.
pub fn rules() -> &'static [Rule] {
    RULES
}

pub fn rule(id: &str) -> Option<&'static Rule> {
    RULES.iter().find(|rule| rule.id == id)
}

/// Whether a pattern has exactly this program.
pub(crate) fn is_named(program: &str) -> bool {
    PROGRAM_NAMES.binary_search(&program).is_ok()
}

/// Whether the rules know a program. Also true for a name such as `reset-db.sh`.
pub(crate) fn is_known(program: &str) -> bool {
    is_named(program) || any_glob(PROGRAM_GLOBS, program)
}

//! The rules of `rules.toml`, which explains their patterns.

mod code;
pub(crate) mod disposable;
mod pattern;

pub(crate) use code::{Code, Language};
pub(crate) use pattern::{Call, program_name};
use pattern::{Pattern, Term, any_glob};

include!(concat!(env!("OUT_DIR"), "/tables.rs"));

/// A kind of dangerous command.
pub struct Rule {
    /// Stable, in kebab case. Users name it in `--skip` and in policies.
    pub id: &'static str,
    /// For the approver, such as "Discards uncommitted changes".
    pub sentence: &'static str,
    pub(crate) commands: &'static [Pattern],
    /// Commands that pass if all their targets are disposable.
    pub(crate) deletes: &'static [Pattern],
    /// Phrases in what a database client runs.
    pub(crate) queries: &'static [&'static [Term]],
    /// Phrases in what an interpreter runs.
    pub(crate) code: &'static [&'static [Term]],
}

impl std::fmt::Debug for Rule {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.id)
    }
}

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

/// Also true for a name such as `reset-db.sh`.
pub(crate) fn is_known(program: &str) -> bool {
    is_named(program) || any_glob(PROGRAM_GLOBS, program)
}

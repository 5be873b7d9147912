//! Matches the patterns that exempt a command. A doubtful argument never counts in its favour.

use super::{
    INSTALLERS, any_glob,
    format::{Kind, Pattern, Term},
    glob::glob,
    pattern::{Call, CallOption, Reading, may_take_value},
};

impl Call<'_> {
    /// Whether it has the program and the subcommands of a pattern, whatever follows them.
    pub(crate) fn starts_like(&self, patterns: &[Pattern]) -> bool {
        patterns.iter().any(|pattern| self.surely_matches(pattern, Reading::Subcommands))
    }

    /// In `yarn -s deploy test`, `test` only seems to be the subcommand.
    pub(crate) fn surely_installs(&self) -> bool {
        self.operands.first().is_some_and(|first| !first.may_be_value)
            && self.starts_like(&INSTALLERS)
    }

    /// An option such as `--context=staging` confines the whole command. Without one, the pattern
    /// must account for every operand, or `make deploy-docs` would cover `make deploy-docs deploy`.
    pub(crate) fn is_excepted_by(&self, patterns: &[Pattern]) -> bool {
        let confines = |term: &Term| {
            term.kind == Kind::Option && term.alternatives.iter().all(|one| one.contains('='))
        };
        patterns.iter().any(|pattern| {
            let is_confined = pattern.terms.iter().any(confines);
            let reading = if is_confined { Reading::Subcommands } else { Reading::Complete };
            self.surely_matches(pattern, reading)
        })
    }

    fn surely_matches(&self, pattern: &Pattern, reading: Reading) -> bool {
        any_glob(&pattern.programs, &self.program)
            && self.has_operands(&pattern.terms, reading)
            && pattern.terms.iter().all(|Term { kind, alternatives }| match kind {
                Kind::Operand | Kind::AnyOperands => true,
                Kind::Option => alternatives.iter().any(|option| self.has_only(option)),
                Kind::Absent => !alternatives.iter().any(|argument| self.may_have(argument)),
                Kind::Mention | Kind::NoEnvironment | Kind::PathWord => false,
            })
    }

    /// Whether the option is given, and never with another value.
    fn has_only(&self, pattern: &str) -> bool {
        let name = pattern.split('=').next().unwrap_or(pattern);
        let is_certain = |option: &CallOption<'_>| {
            glob(name, option.name) && option.matches(pattern) && !may_take_value(option.previous)
        };
        self.surely_has(pattern)
            && self.options.iter().filter(|option| option.matches(name)).all(is_certain)
    }
}

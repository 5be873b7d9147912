//! Matches the patterns that exempt a command. A doubtful argument never counts in its favour.

use super::{
    INSTALLERS, PRODUCTION, any_glob,
    format::{Glob, Kind, Pattern, Term},
    glob::glob,
    pattern::{Call, CallOption, Reading, may_take_value},
};

/// These contain a name for production only by chance.
const ORDINARY_STEMS: [&str; 4] = ["alive", "deliver", "liveness", "produc"];

/// In common programs, the options of a group choose the same target, so each can override another.
const OPTION_ALIASES: [&[&str]; 9] = [
    &["-a", "--app"],
    &["-d", "--dbname"],
    &["-D", "--database"],
    &["-e", "--env", "--environment"],
    &["-g", "--resource-group"],
    &["-h", "-H", "--host"],
    &["-n", "--namespace", "-A", "--all-namespaces"],
    &["-R", "--repo"],
    &["-s", "--server", "--stack", "--stage"],
];

impl Call<'_> {
    /// Whether it has the program and the subcommands of a pattern, whatever follows them.
    pub(crate) fn starts_like(&self, patterns: &[Pattern]) -> bool {
        patterns.iter().any(|pattern| self.surely_matches(pattern, Reading::Subcommands))
    }

    /// Whether the call certainly installs packages. In `yarn -s deploy test`, `test` only seems to
    /// be the subcommand.
    pub(crate) fn surely_installs(&self) -> bool {
        self.operands.first().is_some_and(|first| !first.may_be_value)
            && self.starts_like(&INSTALLERS)
    }

    /// An option such as `--context=staging` confines the whole command. Without one, the pattern
    /// must account for every operand, or `make deploy-docs` would cover `make deploy-docs deploy`.
    pub(crate) fn is_excepted_by(&self, patterns: &[Pattern]) -> bool {
        patterns.iter().any(|pattern| {
            let is_confined = pattern.terms.iter().any(|term| {
                term.kind == Kind::Option && term.alternatives.iter().all(|one| one.contains('='))
            });
            let reading = if is_confined { Reading::Subcommands } else { Reading::Complete };
            self.surely_matches(pattern, reading)
                && !self.has_other_environment(pattern)
                && !self.has_unlisted_alias(pattern)
        })
    }

    /// Whether it may override an option's value under a name that the pattern lacks, as
    /// `--namespace eu` overrides `-n=staging`.
    fn has_unlisted_alias(&self, pattern: &Pattern) -> bool {
        let terms = pattern.terms.iter().filter(|term| term.kind == Kind::Option);
        let listed: Vec<&Glob> = terms.flat_map(|term| term.alternatives.iter()).collect();
        let with_value: Vec<&Glob> =
            listed.iter().copied().filter(|one| one.contains('=')).collect();
        OPTION_ALIASES.iter().any(|names| {
            names.iter().any(|&name| lists_option(&with_value, name))
                && names.iter().any(|&name| !lists_option(&listed, name) && self.may_have(name))
        })
    }

    /// Whether it mentions production, or sets a variable as in `rake db:reset RAILS_ENV=eu`, and
    /// the pattern does not.
    fn has_other_environment(&self, pattern: &Pattern) -> bool {
        let required = pattern.terms.iter().filter(|term| term.kind != Kind::Absent);
        let words = required.flat_map(|term| term.alternatives.iter());
        let words: Vec<&Glob> = words.chain(pattern.programs.iter()).collect();

        let mentions_production = self
            .mentions
            .iter()
            .flat_map(|part| production_words(part))
            .any(|name| !words.iter().any(|word| has_word(word, name)));
        let has_env_option = self
            .options
            .iter()
            .any(|option| option.name.starts_with("--env") && !lists_option(&words, option.name));
        let sets_variable = self.operands.iter().any(|operand| {
            operand.text.split_once('=').is_some_and(|(name, _)| is_variable(name))
                && !words.iter().any(|word| word.contains('=') && glob(word, &operand.lowercase))
        });

        mentions_production || has_env_option || sets_variable
    }

    fn surely_matches(&self, pattern: &Pattern, reading: Reading) -> bool {
        any_glob(&pattern.programs, &self.program)
            && self.has_operands(&pattern.terms, reading)
            && pattern.terms.iter().all(|Term { kind, alternatives }| match kind {
                Kind::Operand | Kind::AnyOperands => true,
                Kind::Option => self.has_only(alternatives),
                Kind::Absent => !alternatives.iter().any(|argument| self.may_have(argument)),
                Kind::Mention | Kind::NoEnvironment | Kind::PathWord => false,
            })
    }

    /// Whether one of the options is given, and none of them with another value.
    fn has_only(&self, patterns: &[Glob]) -> bool {
        let mut named = self
            .options
            .iter()
            .filter(|option| patterns.iter().any(|one| option.matches(option_name(one))));
        patterns.iter().any(|one| self.surely_has(one))
            && named.all(|option| is_surely_one_of(option, patterns))
    }
}

fn is_surely_one_of(option: &CallOption<'_>, patterns: &[Glob]) -> bool {
    !may_take_value(option.previous)
        && patterns.iter().any(|one| glob(option_name(one), option.name) && option.matches(one))
}

fn lists_option(patterns: &[&Glob], name: &str) -> bool {
    patterns.iter().any(|pattern| glob(option_name(pattern), name))
}

fn is_variable(name: &str) -> bool {
    name.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
}

/// The words of a lower-case text that may mean production, as in `prod1`, `prodeu` and `-eprod`.
pub(crate) fn production_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphabetic()).filter(|word| {
        let rest =
            ORDINARY_STEMS.iter().fold((*word).to_owned(), |rest, stem| rest.replace(*stem, " "));
        word.contains("production") || PRODUCTION.iter().any(|&name| rest.contains(name))
    })
}

fn has_word(text: &str, word: &str) -> bool {
    text.split(|c: char| !c.is_alphabetic()).any(|part| part.eq_ignore_ascii_case(word))
}

fn option_name(pattern: &str) -> &str {
    pattern.split('=').next().unwrap_or(pattern)
}

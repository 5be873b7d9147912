//! Matches a command's words against the patterns of `rules.toml`.

use std::collections::BTreeSet;

use super::{
    FLAGS, PRODUCTION,
    format::{Glob, Kind, Pattern, Term},
    glob::{any_glob, find_glob, glob, literal_words},
    names::{in_path, in_subcommand},
};

/// Their value is free text, so `-m --dry-run` is no dry run.
const TEXT_OPTIONS: [&str; 8] =
    ["-e", "-m", "-o", "--exclude", "--include", "--message", "--description", "--push-option"];

/// Options and variables whose value names an environment, in lower case and without dashes.
const ENVIRONMENT_SETTINGS: [&str; 7] =
    ["*env", "d", "destination", "e", "environment", "s", "stage"];

/// How a pattern's operands are compared with a command's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// A word after an option can be a value or an operand, whichever makes the pattern match.
    Generous,
    /// A word after an option is a value, unless it has a destructive verb.
    Subcommands,
    /// The pattern must match every word that is no option.
    Complete,
}

impl Pattern {
    /// Whether it is for the programs that no pattern names.
    pub(super) fn is_generic(&self) -> bool {
        *self.programs == ["*"]
    }
}

/// A program with its arguments.
pub(crate) struct Call<'a> {
    pub(crate) program: String,
    pub(super) options: Vec<CallOption<'a>>,
    pub(super) operands: Vec<Operand<'a>>,
    pub(super) mentions: &'a BTreeSet<String>,
}

pub(super) struct CallOption<'a> {
    /// The option's name, with its dashes.
    pub(super) name: &'a str,
    /// The value after `=`.
    pub(super) value: Option<&'a str>,
    pub(super) previous: &'a str,
    next: &'a str,
}

pub(super) struct Operand<'a> {
    pub(super) text: &'a str,
    pub(super) previous: &'a str,
    pub(super) lowercase: String,
    /// The operand follows an option, and only the program knows whether that takes a value.
    pub(super) may_be_value: bool,
}

/// `prisma` for `node_modules/.bin/prisma` and for `prisma@latest`.
pub(crate) fn program_name(word: &str) -> String {
    let name = word.rsplit('/').next().unwrap_or(word);
    let name = name.split('@').next().unwrap_or(name);
    name.strip_suffix(".exe").unwrap_or(name).to_ascii_lowercase()
}

pub(super) fn may_take_value(word: &str) -> bool {
    word.starts_with('-') && word != "-" && !word.contains('=') && !any_glob(&FLAGS, word)
}

impl<'a> Call<'a> {
    /// `mentions` are the parts of all words of the command and its wrappers, in lower case.
    pub(crate) fn new(words: &[&'a str], mentions: &'a BTreeSet<String>) -> Self {
        let program = program_name(words.first().unwrap_or(&""));
        // A task runner passes what follows `--` to the task, as options.
        let forwards = matches!(program.as_str(), "npm" | "pnpm" | "yarn");

        let mut options = Vec::new();
        let mut operands = Vec::new();
        let mut options_ended = false;
        let mut after_option = false;
        for (index, &word) in words.iter().enumerate().skip(1) {
            let previous = words[index - 1];
            if !options_ended && word.len() > 1 && word.starts_with('-') {
                let (name, value) =
                    word.split_once('=').map_or((word, None), |(n, v)| (n, Some(v)));
                let next = *words.get(index + 1).unwrap_or(&"");
                options.push(CallOption { name, value, previous, next });
                options_ended = word == "--" && !forwards;
                after_option = may_take_value(word);
            } else {
                // `cargo +nightly publish`
                let may_be_value = after_option || word.starts_with('+');
                let lowercase = word.to_ascii_lowercase();
                operands.push(Operand { text: word, previous, lowercase, may_be_value });
                after_option = false;
            }
        }

        Self { program, options, operands, mentions }
    }

    pub(crate) fn matches(&self, patterns: &[Pattern]) -> bool {
        self.find(patterns).is_some()
    }

    pub(crate) fn find<'p>(&self, patterns: &'p [Pattern]) -> Option<&'p Pattern> {
        patterns.iter().find(|pattern| self.has_program(pattern) && self.has_terms(&pattern.terms))
    }

    /// Like [`Self::find`], for the patterns that apply to any unknown program.
    pub(crate) fn find_generic<'p>(&self, patterns: &'p [Pattern]) -> Option<&'p Pattern> {
        patterns.iter().find(|pattern| pattern.is_generic() && self.has_terms(&pattern.terms))
    }

    fn has_program(&self, pattern: &Pattern) -> bool {
        !pattern.is_generic() && any_glob(&pattern.programs, &self.program)
    }

    /// Whether it would match the pattern without its `!` terms.
    pub(crate) fn resembles(&self, pattern: &Pattern) -> bool {
        self.has_program(pattern) && self.has_required(&pattern.terms)
    }

    pub(crate) fn has_terms(&self, terms: &[Term]) -> bool {
        self.has_required(terms) && !self.is_exempt(terms)
    }

    fn has_required(&self, terms: &[Term]) -> bool {
        let mut required = terms
            .iter()
            .filter(|term| matches!(term.kind, Kind::Option | Kind::Mention | Kind::PathWord));
        self.has_operands(terms, Reading::Generous)
            && required.all(|term| self.alternative(term).is_some())
    }

    fn is_exempt(&self, terms: &[Term]) -> bool {
        // Only the operand after the pattern's own counts, because a later one may name a target.
        let position = terms.iter().take_while(|term| term.kind == Kind::Operand).count();
        let next = self.operands.iter().filter(|operand| !operand.may_be_value).nth(position);

        terms.iter().any(|Term { kind, alternatives }| match kind {
            Kind::Absent => alternatives.iter().any(|argument| {
                if argument.starts_with('-') {
                    self.surely_has(argument)
                } else if argument.contains('=') {
                    // A setting such as `of=/dev/null` can stand anywhere.
                    self.may_have(argument)
                } else {
                    next.is_some_and(|operand| glob(argument, &operand.lowercase))
                }
            }),
            Kind::NoEnvironment => {
                self.names_environment(alternatives)
                    && !PRODUCTION.iter().any(|&name| self.mentions.contains(name))
            }
            _ => false,
        })
    }

    /// The alternative of a term that the command has.
    fn alternative<'p>(&self, term: &'p Term) -> Option<&'p str> {
        let mut operands = self.operands.iter();
        let mut alternatives = term.alternatives.iter().map(AsRef::as_ref);
        match term.kind {
            Kind::Operand => operands.find_map(|one| find_glob(&term.alternatives, &one.lowercase)),
            Kind::PathWord => operands.find_map(|one| in_path(&term.alternatives, one.text)),
            Kind::Option => alternatives.find(|option| self.may_have(option)),
            Kind::Mention => alternatives.find(|&part| self.mentions.contains(part)),
            Kind::AnyOperands | Kind::Absent | Kind::NoEnvironment => None,
        }
    }

    /// The words of a matching pattern, such as `terraform destroy`.
    pub(crate) fn words_of(&self, pattern: &Pattern) -> String {
        let terms = pattern.terms.iter().filter_map(|term| self.alternative(term));
        literal_words(find_glob(&pattern.programs, &self.program).into_iter().chain(terms))
    }

    /// Reads strictly, because it exempts the command: `/usr/local/bin/fly` is not `local`.
    fn names_environment(&self, names: &[Glob]) -> bool {
        let is_script = self.program.starts_with("deploy");
        let in_program = self.program.split('.').next().is_some_and(|stem| deploys_to(stem, names));
        let in_option = self.options.iter().any(|option| {
            let name = option.name.trim_start_matches('-');
            sets_environment(name, option.value.unwrap_or(option.next), names)
                || is_script && any_glob(names, name) && self.surely_has(option.name)
        });
        let in_operand = self.operands.iter().any(|Operand { lowercase, may_be_value, .. }| {
            !may_be_value
                && (deploys_to(lowercase, names)
                    || is_script && any_glob(names, lowercase)
                    || lowercase
                        .split_once('=')
                        .is_some_and(|(name, value)| sets_environment(name, value, names)))
        });

        in_program || in_option || in_operand
    }

    pub(super) fn has_operands(&self, terms: &[Term], reading: Reading) -> bool {
        // `reached[i]`: the terms so far can consume exactly the first `i` operands.
        let mut reached = vec![false; self.operands.len() + 1];
        reached[0] = true;
        for term in terms {
            match term.kind {
                Kind::AnyOperands => {
                    let mut arrived = false;
                    for position in &mut reached {
                        arrived |= *position;
                        *position = arrived;
                    }
                }
                Kind::Operand => reached = self.consume_operand(term, &reached, reading),
                _ => {}
            }
        }

        if reading == Reading::Complete {
            reached.ends_with(&[true])
        } else {
            reached.contains(&true)
        }
    }

    /// Advances the `reached` positions of [`Self::has_operands`] by one term.
    fn consume_operand(&self, term: &Term, reached: &[bool], reading: Reading) -> Vec<bool> {
        let mut next = vec![false; reached.len()];
        let mut arrived = false;
        for (index, operand) in self.operands.iter().enumerate() {
            arrived |= reached[index];
            let counts = match reading {
                Reading::Generous => true,
                Reading::Subcommands => !operand.may_be_value,
                Reading::Complete => !operand.text.contains(".."),
            };
            next[index + 1] = arrived && counts && any_glob(&term.alternatives, &operand.lowercase);

            arrived &= match reading {
                // Even an option that is usually a flag may take a value here.
                Reading::Generous => {
                    operand.may_be_value
                        || operand.previous != "--" && any_glob(&FLAGS, operand.previous)
                }
                Reading::Subcommands => {
                    arrived && operand.may_be_value && in_subcommand(operand.text).is_none()
                }
                Reading::Complete => false,
            };
        }
        next
    }

    /// Reads generously, because the argument makes the command dangerous.
    pub(super) fn may_have(&self, pattern: &str) -> bool {
        if !pattern.starts_with('-') {
            return self.operands.iter().any(|operand| glob(pattern, &operand.lowercase));
        }
        self.options.iter().any(|option| {
            // Git accepts any unambiguous prefix of a long option.
            let abbreviates = option.name.len() > 3 && pattern.starts_with(option.name);
            option.matches(pattern)
                || abbreviates && self.program == "git" && !pattern.contains('=')
        })
    }

    /// Reads strictly, because the option exempts the command.
    pub(super) fn surely_has(&self, pattern: &str) -> bool {
        let name = pattern.split('=').next().unwrap_or(pattern);
        // The last one wins.
        let last = self.options.iter().rfind(|option| self.is_surely_named(option, name));
        last.is_some_and(|option| {
            option.matches(pattern)
                && (pattern.contains('=') || option.value.is_none())
                // With a value, it selects a version instead of printing one.
                && (pattern != "--version" || option.next.is_empty())
                && !TEXT_OPTIONS.contains(&option.previous)
&& (pattern.ends_with("=0") || !self.is_revoked(option))
        })
    }

    /// The `h` in `kubectl -nshop` and the `n` in `git clean -enotes` belong to a value.
    fn is_surely_named(&self, option: &CallOption<'_>, name: &str) -> bool {
        if !option.matches(name) {
            return false;
        }
        if name.len() > 2 || option.name == name {
            return true;
        }

        // The option is a cluster of letters.
        let mut before = option.name.chars().take_while(|&letter| !name.ends_with(letter));
        matches!(self.program.as_str(), "git" | "rsync")
            && !before.any(|letter| "eos".contains(letter))
    }

    /// Whether the option is turned off, as by `--no-dry-run` or `--dry-run=false`.
    fn is_revoked(&self, found: &CallOption<'_>) -> bool {
        let name = found.name.trim_start_matches('-');
        let name = if found.name.starts_with("--") { name } else { "dry-run" };
        self.options.iter().any(|other| {
            let other_name = other.name.trim_start_matches('-');
            let value = other.value.unwrap_or(other.next);
            other_name.strip_prefix("no-") == Some(name)
                || other_name == name && matches!(value, "false" | "none" | "no" | "0")
        })
    }
}

/// Whether a task such as `deploy:staging` names one of the environments.
fn deploys_to(task: &str, environments: &[Glob]) -> bool {
    let suffix = task.strip_prefix("deploy").and_then(|rest| rest.strip_prefix([':', '-', '_']));
    suffix.is_some_and(|suffix| any_glob(environments, suffix))
}

fn sets_environment(name: &str, value: &str, environments: &[Glob]) -> bool {
    any_glob(&ENVIRONMENT_SETTINGS, name) && any_glob(environments, value)
}

impl CallOption<'_> {
    pub(super) fn matches(&self, pattern: &str) -> bool {
        let (name, wanted) = pattern.split_once('=').map_or((pattern, None), |(n, v)| (n, Some(v)));
        let attached = match name.strip_prefix("--") {
            Some("") => return self.name == "--",
            Some(long) if glob(long, self.name.trim_start_matches('-')) => self.value,
            Some(_) => return false,
            None if self.name.starts_with("--") => return false,
            None => match self.name.split_once(&name[1..]) {
                // `-auto-approve` is no cluster of letters.
                Some((before, after)) if before.rfind('-') == Some(0) && !after.contains('-') => {
                    Some(after).filter(|after| !after.is_empty()).or(self.value)
                }
                _ => return false,
            },
        };
        wanted.is_none_or(|wanted| glob(wanted, &attached.unwrap_or(self.next).to_lowercase()))
    }
}

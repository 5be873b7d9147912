//! Matches a command's words against the patterns of `rules.toml`.

use std::collections::BTreeSet;

/// Their value is free text, so `-m --dry-run` is no dry run.
const TEXT_OPTIONS: [&str; 8] =
    ["-e", "-m", "-o", "--exclude", "--include", "--message", "--description", "--push-option"];

/// Options and variables whose value names an environment, in lower case and without dashes.
const ENVIRONMENT_SETTINGS: [&str; 7] =
    ["*env", "d", "destination", "e", "environment", "s", "stage"];

pub(crate) struct Pattern {
    pub(super) programs: &'static [&'static str],
    pub(super) terms: &'static [Term],
}

/// Each list holds alternatives.
pub(crate) enum Term {
    Operand(&'static [&'static str]),
    AnyOperands,
    Option(&'static [&'static str]),
    Absent(&'static [&'static str]),
    Mention(&'static [&'static str]),
    NoEnvironment(&'static [&'static str]),
}

/// A program with its arguments.
pub(crate) struct Call<'a> {
    pub(crate) program: String,
    options: Vec<CallOption<'a>>,
    operands: Vec<Operand>,
    mentions: &'a BTreeSet<String>,
}

struct CallOption<'a> {
    /// With its dashes.
    name: &'a str,
    /// After `=`.
    value: Option<&'a str>,
    previous: &'a str,
    next: &'a str,
}

struct Operand {
    lowercase: String,
    /// It follows an option, and only the program knows whether that takes a value.
    may_be_value: bool,
}

/// `prisma` for `node_modules/.bin/prisma` and for `prisma@latest`.
pub(crate) fn program_name(word: &str) -> String {
    let name = word.rsplit('/').next().unwrap_or(word);
    let name = name.split('@').next().unwrap_or(name);
    name.strip_suffix(".exe").unwrap_or(name).to_ascii_lowercase()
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
            if !options_ended && word.len() > 1 && word.starts_with('-') {
                let (name, value) =
                    word.split_once('=').map_or((word, None), |(n, v)| (n, Some(v)));
                let previous = words[index - 1];
                let next = *words.get(index + 1).unwrap_or(&"");
                options.push(CallOption { name, value, previous, next });
                options_ended = word == "--" && !forwards;
                after_option = value.is_none() && word != "--";
            } else {
                // `cargo +nightly publish`
                let may_be_value = after_option || word.starts_with('+');
                operands.push(Operand { lowercase: word.to_ascii_lowercase(), may_be_value });
                after_option = false;
            }
        }
        Self { program, options, operands, mentions }
    }

    pub(crate) fn matches(&self, patterns: &[Pattern]) -> bool {
        let names_program = |pattern: &&Pattern| {
            pattern.programs != ["*"] && any_glob(pattern.programs, &self.program)
        };
        patterns.iter().filter(names_program).any(|pattern| self.has_terms(pattern.terms))
    }

    /// Like [`Self::matches`], for the patterns that apply to any unknown program.
    pub(crate) fn matches_as_unknown(&self, patterns: &[Pattern]) -> bool {
        patterns.iter().any(|pattern| pattern.programs == ["*"] && self.has_terms(pattern.terms))
    }

    fn has_terms(&self, terms: &[Term]) -> bool {
        let mentions = |parts: &[&str]| parts.iter().any(|&part| self.mentions.contains(part));
        self.has_operands(terms)
            && terms.iter().all(|term| match term {
                Term::Operand(_) | Term::AnyOperands => true,
                Term::Option(options) => options.iter().any(|option| self.may_have(option)),
                Term::Absent(arguments) => !arguments.iter().any(|one| self.surely_has(one)),
                Term::Mention(parts) => mentions(parts),
                Term::NoEnvironment(parts) => !self.names_environment(parts),
            })
    }

    /// Reads strictly, because it exempts the command: `/usr/local/bin/fly` is not `local`.
    fn names_environment(&self, names: &[&str]) -> bool {
        let is_script = self.program.starts_with("deploy");
        let has_suffix = |task: &str| {
            let suffix =
                task.strip_prefix("deploy").and_then(|rest| rest.strip_prefix([':', '-', '_']));
            suffix.is_some_and(|suffix| names.contains(&suffix))
        };
        let sets = |name: &str, value: &str| {
            any_glob(&ENVIRONMENT_SETTINGS, name) && names.contains(&value)
        };
        let in_option = |option: &CallOption<'_>| {
            let name = option.name.trim_start_matches('-');
            sets(name, option.value.unwrap_or(option.next))
                || is_script && names.contains(&name) && self.surely_has(option.name)
        };
        let in_operand = |Operand { lowercase, may_be_value }: &Operand| {
            !may_be_value
                && (has_suffix(lowercase)
                    || is_script && names.contains(&lowercase.as_str())
                    || lowercase.split_once('=').is_some_and(|(name, value)| sets(name, value)))
        };
        self.program.split('.').next().is_some_and(has_suffix)
            || self.options.iter().any(in_option)
            || self.operands.iter().any(in_operand)
    }

    fn has_operands(&self, terms: &[Term]) -> bool {
        // `reached[i]`: the terms so far can consume exactly the first `i` operands.
        let mut reached = vec![false; self.operands.len() + 1];
        reached[0] = true;
        for term in terms {
            let mut arrived = false;
            match term {
                Term::AnyOperands => {
                    for position in &mut reached {
                        arrived |= *position;
                        *position = arrived;
                    }
                }
                Term::Operand(globs) => {
                    let mut next = vec![false; reached.len()];
                    for (index, operand) in self.operands.iter().enumerate() {
                        arrived |= reached[index];
                        next[index + 1] = arrived && any_glob(globs, &operand.lowercase);
                        arrived &= operand.may_be_value;
                    }
                    reached = next;
                }
                _ => {}
            }
        }
        reached.contains(&true)
    }

    /// Reads generously, because the option makes the command dangerous.
    fn may_have(&self, pattern: &str) -> bool {
        self.options.iter().any(|option| {
            // Git accepts any unambiguous prefix of a long option.
            let abbreviates = option.name.len() > 3 && pattern.starts_with(option.name);
            option.matches(pattern)
                || abbreviates && self.program == "git" && !pattern.contains('=')
        })
    }

    /// Reads strictly, because the argument exempts the command.
    fn surely_has(&self, pattern: &str) -> bool {
        if !pattern.starts_with('-') {
            let is_it = |operand: &Operand| glob(pattern, &operand.lowercase);
            // `aws s3 rm s3://assets --exclude help` shows no help.
            let counts = |operand: &Operand| pattern != "help" || !operand.may_be_value;
            return self.operands.iter().any(|operand| is_it(operand) && counts(operand));
        }
        let is_revoked = |found: &CallOption| {
            let name = found.name.trim_start_matches('-');
            let name = if found.name.starts_with("--") { name } else { "dry-run" };
            self.options.iter().any(|other| {
                let other_name = other.name.trim_start_matches('-');
                let value = other.value.unwrap_or(other.next);
                other_name.strip_prefix("no-") == Some(name)
                    || other_name == name && matches!(value, "false" | "none" | "no" | "0")
            })
        };
        let name = pattern.split('=').next().unwrap_or(pattern);
        // The `h` in `kubectl -nshop` and the `n` in `git clean -enotes` belong to a value.
        let is_option = |found: &&CallOption| {
            let is_cluster = || {
                let mut before = found.name.chars().take_while(|&letter| !name.ends_with(letter));
                matches!(self.program.as_str(), "git" | "rsync")
                    && !before.any(|l| "eos".contains(l))
            };
            found.matches(name) && (name.len() > 2 || found.name == name || is_cluster())
        };
        // The last one wins.
        self.options.iter().rfind(is_option).is_some_and(|option| {
            option.matches(pattern)
                && (pattern.contains('=') || option.value.is_none())
                // With a value, it selects a version instead of printing one.
                && (pattern != "--version" || option.next.is_empty())
                && !TEXT_OPTIONS.contains(&option.previous)
                && (pattern.ends_with("=0") || !is_revoked(option))
        })
    }
}

impl CallOption<'_> {
    fn matches(&self, pattern: &str) -> bool {
        let (name, wanted) = pattern.split_once('=').map_or((pattern, None), |(n, v)| (n, Some(v)));
        let attached = match name.strip_prefix("--") {
            Some("") => return self.name == "--",
            Some(long) if glob(long, self.name.trim_start_matches('-')) => self.value,
            Some(_) => return false,
            None if self.name.starts_with("--") => return false,
            None => match self.name.split_once(&name[1..]) {
                // `-auto-approve` is no cluster of letters.
                Some((before, after)) if !before[1..].contains('-') && !after.contains('-') => {
                    Some(after).filter(|after| !after.is_empty()).or(self.value)
                }
                _ => return false,
            },
        };
        wanted.is_none_or(|wanted| glob(wanted, &attached.unwrap_or(self.next).to_lowercase()))
    }
}

pub(super) fn any_glob(globs: &[&str], text: &str) -> bool {
    globs.iter().any(|pattern| glob(pattern, text))
}

/// `*` matches any text. Takes linear time.
fn glob(pattern: &str, text: &str) -> bool {
    // Most comparisons end here.
    if !pattern.starts_with('*') && pattern.as_bytes().first() != text.as_bytes().first() {
        return false;
    }
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let text = text.strip_prefix(prefix).and_then(|text| text.strip_suffix(suffix));
    text.and_then(|text| {
        middle.split('*').try_fold(text, |text, part| text.split_once(part).map(|(_, rest)| rest))
    })
    .is_some()
}

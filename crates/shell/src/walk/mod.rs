//! Visits every command that a line may run, and applies the rules to it.

mod deletions;
mod directories;
mod environment;
mod find;
mod inputs;
mod matching;
mod search;
mod wrappers;

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    rc::Rc,
};

use deletions::{Deletions, Supplied};
use directories::{Candidates, Directories};
use inputs::Input;

use crate::{
    Analysis, Location, MAX_LINE_BYTES,
    ParseError::{self, Syntax, TooComplex, TooLong},
    rules::{
        PRODUCTION, RuleSet,
        paths::{Roots, is_store},
        production_words,
    },
    secrets::Secrets,
    syntax::{Command, MAX_DEPTH, Redirect, Script, Text, Word},
};

/// Bounds the work for one line, in bytes visited. Wrappers and variables make the walk visit some
/// text several times.
pub(crate) const BUDGET: usize = 16 * MAX_LINE_BYTES;
/// A short line gets only this much, and the cost of a command for each of its bytes.
const MIN_BUDGET: usize = 32 * 1024;
/// What comparing a command with all patterns costs, in the unit of [`BUDGET`].
const COMMAND_COST: usize = 256;
const WORD_COST: usize = 16;

type Walked = Result<(), ParseError>;

struct Walker<'a, 'r> {
    line: &'a str,
    rules: &'r RuleSet,
    roots: Roots,
    /// Whether to apply the exceptions that affect only the hook's selection.
    is_hook: bool,
    budget: usize,
    analysis: Analysis<'r>,
    secrets: Secrets,
    deletions: Deletions<'r>,
    directories: Directories,
    /// The words for production in the line's assignments, and in the paths after `source`.
    environments: BTreeSet<String>,
    /// An earlier command may have set variables for all that follow.
    has_set_variables: bool,
    /// A function may replace `cd`.
    has_functions: bool,
    /// What the line has assigned to each variable.
    variables: BTreeMap<String, Vec<Input>>,
    /// What the line has written to each file, by its name without the directory.
    files: BTreeMap<String, Vec<Input>>,
}

/// What a command inherits from the commands around it.
#[derive(Clone, Default)]
struct Context {
    depth: usize,
    /// The outermost command, to which a match is attributed.
    span: Option<Range<usize>>,
    /// The parts of that command's words, in lower case.
    mentions: Rc<BTreeSet<String>>,
    /// The command may run on another machine or outside the project, so nothing is disposable.
    elsewhere: bool,
    /// The text is an argument of an unknown program, and may be prose.
    guessed: bool,
    /// The text parses as bash, but may be in another language.
    may_be_other_code: bool,
    repeats: bool,
    /// An assignment before it, or a wrapper such as `env`, sets variables for it.
    has_own_variables: bool,
    /// The command is a `cd` or `pushd`, and the next command runs in the same shell only if it
    /// succeeds.
    is_certain_cd: bool,
    /// The ids of the rules that have an exception for this very command.
    excepted: Rc<[String]>,
    stdin: Rc<Vec<Input>>,
    supplied: Supplied,
}

impl Context {
    fn deeper(&self) -> Result<Self, ParseError> {
        if self.depth == MAX_DEPTH {
            return Err(TooComplex);
        }
        Ok(Self {
            depth: self.depth + 1,
            is_certain_cd: false,
            excepted: Rc::default(),
            ..self.clone()
        })
    }

    fn including(&self, other: &Range<usize>) -> Self {
        let own = self.span.as_ref().unwrap_or(other);
        let span = if other.is_empty() {
            own.clone()
        } else {
            own.start.min(other.start)..own.end.max(other.end)
        };
        Self { span: Some(span), ..self.clone() }
    }
}

/// Only the hook has a `location`.
pub(crate) fn line<'r>(
    line: &str,
    rules: &'r RuleSet,
    location: Option<Location<'_>>,
) -> Result<(Analysis<'r>, Secrets), ParseError> {
    line_within(line, rules, location, &Cell::new(BUDGET))
}

/// Like [`line()`], but also takes its work from a budget that several walks share.
pub(crate) fn line_within<'r>(
    line: &str,
    rules: &'r RuleSet,
    location: Option<Location<'_>>,
    shared_budget: &Cell<usize>,
) -> Result<(Analysis<'r>, Secrets), ParseError> {
    if line.len() > MAX_LINE_BYTES {
        return Err(TooLong);
    }

    let budget = BUDGET.min(MIN_BUDGET + COMMAND_COST * line.len()).min(shared_budget.get());
    let mut walker = Walker {
        line,
        rules,
        roots: Roots::new(location.unwrap_or_default()),
        is_hook: location.is_some(),
        budget,
        analysis: Analysis { commands: Vec::new(), matches: Vec::new(), changes_directory: false },
        secrets: Secrets::default(),
        deletions: Deletions::default(),
        directories: Directories::default(),
        environments: BTreeSet::new(),
        has_set_variables: false,
        has_functions: false,
        variables: BTreeMap::new(),
        files: BTreeMap::new(),
    };
    walker.directories.current.insert(Some(walker.roots.start.clone()));
    let walked = walker.script(&Text::line(line), &Context::default());
    shared_budget.update(|left| left - (budget - walker.budget));
    walked?;

    let Walker { mut analysis, secrets, .. } = walker;
    analysis.matches.sort_by_key(|found| {
        let rule_position = rules.iter().position(|rule| rule.id == found.rule.id);
        (found.span.start, found.span.end, rule_position)
    });
    analysis.matches.dedup_by_key(|found| (found.span.clone(), &found.rule.id));
    Ok((analysis, secrets))
}

impl Walker<'_, '_> {
    fn spend(&mut self, cost: usize) -> Walked {
        self.budget = self.budget.checked_sub(cost).ok_or(TooComplex)?;
        Ok(())
    }

    fn parse(&mut self, source: &Text) -> Result<Script, ParseError> {
        self.spend(WORD_COST + source.len())?;
        let script = Script::parse(source)?;
        self.spend(script.token_count() * WORD_COST)?;
        Ok(script)
    }

    fn script(&mut self, source: &Text, outer: &Context) -> Walked {
        let context = outer.deeper()?;
        let script = self.parse(source)?;
        let commands = script.commands(source)?;
        self.secrets.enter_script(source, context.depth);

        self.has_functions |= script.defines_function(source);
        // Arithmetic such as `((A=1))` can assign, and is not among the commands.
        self.has_set_variables |= ["((", "$["].iter().any(|&start| source.as_str().contains(start));
        let mut visited = Candidates::new();
        let mut words = script.words().peekable();
        for (index, command) in commands.iter().enumerate() {
            let span = command.span.clone();
            let before = operators_before(index, &commands, source);
            self.remember_directories(&mut visited)?;
            if !matches!(before, "&&" | "|") {
                // Any earlier `cd` may have failed, or may have run in a subshell.
                self.directories.current.clone_from(&visited);
            }

            // Substitutions run first, also those of a `for` or a `[[` before the command.
            while let Some((own, word)) = words.next_if(|(own, _)| own.start < span.end) {
                let around = if own.start < span.start { own } else { &span };
                self.substitutions(word, &source.span_of(around.clone()), &context)?;
            }

            let mut context = context.clone();
            if context.span.is_none() {
                self.analysis.commands.push(span.clone());
                context.span = Some(span);
            }
            context.repeats |= command.repeats;
            context.is_certain_cd = !self.has_functions
                && command
                    .words
                    .first()
                    .is_some_and(|program| matches!(program.as_str(), "cd" | "pushd"))
                && before.chars().all(|c| c.is_whitespace() || "&;(".contains(c))
                && operators_before(index + 1, &commands, source) == "&&";

            self.pipe_into(command, &commands[..index], source, &mut context)?;
            if !context.may_be_other_code && !context.stdin.is_empty() {
                self.secrets.visit_saved_documents(command, &commands, is_store, context.depth);
            }
            self.secrets.saved_files.note_reads(command, &commands, context.depth);
            self.command(command, source, context)?;
        }

        // The remaining substitutions may run in any directory that the script has visited.
        self.remember_directories(&mut visited)?;
        self.directories.current = visited;
        for (own, word) in words {
            self.substitutions(word, &source.span_of(own.clone()), &context)?;
        }
        Ok(())
    }

    /// Like [`Self::script`], for text that need not be a script at all.
    fn possible_script(&mut self, source: &Text, context: &Context) -> Walked {
        match self.script(source, &Context { may_be_other_code: true, ..context.clone() }) {
            Err(Syntax) => Ok(()),
            result => result,
        }
    }

    fn substitutions(&mut self, word: &Word, command: &Range<usize>, context: &Context) -> Walked {
        word.substitutions.iter().try_for_each(|script| {
            let mut context = context.clone();
            if context.span.is_none() {
                // The body of a here-document lies outside its command.
                context = context.including(command).including(&script.span());
            }
            self.script(script, &context)
        })
    }

    fn command(&mut self, command: &Command, source: &Text, mut context: Context) -> Walked {
        let words = command.assignments.iter().chain(&command.words);
        let mut mentions: BTreeSet<_> = words.flat_map(|word| parts(word)).collect();
        self.spend(context.mentions.iter().map(|part| 4 + part.len()).sum())?;
        mentions.extend(context.mentions.iter().cloned());
        mentions.extend(self.environments.iter().cloned());
        context.mentions = Rc::new(mentions);
        context.has_own_variables |= !command.assignments.is_empty();
        // `for` sets a variable, and a command that repeats also sees those that are set later.
        self.has_set_variables |= context.repeats || environment::is_set_by_syntax(command);

        self.find_secrets(command, &context);
        self.note_variables(command, source, &context)?;
        self.overwrite(command, source, &context)?;
        self.run(&command.words, &context)?;

        // `kubectl config use-context prod` redirects later commands, as a variable would.
        self.has_set_variables |= self.is_hook
            && context.mentions.iter().any(|part| production_words(part).next().is_some());
        self.note_written_files(command, &context)
    }

    fn find_secrets(&mut self, command: &Command, context: &Context) {
        for word in command.assignments.iter().chain(&command.words) {
            self.secrets.visit(word, context.depth);
        }
        if !context.may_be_other_code {
            self.secrets.visit_command(&command.words, context.depth);
        }
        for (redirect, body) in command.redirects.iter().rev().skip(command.inherited_redirects) {
            if *redirect == Redirect::Document {
                self.secrets.visit_document(body, context.depth);
            }
        }
    }

    /// Notes the variables that the command assigns, declares or reads from a file.
    fn note_variables(&mut self, command: &Command, source: &Text, context: &Context) -> Walked {
        let program = command.words.first().map_or("", |word| word.as_str());
        let declares = matches!(program, "export" | "local" | "declare" | "readonly");
        let declared: &[&Word] = if declares { &command.words } else { &[] };
        for word in command.assignments.iter().chain(declared) {
            if !context.may_be_other_code {
                self.secrets.note_assignment(word);
            }
            self.assign(word);
            if command.words.is_empty() || declares {
                self.note_environment(word);
            }
            // `local` fails outside a function, and `declare` can convert a literal value.
            let exports = program == "export" && command.assignments.is_empty();
            if command.words.is_empty() || exports || declares && !word.substitutions.is_empty() {
                let scope = source.span_of(command.span.start..command.scope_end);
                self.note_value(word, scope.end, context.depth)?;
            }
        }

        // The path of a Python virtual environment says nothing about production.
        if let ("source" | ".", [_, file]) = (program, &command.words[..])
            && !file.as_str().ends_with("/activate")
        {
            self.note_environment(file);
        }
        Ok(())
    }

    fn note_environment(&mut self, word: &Word) {
        self.environments.extend(parts(word).filter(|part| PRODUCTION.contains(&&**part)));
    }
}

/// The text between a command and the one before it. After the last command, it is empty.
fn operators_before<'s>(index: usize, commands: &[Command], source: &'s Text) -> &'s str {
    let start = commands[..index].last().map_or(0, |previous| previous.span.end);
    let end = commands.get(index).map_or(start, |command| command.span.start);
    let text = source.as_str().get(start..end).unwrap_or_default();
    text.trim_matches(|c: char| c.is_whitespace() || c == '\\')
}

/// `env` and `prod` for `--env=prod`. An option's name stays whole: `--local-only` is not `local`.
fn parts(word: &Word) -> impl Iterator<Item = String> {
    let (option, rest) = match word.as_str().strip_prefix("--") {
        Some(option) => option.split_once('=').unwrap_or((option, "")),
        None => ("", word.as_str()),
    };
    rest.split(|c: char| !c.is_alphanumeric()).chain([option]).map(str::to_lowercase)
}

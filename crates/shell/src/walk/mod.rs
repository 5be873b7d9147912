//! Visits every command that a line may run, and applies the rules to it.

mod deletions;
mod inputs;
mod search;
mod wrappers;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    rc::Rc,
};

use deletions::{Deletions, Supplied};
use inputs::Input;

use crate::{
    Analysis, MAX_LINE_BYTES, Match,
    ParseError::{self, Syntax, TooComplex, TooLong},
    rules::{self, Call, RULES, Rule},
    secrets::Secrets,
    syntax::{Command, MAX_DEPTH, Redirect, Script, Text, Word},
};

/// Bounds the work for one line, in bytes visited. Wrappers and variables make the walk visit some
/// text several times.
const BUDGET: usize = 16 * MAX_LINE_BYTES;
/// A short line gets only this much, and the cost of a command for each of its bytes.
const MIN_BUDGET: usize = 32 * 1024;
/// What comparing a command with all patterns costs, in the unit of [`BUDGET`].
const COMMAND_COST: usize = 256;
const WORD_COST: usize = 16;

type Walked = Result<(), ParseError>;

struct Walker<'a> {
    line: &'a str,
    project: Option<&'a str>,
    budget: usize,
    analysis: Analysis,
    secrets: Secrets,
    deletions: Deletions,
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
    /// It may run on another machine or outside the project, so nothing is disposable.
    elsewhere: bool,
    /// It is an argument of an unknown program, and may be prose.
    guessed: bool,
    /// It parses as bash, but may be in another language.
    may_be_other_code: bool,
    repeats: bool,
    stdin: Rc<Vec<Input>>,
    supplied: Supplied,
}

impl Context {
    fn deeper(&self) -> Result<Self, ParseError> {
        if self.depth == MAX_DEPTH {
            return Err(TooComplex);
        }
        Ok(Self { depth: self.depth + 1, ..self.clone() })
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

pub(crate) fn line(line: &str, project: Option<&str>) -> Result<(Analysis, Secrets), ParseError> {
    if line.len() > MAX_LINE_BYTES {
        return Err(TooLong);
    }
    let mut walker = Walker {
        line,
        project,
        budget: BUDGET.min(MIN_BUDGET + COMMAND_COST * line.len()),
        analysis: Analysis { commands: Vec::new(), matches: Vec::new(), changes_directory: false },
        secrets: Secrets::default(),
        deletions: Deletions::default(),
        variables: BTreeMap::new(),
        files: BTreeMap::new(),
    };
    walker.script(&Text::line(line), &Context::default())?;
    let Walker { mut analysis, secrets, deletions, .. } = walker;
    analysis.matches.extend(deletions.outside_after_all());
    let position = |rule: &Rule| RULES.iter().position(|other| other.id == rule.id);
    analysis.matches.sort_by_key(|found| (found.span.start, found.span.end, position(found.rule)));
    analysis.matches.dedup_by_key(|found| (found.span.clone(), found.rule.id));
    Ok((analysis, secrets))
}

impl Walker<'_> {
    fn spend(&mut self, cost: usize) -> Walked {
        self.budget = self.budget.checked_sub(cost).ok_or(TooComplex)?;
        Ok(())
    }

    fn report(&mut self, rule: &'static Rule, context: &Context) {
        self.analysis.matches.push(Match { rule, span: context.span.clone().unwrap_or_default() });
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

        let mut words = script.words().peekable();
        for index in 0..=commands.len() {
            let command = commands.get(index);
            let span = command.map_or(source.len()..source.len(), |command| command.span.clone());
            // Substitutions run first, also those of a `for` or a `[[` before the command.
            while let Some((own, word)) = words.next_if(|(own, _)| own.start < span.end) {
                let around = if own.start < span.start { own } else { &span };
                self.substitutions(word, &source.span_of(around.clone()), &context)?;
            }
            let Some(command) = command else { break };
            let mut context = context.clone();
            if context.span.is_none() {
                self.analysis.commands.push(span.clone());
                context.span = Some(span);
            }
            context.repeats |= command.repeats;
            self.pipe_into(command, &commands[..index], source, &mut context)?;
            self.command(command, source, context)?;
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
        let words = || command.assignments.iter().chain(&command.words);
        let mut mentions: BTreeSet<_> = words().flat_map(|word| parts(word)).collect();
        self.spend(context.mentions.iter().map(|part| 4 + part.len()).sum())?;
        mentions.extend(context.mentions.iter().cloned());
        context.mentions = Rc::new(mentions);

        for word in words() {
            self.secrets.visit(word, context.depth);
        }
        if !context.may_be_other_code {
            self.secrets.visit_mysql(&command.words, context.depth);
        }
        if let Some(program) = command.words.first() {
            self.secrets.keep_visible(program);
        }
        let program = command.words.first().map_or("", |word| word.as_str());
        let declares = matches!(program, "export" | "local" | "declare" | "readonly");
        for word in command.assignments.iter().chain(command.words.iter().filter(|_| declares)) {
            if !context.may_be_other_code {
                self.secrets.note_assignment(word);
            }
            self.assign(word);
            if command.words.is_empty() || declares {
                self.note_temporary(word, source.span_of(command.span.start..command.scope_end))?;
            }
        }
        if empties_its_output(command) {
            for (redirect, file) in command.redirects.iter().rev().skip(command.inherited_redirects)
            {
                if *redirect == Redirect::Overwrite && !file.as_str().starts_with("/dev/") {
                    let truncate = Word { text: Text::line("truncate"), ..Word::default() };
                    self.run(&[&truncate, file], &context)?;
                }
            }
        }
        self.run(&command.words, &context)?;
        self.note_written_files(command, &context)
    }

    /// Applies the rules to a program and its arguments, and follows what it runs.
    fn run(&mut self, words: &[&Word], context: &Context) -> Walked {
        if words.is_empty() {
            return Ok(());
        }
        let strings: Vec<&str> = words.iter().map(|word| word.as_str()).collect();
        let size: usize = strings.iter().map(|word| WORD_COST + word.len()).sum();
        self.spend(COMMAND_COST + size)?;
        let call = Call::new(&strings, &context.mentions);
        self.note_directory(&call.program, words);
        if rules::is_known(&call.program) {
            for rule in RULES {
                if call.matches(rule.commands) {
                    self.report(rule, context);
                } else if call.matches(rule.deletes) {
                    self.delete(rule, &call.program, words, context)?;
                }
            }
        }
        self.look_inside(&call, words, context)
    }
}

/// `env` and `prod` for `--env=prod`. An option's name stays whole: `--local-only` is not `local`.
fn parts(word: &Word) -> impl Iterator<Item = String> {
    let (option, rest) = match word.as_str().strip_prefix("--") {
        Some(option) => option.split_once('=').unwrap_or((option, "")),
        None => ("", word.as_str()),
    };
    rest.split(|c: char| !c.is_alphanumeric()).chain([option]).map(str::to_lowercase)
}

/// `> file`, `: > file` and `cat /dev/null > file`.
fn empties_its_output(command: &Command) -> bool {
    let words: Vec<&str> = command.words.iter().take(4).map(|word| word.as_str()).collect();
    command.assignments.is_empty()
        && matches!(
            words[..],
            [] | [":" | "true"]
                | ["cat", "/dev/null"]
                | ["echo" | "printf", ""]
                | ["echo", "-n"]
                | ["echo", "-n", ""]
        )
}

//! Decides which files a line may delete or overwrite without an approval.

use std::ops::Range;

use super::{Context, Walked, Walker, directories::Candidates};
use crate::{
    Match, ParseError,
    rules::{
        OVERWRITE_DATA, Rule,
        paths::{
            Path, components, expand_braces, is_editable, is_glob, is_irreplaceable, is_store,
            may_overlap,
        },
        program_name,
    },
    syntax::{Command, Redirect, Text, Word},
};

/// How many source files one line may remove.
const MAX_SOURCE_FILES: usize = 5;

/// The options with which `rm` removes only the files that it names.
const PLAIN_OPTIONS: [&str; 8] = ["-f", "-v", "-i", "-fv", "-vf", "--force", "--verbose", "--"];

/// These replace the content of a file.
const WRITERS: [&str; 4] = [">", "tee", "sponge", "dd"];

/// The arguments that `find` or `xargs` gives a command at run time.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Supplied {
    #[default]
    Nothing,
    Unknown,
    /// `find` replaces `{}` with disposable paths.
    DisposableInBraces,
    /// `find` pipes disposable paths into the command.
    DisposableOnStdin,
    /// `xargs` appends those.
    DisposableArguments,
}

#[derive(Default)]
pub(super) struct Deletions<'r> {
    /// Exempt deletions in a loop, a function or a trap, which a later `cd` or `mv` can affect.
    pub(super) repeated: Vec<Match<'r>>,
    /// Where `mv` or `ln` has put files that may not be disposable.
    filled: Candidates,
    /// Each file that `>` has written, and the part of the line in which that is certain.
    written: Vec<(Path, Range<usize>)>,
    source_files: usize,
}

fn operands<'w>(arguments: &[&'w Word]) -> Vec<&'w Word> {
    let end = arguments.iter().position(|word| word.as_str() == "--").unwrap_or(arguments.len());
    arguments[..end]
        .iter()
        .filter(|word| !word.as_str().starts_with('-') || !word.text.is_literal())
        .chain(arguments.iter().skip(end + 1))
        .copied()
        .collect()
}

impl<'r> Walker<'_, 'r> {
    pub(super) fn note_moves(
        &mut self,
        program: &str,
        arguments: &[&Word],
        context: &Context,
    ) -> Walked {
        if !matches!(program, "mv" | "ln" | "mount") {
            return Ok(());
        }
        let operands = operands(arguments);
        let Some((destination, sources)) = operands.split_last() else { return Ok(()) };
        let names_target = arguments
            .iter()
            .any(|word| word.as_str().starts_with('-') && word.as_str().contains('t'));
        if sources.is_empty() || names_target {
            return self.fill(None);
        }

        let destination = self.expand(destination, context)?;
        for source in sources {
            if program != "mv" || !self.is_disposable(source, context)? {
                self.fill(match destination.as_deref() {
                    Some("." | "./") => components(source.as_str()).next_back(),
                    other => other,
                })?;
            }
        }
        Ok(())
    }

    fn fill(&mut self, path: Option<&str>) -> Walked {
        let paths = self.resolve(path)?;
        self.deletions.filled.extend(paths);
        self.analysis.matches.append(&mut self.deletions.repeated);
        Ok(())
    }

    /// Reports a `>` that empties a file or replaces data, and notes the files of the others.
    pub(super) fn overwrite(
        &mut self,
        command: &Command,
        source: &Text,
        context: &Context,
    ) -> Walked {
        let own_redirects = command.redirects.len() - command.inherited_redirects;
        for (index, (redirect, file)) in command.redirects.iter().enumerate() {
            let empties = index < own_redirects && empties_its_output(command);
            if *redirect == Redirect::Overwrite
                && let Some(path) = self.overwrite_file(">", file, empties, context)?
            {
                let scope = source.span_of(command.span.end..command.certain_end);
                self.deletions.written.push((path, scope));
            }
        }
        Ok(())
    }

    /// Reports a `tee`, a `sponge` or a `dd` that replaces data.
    pub(super) fn overwrite_arguments(
        &mut self,
        program: &str,
        arguments: &[&Word],
        context: &Context,
    ) -> Walked {
        let mut options =
            arguments.iter().map(|word| word.as_str()).take_while(|word| *word != "--");
        if program == "dd" {
            for word in arguments.iter().filter(|word| word.as_str().starts_with("of=")) {
                let text = word.text.slice("of=".len()..word.text.len());
                self.overwrite_file(program, &Word { text, ..Word::default() }, false, context)?;
            }
        } else if matches!(program, "tee" | "sponge")
            && !options.any(|option| matches!(option, "-a" | "-ai" | "-ia" | "--append"))
        {
            for file in operands(arguments) {
                self.overwrite_file(program, file, false, context)?;
            }
        }
        Ok(())
    }

    /// Treats the write as a deletion if it destroys data. Otherwise returns the path, if certain.
    fn overwrite_file(
        &mut self,
        writer: &str,
        file: &Word,
        empties: bool,
        context: &Context,
    ) -> Result<Option<Path>, ParseError> {
        let name = file.as_str();
        if name.starts_with("/dev/") && !is_store(name) {
            return Ok(None);
        }

        self.spend(name.len())?;
        let expanded = self.expand(file, context)?;
        let mut paths = self.resolve(expanded.as_deref())?;
        let destroys = empties
            || is_store(expanded.as_deref().unwrap_or(name))
            || paths.iter().flatten().any(|path| self.roots.is_json_data(path));

        if destroys && let Some(rule) = self.rules.get(OVERWRITE_DATA) {
            let program = Word { text: Text::line(writer), ..Word::default() };
            self.delete(rule, writer.to_owned(), &[&program, file], context)?;
            return Ok(None);
        }
        Ok(if paths.len() == 1 { paths.pop_first().flatten() } else { None })
    }

    /// Reports the deletion unless every target is disposable.
    pub(super) fn delete(
        &mut self,
        rule: &'r Rule,
        pattern_words: String,
        words: &[&Word],
        context: &Context,
    ) -> Walked {
        let passes = match program_name(words[0].as_str()).as_str() {
            "find" => self.finds_disposable_files(words, context)?,
            program => self.has_disposable_targets(program, words, context)?,
        };
        let has_relative_path =
            words[1..].iter().any(|word| !word.as_str().starts_with(['-', '/', '$']));

        if !passes {
            self.report(rule, pattern_words, context);
        } else if context.repeats && has_relative_path {
            let span = context.span.clone().unwrap_or_default();
            self.deletions.repeated.push(Match { rule, words: pattern_words, span });
        }
        Ok(())
    }

    fn has_disposable_targets(
        &mut self,
        program: &str,
        words: &[&Word],
        context: &Context,
    ) -> Result<bool, ParseError> {
        let mut arguments = Vec::new();
        for pair in words.windows(2) {
            let is_size = program == "truncate" && matches!(pair[0].as_str(), "-s" | "--size");
            if !is_size {
                arguments.push(pair[1]);
            }
        }
        let targets = operands(&arguments);
        targets.iter().for_each(|target| self.secrets.keep_visible(target));

        let mut options =
            arguments.iter().map(|word| word.as_str()).filter(|word| word.starts_with('-'));
        let is_plain_rm = self.is_hook
            && program == "rm"
            && !context.elsewhere
            && context.supplied == Supplied::Nothing
            && options.all(|option| PLAIN_OPTIONS.contains(&option));

        for target in &targets {
            // Agents often write a scratch `.env` or key in a temporary directory.
            if !WRITERS.contains(&program) && self.names_irreplaceable_file(target, context)? {
                return Ok(false);
            }
            if !(self.is_disposable(target, context)? || is_plain_rm && self.may_remove(target)?) {
                return Ok(false);
            }
        }

        Ok(match context.supplied {
            Supplied::Unknown => false,
            Supplied::DisposableArguments => !context.elsewhere,
            _ => !targets.is_empty(),
        })
    }

    fn names_irreplaceable_file(
        &mut self,
        target: &Word,
        context: &Context,
    ) -> Result<bool, ParseError> {
        let path = self.expand(target, context)?.unwrap_or_default();
        let paths = expand_braces(&path);
        self.spend(paths.iter().map(String::len).sum())?;
        Ok(paths.iter().any(|path| is_irreplaceable(path)))
    }

    /// Whether the line wrote the file itself, or an agent's edit tool could overwrite it anyway.
    fn may_remove(&mut self, target: &Word) -> Result<bool, ParseError> {
        let name = target.as_str();
        if !target.text.is_literal()
            || is_glob(name)
            || name.contains("..")
            || self.was_filled(name)?
        {
            return Ok(false);
        }
        let paths = self.resolve(Some(name))?;
        if !all(&paths, |path| self.roots.is_ordinary_file(path)) {
            return Ok(false);
        }

        self.spend(self.deletions.written.len())?;
        let position = target.text.span().start;
        let is_own = all(&paths, |path| {
            self.deletions
                .written
                .iter()
                .any(|(own, scope)| own == path && scope.contains(&position))
        });
        if is_own {
            return Ok(true);
        }

        self.deletions.source_files += 1;
        Ok(self.roots.has_repository
            && is_editable(name)
            && self.deletions.source_files <= MAX_SOURCE_FILES)
    }

    /// Whether the command works only on a database in memory, or in a file that `rm` may delete.
    pub(super) fn opens_scratch_database(
        &mut self,
        program: &str,
        arguments: &[&Word],
        context: &Context,
    ) -> Result<bool, ParseError> {
        let ("sqlite3" | "duckdb", [file, rest @ ..]) = (program, arguments) else {
            return Ok(false);
        };
        let is_certain = self.is_hook
            && context.supplied == Supplied::Nothing
            && rest.iter().all(|word| word.text.is_literal());
        Ok(is_certain
            && match file.as_str() {
                ":memory:" => true,
                // An option or a URI.
                name if name.starts_with('-') || name.contains(':') => false,
                _ => !context.repeats && self.is_disposable(file, context)?,
            })
    }

    fn is_disposable(&mut self, target: &Word, context: &Context) -> Result<bool, ParseError> {
        if context.elsewhere {
            return Ok(false);
        }
        if target.as_str() == "{}" {
            return Ok(context.supplied == Supplied::DisposableInBraces);
        }
        let Some(path) = self.expand(target, context)? else {
            return Ok(self.is_from_mktemp(target)? && !self.deletions.filled.contains(&None));
        };
        // `delete` watches only literal paths for a later `cd`.
        if context.repeats && !target.text.is_literal() && !path.starts_with('/') {
            return Ok(false);
        }
        for path in expand_braces(&path) {
            if !self.is_disposable_path(&path)? || self.was_filled(&path)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn is_disposable_path(&mut self, path: &str) -> Result<bool, ParseError> {
        // After a symbolic link, `..` leads somewhere else than it seems to.
        if path.contains("..") {
            return Ok(false);
        }
        // Only the hook knows whether `cd /tmp/shop` enters the project.
        let is_named = self.is_hook && !is_glob(path) && components(path).next().is_some();
        let may_be_temporary = is_named || path.starts_with(['/', '~']);
        let paths = self.resolve(Some(path))?;
        Ok(all(&paths, |path| {
            self.roots.is_rebuildable(path) || may_be_temporary && self.roots.is_temporary(path)
        }))
    }

    /// Whether deleting `path` may delete a file that the line has moved or linked there.
    pub(super) fn was_filled(&mut self, path: &str) -> Result<bool, ParseError> {
        if self.deletions.filled.is_empty() {
            return Ok(false);
        }
        let paths = self.resolve(Some(path))?;
        let size: usize =
            self.deletions.filled.iter().flatten().map(|filled| filled.len() + path.len()).sum();
        self.spend(paths.len() * size)?;
        let is_untouched =
            all(&paths, |path| all(&self.deletions.filled, |filled| !may_overlap(path, filled)));
        Ok(!is_untouched)
    }
}

/// Whether every path is known, and passes the test.
fn all(paths: &Candidates, test: impl Fn(&str) -> bool) -> bool {
    paths.iter().all(|path| path.as_deref().is_some_and(&test))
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

//! Follows `cd` and simple variables, to learn which files a word names.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::{Context, WORD_COST, Walked, Walker};
use crate::{
    ParseError,
    rules::paths::{Path, is_glob},
    syntax::{Word, expanded_names, is_name_byte},
};

/// With one of these options, a program works in another directory.
pub(super) const DIRECTORY_OPTIONS: [&str; 11] = [
    "-C",
    "-chdir",
    "--chdir",
    "--cwd",
    "--dir",
    "--directory",
    "--prefix",
    "--work-tree",
    "--git-dir",
    "--project-directory",
    "--terragrunt-working-dir",
];

/// Bash changes these without an assignment.
const SHELL_VARIABLES: [&str; 7] =
    ["_", "PWD", "OLDPWD", "REPLY", "OPTARG", "MAPFILE", "BASH_REMATCH"];

/// A plain `$TMPDIR` can be empty, which would make `$TMPDIR/a` a path in the root directory.
const TEMPORARY_DIRECTORY: &str = "${TMPDIR:-/tmp}";

/// Each `cd` that may fail doubles the possibilities.
const MAX_DIRECTORIES: usize = 8;

/// Every path that a word or the working directory may stand for. `None` is an unknown one.
pub(super) type Candidates = BTreeSet<Option<Path>>;

#[derive(Default)]
pub(super) struct Directories {
    pub(super) current: Candidates,
    /// A loop, a function or a trap can change the directory at any later time.
    is_lost: bool,
    values: BTreeMap<String, Value>,
}

struct Value {
    /// `None` is a new path from `mktemp`.
    text: Option<String>,
    /// The part of the line in which the assignment has surely run.
    scope: Range<usize>,
    depth: usize,
}

impl Walker<'_, '_> {
    pub(super) fn note_directory(
        &mut self,
        program: &str,
        arguments: &[&Word],
        context: &Context,
    ) -> Walked {
        match program {
            "cd" | "pushd" | "popd" => {
                let target = match arguments {
                    [one] if program != "popd" => self.expand(one, context)?,
                    _ => None,
                };
                self.directories.is_lost |= context.repeats;
                self.change_directory(target.as_deref(), context.is_certain_cd)?;
            }
            // For these, `-C` is a number of lines or a flag.
            "grep" | "rg" | "diff" | "ls" => {}
            _ => {
                let mut names = arguments.iter().filter_map(|word| word.as_str().split('=').next());
                self.analysis.changes_directory |=
                    names.any(|name| DIRECTORY_OPTIONS.contains(&name));
            }
        }
        Ok(())
    }

    /// Unless the change `is_certain`, the next command may still run in the old directory.
    pub(super) fn change_directory(&mut self, target: Option<&str>, is_certain: bool) -> Walked {
        self.analysis.changes_directory = true;
        self.analysis.matches.append(&mut self.deletions.repeated);
        let target = target.filter(|path| {
            !path.starts_with(['-', '+'])
                && !path.contains(['$', '`'])
                && !is_glob(path)
                && !self.variables.contains_key("CDPATH")
        });
        let mut reached = self.resolve(target)?;
        if !is_certain {
            reached.append(&mut self.directories.current);
        }
        self.directories.current = reached;
        Ok(())
    }

    /// Whether the line has surely not left the project, or the directory in which it starts.
    pub(super) fn is_in_project(&self) -> bool {
        let Directories { current, is_lost, .. } = &self.directories;
        !is_lost
            && current
                .iter()
                .all(|path| path.as_ref().is_some_and(|path| self.roots.contains(path)))
    }

    /// Adds the current directories to those in which a script has been.
    pub(super) fn remember_directories(&mut self, visited: &mut Candidates) -> Walked {
        visited.extend(self.directories.current.iter().cloned());
        if visited.len() > MAX_DIRECTORIES {
            *visited = [None].into();
        }
        self.spend(visited.iter().flatten().map(|path| path.len() / 4).sum())
    }

    pub(super) fn resolve(&mut self, path: Option<&str>) -> Result<Candidates, ParseError> {
        let has_other_home = self.variables.contains_key("HOME");
        let Some(path) = path.filter(|path| !(has_other_home && path.starts_with('~'))) else {
            return Ok([None].into());
        };
        let Directories { current, is_lost, .. } = &self.directories;
        let bases = current.iter().map(|base| if *is_lost { None } else { base.as_ref() });
        let found: Candidates = bases.map(|base| self.roots.resolve(base, path)).collect();

        // Each component is later compared with several lists.
        let costs = found
            .iter()
            .flatten()
            .map(|path| path.len() + 2 * WORD_COST * path.matches('/').count());
        self.spend(costs.sum())?;
        Ok(found)
    }

    /// Notes `NAME=/a/path` and `NAME=$(mktemp …)`.
    pub(super) fn note_value(&mut self, word: &Word, scope_end: usize, depth: usize) -> Walked {
        let Some((name, value)) = word.as_str().split_once('=') else { return Ok(()) };
        let is_plain = value.bytes().all(|byte| is_name_byte(byte) || b"/.-".contains(&byte));
        let text = match &word.substitutions[..] {
            [] if is_plain && !value.starts_with('-') => Some(value.to_owned()),
            [source] if source.as_str().split(' ').next() == Some("mktemp") => {
                let command = source.as_str();
                let is_whole = value == format!("$({command})") || value == format!("`{command}`");
                if !is_whole || self.parse(source)?.commands(source)?.len() != 1 {
                    return Ok(());
                }
                None
            }
            _ => return Ok(()),
        };
        let scope = word.text.span().end..scope_end;
        self.directories.values.insert(name.to_owned(), Value { text, scope, depth });
        Ok(())
    }

    /// The value of the variable that starts `word`, and the length of its expansion. Nothing else
    /// in the line may be able to set the variable.
    fn leading_value(&mut self, word: &Word) -> Result<Option<(&Value, usize)>, ParseError> {
        let text = word.as_str();
        let name = expanded_names(text).next().unwrap_or_default();
        // `IFS` can split the path into others.
        if !self.directories.values.contains_key(name)
            || self.variables.contains_key("IFS")
            || SHELL_VARIABLES.contains(&name)
        {
            return Ok(None);
        }

        self.spend(self.line.len())?;
        let forms = [format!("${name}"), format!("${{{name}}}"), format!("${{{name}:?}}")];
        let length = forms.iter().find(|one| text.starts_with(*one)).map(String::len);
        let length = length.filter(|&length| (0..length).all(|at| word.text.is_expanded(at)));
        let value = self.directories.values.get(name).filter(|value| {
            value.scope.contains(&word.text.span().start)
                && possible_assignments(self.line, name) == 1
                && !self.line.contains("mktemp()")
        });
        Ok(value.zip(length))
    }

    pub(super) fn is_from_mktemp(&mut self, word: &Word) -> Result<bool, ParseError> {
        let value = self.leading_value(word)?;
        Ok(value.is_some_and(|(value, length)| value.text.is_none() && length == word.text.len()))
    }

    /// The word as the program receives it, if the line shows that.
    pub(super) fn expand(
        &mut self,
        word: &Word,
        context: &Context,
    ) -> Result<Option<String>, ParseError> {
        if word.text.is_literal() {
            return Ok(Some(word.as_str().to_owned()));
        }
        if !self.is_hook {
            return Ok(None);
        }

        let is_temporary = word.as_str().starts_with(TEMPORARY_DIRECTORY)
            && word.text.is_expanded(0)
            && !self.variables.contains_key("TMPDIR");
        let (start, length) = match self.leading_value(word)? {
            // An inner shell may not inherit the variable.
            Some((Value { text: Some(text), depth, .. }, length)) if *depth == context.depth => {
                (text.as_str(), length)
            }
            _ if is_temporary => ("/tmp", TEMPORARY_DIRECTORY.len()),
            _ => ("", 0),
        };

        // Any number can stand for the process id.
        let rest = word.as_str()[length..].replace("$$", "0");
        Ok((!rest.contains(['$', '`', '('])).then(|| format!("{start}{rest}")))
    }
}

/// How often `name` stands alone in `line`, as in `name=…`, `read name` and `for name in`.
fn possible_assignments(line: &str, name: &str) -> usize {
    line.match_indices(name)
        .filter(|&(at, _)| stands_alone(&line[..at], &line[at + name.len()..]))
        .count()
}

/// Whether the name between these two strings is neither expanded nor part of a longer word.
fn stands_alone(before: &str, after: &str) -> bool {
    !before.ends_with("${")
        && !before
            .bytes()
            .next_back()
            .is_some_and(|byte| is_name_byte(byte) || b"$-/.".contains(&byte))
        && !after.bytes().next().is_some_and(|byte| is_name_byte(byte) || byte == b'.')
}

//! The exception for deleting what is rebuildable or temporary.

use std::{collections::BTreeMap, ops::Range};

use super::{Context, WORD_COST, Walked, Walker};
use crate::{
    Match, ParseError,
    rules::{
        Rule,
        disposable::{Place, components, expand_braces, may_match},
        program_name,
    },
    syntax::{Word, is_name_byte},
};

/// With these, a program works in another directory.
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
pub(super) struct Deletions {
    left_project: bool,
    /// Exempt deletions in a loop, a function or a trap, which a later `cd` can still affect.
    repeated: Vec<Match>,
    /// Each variable from `mktemp`, and the part of the line in which it surely has that value.
    temporary: BTreeMap<String, Range<usize>>,
    /// Where `mv` or `ln` has put files that may not be disposable.
    filled: Vec<String>,
}

impl Deletions {
    pub(super) fn outside_after_all(self) -> Vec<Match> {
        if self.left_project { self.repeated } else { Vec::new() }
    }
}

fn operands<'w>(arguments: &[&'w Word]) -> Vec<&'w Word> {
    let end = arguments.iter().position(|word| word.as_str() == "--").unwrap_or(arguments.len());
    let is_operand = |word: &&&Word| !word.as_str().starts_with('-') || !word.text.is_literal();
    arguments[..end]
        .iter()
        .filter(is_operand)
        .chain(arguments.iter().skip(end + 1))
        .copied()
        .collect()
}

impl Walker<'_> {
    pub(super) fn is_in_project(&self, directory: &str) -> bool {
        !directory.contains(['$', '`'])
            && matches!(Place::of(directory, self.project), Place::Relative(_) | Place::Project(_))
    }

    pub(super) fn note_directory(&mut self, program: &str, words: &[&Word]) {
        let operands = operands(&words[1..]);
        match program {
            "cd" | "pushd" | "popd" => {
                self.analysis.changes_directory = true;
                let stays = matches!(operands[..], [one] if self.is_in_project(one.as_str()));
                self.deletions.left_project |= !stays || self.variables.contains_key("CDPATH");
            }
            "mv" | "ln" | "mount" => {
                let Some((destination, sources)) = operands.split_last() else { return };
                let is_disposable =
                    |word: &&Word| Place::of(word.as_str(), self.project).is_disposable();
                if words.iter().any(|word| word.as_str().starts_with("-t")) {
                    self.deletions
                        .filled
                        .extend(operands.iter().map(|word| word.as_str().to_owned()));
                } else if program != "mv" || !sources.iter().all(is_disposable) {
                    self.deletions.filled.push(destination.as_str().to_owned());
                }
            }
            // For these, `-C` is a number of lines or a flag.
            "grep" | "rg" | "diff" | "ls" => {}
            _ => {
                let option = |word: &&Word| word.as_str().split('=').next().map(str::to_owned);
                let mut options = words.iter().filter_map(option);
                self.analysis.changes_directory |=
                    options.any(|o| DIRECTORY_OPTIONS.contains(&&*o));
            }
        }
    }

    /// Notes `NAME=$(mktemp …)`, if nothing else in the line can set that variable.
    pub(super) fn note_temporary(&mut self, word: &Word, scope: Range<usize>) -> Walked {
        let (Some((name, value)), [source]) = (word.assignment(), &word.substitutions[..]) else {
            return Ok(());
        };
        let command = source.as_str();
        let spellings = [format!("{name}=$({command})"), format!("{name}=`{command}`")];
        let is_whole = spellings.iter().any(|spelling| spelling == word.as_str());
        if !is_whole || command.split(' ').next() != Some("mktemp") {
            return Ok(());
        }
        self.spend(self.line.len())?;
        let is_alone = self.parse(source)?.commands(source)?.len() == 1;
        // `IFS` can split the path into others.
        let is_changed = self.variables.contains_key("IFS") || self.line.contains("mktemp()");
        if is_alone && !is_changed && possible_assignments(self.line, name) == 1 {
            self.deletions.temporary.insert(name.to_owned(), value.span().end..scope.end);
        }
        Ok(())
    }

    /// Reports the deletion unless every target is disposable.
    pub(super) fn delete(
        &mut self,
        rule: &'static Rule,
        program: &str,
        words: &[&Word],
        context: &Context,
    ) -> Walked {
        let passes = if program == "find" {
            self.finds_disposable_files(words, context)?
        } else {
            let has_size = |at: usize| {
                matches!(words[at - 1].as_str(), "-s" | "--size") && program == "truncate"
            };
            let arguments: Vec<_> =
                (1..words.len()).filter(|&at| !has_size(at)).map(|at| words[at]).collect();
            let targets = operands(&arguments);
            targets.iter().for_each(|target| self.secrets.keep_visible(target));
            let mut passes = match context.supplied {
                Supplied::Unknown => false,
                Supplied::DisposableArguments => !context.elsewhere,
                _ => !targets.is_empty(),
            };
            for target in targets {
                passes = passes && self.is_disposable(target, context)?;
            }
            passes
        };
        if !passes {
            self.report(rule, context);
        } else if context.repeats
            && words.iter().skip(1).any(|w| !w.as_str().starts_with(['-', '/', '$']))
        {
            self.deletions
                .repeated
                .push(Match { rule, span: context.span.clone().unwrap_or_default() });
        }
        Ok(())
    }

    fn is_disposable(&mut self, target: &Word, context: &Context) -> Result<bool, ParseError> {
        let path = target.as_str();
        if context.elsewhere || self.was_filled(path)? {
            return Ok(false);
        }
        if !target.text.is_literal() {
            let name = path.strip_prefix("${").and_then(|name| name.strip_suffix('}'));
            let name = name.map(|name| name.trim_end_matches(":?")).or(path.strip_prefix('$'));
            let scope = name.and_then(|name| self.deletions.temporary.get(name));
            let whole = (0..path.len()).all(|at| target.text.is_expanded(at));
            return Ok(
                whole && scope.is_some_and(|scope| scope.contains(&target.text.span().start))
            );
        }
        if path == "{}" {
            return Ok(context.supplied == Supplied::DisposableInBraces);
        }
        Ok(expand_braces(path).iter().all(|path| self.is_disposable_path(path)))
    }

    fn is_disposable_path(&self, path: &str) -> bool {
        let place = Place::of(path, self.project);
        place.is_disposable()
            && !(self.deletions.left_project && matches!(place, Place::Relative(_)))
    }

    /// Whether deleting `path` may delete what the line has moved or linked there.
    fn was_filled(&mut self, path: &str) -> Result<bool, ParseError> {
        self.spend(self.deletions.filled.iter().map(|filled| 1 + filled.len() + path.len()).sum())?;
        let overlaps = |filled: &String| {
            let filled = components(filled);
            let same = |(part, name): (&&str, &&str)| may_match(part, name) || part.contains('{');
            !filled.is_empty() && components(path).iter().zip(&filled).all(same)
        };
        Ok(self.deletions.filled.iter().any(overlaps))
    }

    /// Whether `find … -print0 | xargs -0 …` passes only disposable paths. Without `-print0`, a
    /// name with a space becomes several others.
    pub(super) fn lists_disposable_files(
        &mut self,
        find: &[&Word],
        xargs: &[&Word],
    ) -> Result<bool, ParseError> {
        let program = |words: &[&Word]| words.first().map(|word| program_name(word.as_str()));
        if program(xargs).as_deref() != Some("xargs") || program(find).as_deref() != Some("find") {
            return Ok(false);
        }
        // Other actions and options print or read other paths.
        let prints = |word: &&str| {
            ["-print", "-fprint", "-exec", "-ok", "-ls"]
                .iter()
                .any(|action| word.starts_with(action))
        };
        let arguments = xargs[1..].iter().map(|word| word.as_str());
        let options: Vec<_> = arguments.take_while(|word| word.starts_with('-')).collect();
        Ok(find.iter().map(|word| word.as_str()).filter(prints).eq(["-print0"])
            && matches!(options[..], ["-0" | "-0r" | "-r0"] | ["-0", "-r"] | ["-r", "-0"])
            && self.finds_disposable_files(find, &Context::default())?)
    }

    /// Whether all that `find` selects is disposable, because of where it looks or what for.
    pub(super) fn finds_disposable_files(
        &mut self,
        words: &[&Word],
        context: &Context,
    ) -> Result<bool, ParseError> {
        let arguments: Vec<&str> = words[1..].iter().map(|word| word.as_str()).collect();
        let is_root = |word: &&&str| !word.starts_with(['-', '(', '!']);
        let (roots, expression) = arguments.split_at(arguments.iter().take_while(is_root).count());
        let is_plain = words.iter().all(|word| word.text.is_literal())
            && !expression.iter().any(|word| matches!(*word, "-follow" | "-files0-from" | ","));
        if context.elsewhere
            || context.supplied == Supplied::Unknown
            || roots.is_empty()
            || !is_plain
        {
            return Ok(false);
        }
        if expression == ["-type", "d", "-empty", "-delete"] {
            return Ok(true);
        }
        let names = required_names(expression);
        let longest = arguments.iter().map(|word| word.len()).max().unwrap_or(0);
        self.spend(roots.len() * (names.len() + 1) * (WORD_COST + longest))?;
        for root in roots {
            let is_disposable = |name: &&str| self.is_disposable_path(&format!("{root}/{name}"));
            let by_name = !names.is_empty() && names.iter().all(is_disposable);
            if !(by_name || self.is_disposable_path(root)) || self.was_filled(root)? && *root != "."
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// `find` acts only on files with one of these names. Empty if it may act on others.
fn required_names<'a>(expression: &[&'a str]) -> Vec<&'a str> {
    const ACTIONS: [&str; 6] = ["-delete", "-exec", "-execdir", "-ok", "-okdir", "-print0"];
    let first_action = expression.iter().take_while(|word| !ACTIONS.contains(word)).count();
    let (tests, actions) = expression.split_at(first_action);
    let is_negated = |at: usize| at > 0 && matches!(tests[at - 1], "!" | "-not");
    let is_name =
        |at: usize| matches!(tests.get(at), Some(&("-name" | "-iname"))) && !is_negated(at);
    // Every alternative must have a name, and no group may be negated.
    let is_certain = !actions.iter().any(|word| matches!(*word, "-o" | "-or"))
        && tests.iter().enumerate().all(|(at, test)| match *test {
            "-o" | "-or" => at >= 2 && is_name(at - 2) && is_name(at + 1),
            "(" => !is_negated(at),
            _ => true,
        });
    (1..tests.len()).filter(|at| is_certain && is_name(at - 1)).map(|at| tests[at]).collect()
}

/// How often `name` stands alone in `line`, as in `name=…`, `read name` and `for name in`.
fn possible_assignments(line: &str, name: &str) -> usize {
    let is_part = |byte: u8| is_name_byte(byte) || b"$-/.".contains(&byte);
    let stands_alone = |&(at, _): &(usize, &str)| {
        let before = &line[..at];
        let after = &line[at + name.len()..];
        !before.ends_with("${")
            && !before.bytes().next_back().is_some_and(is_part)
            && !after.bytes().next().is_some_and(|byte| is_name_byte(byte) || byte == b'.')
    };
    line.match_indices(name).filter(stands_alone).count()
}

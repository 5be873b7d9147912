//! A context field of the type `"shell"`. Whoever shows it parses it, so that no summary comes from
//! the requester. This is only a view: the request hash covers the source text.

use std::{collections::BTreeSet, ops::Range};

use serde_json::{Map, Value};

use crate::{Analysis, Match, Rule, RuleSet, rules::DELETE_FILES};

/// The field's type in a policy.
pub const FIELD_TYPE: &str = "shell";

/// The action that a coding agent's hook requests for a shell command.
pub const RUN_COMMAND: &str = "run_command";

/// The action that a coding agent's hook requests for a call of any other tool.
pub const USE_TOOL: &str = "use_tool";

/// The fields in which a coding agent's hook sends the directory, the tool's name and the tool's
/// other arguments.
pub const DIRECTORY_FIELD: &str = "cwd";
pub const TOOL_FIELD: &str = "tool";
const INPUT_FIELD: &str = "input";

/// Whether an operation is one that a coding agent's hook requests. `has_field` says whether its
/// context has a field.
pub fn is_from_hook(action: &str, has_field: impl Fn(&str) -> bool) -> bool {
    [RUN_COMMAND, USE_TOOL].contains(&action) && has_field(TOOL_FIELD) && has_field(DIRECTORY_FIELD)
}

/// The arguments in which agents let the model choose the directory of a shell command.
pub const DIRECTORY_ARGUMENTS: [&str; 4] = ["cwd", "dir_path", "directory", "workdir"];

/// The tool whose commands are not bash.
pub const POWERSHELL_TOOL: &str = "PowerShell";

/// A parsed command line.
pub struct ShellLine<'a> {
    pub source: &'a str,
    pub analysis: Analysis<'a>,
    /// The directory in which all its commands run, if that is known.
    pub directory: Option<&'a str>,
}

/// The matches of one rule.
pub struct RuleMatches<'a> {
    pub rule: &'a Rule,
    /// See [`Match::words`].
    pub words: String,
    /// The first command that it matches, with its wrappers.
    pub first: &'a str,
    pub count: usize,
}

impl<'a> ShellLine<'a> {
    /// `None` if the field is no string, is PowerShell, or cannot be parsed.
    pub fn parse(context: &'a Map<String, Value>, field: &str) -> Option<Self> {
        Self::parse_with(context, field, RuleSet::built_in())
    }

    /// Like [`Self::parse`], with a team's rules.
    pub fn parse_with(
        context: &'a Map<String, Value>,
        field: &str,
        rules: &'a RuleSet,
    ) -> Option<Self> {
        if context.get(TOOL_FIELD).and_then(Value::as_str) == Some(POWERSHELL_TOOL) {
            return None;
        }
        let source = context.get(field)?.as_str()?;
        let directory = context.get(DIRECTORY_FIELD).and_then(Value::as_str);

        let chosen = DIRECTORY_ARGUMENTS
            .into_iter()
            .filter_map(|name| context.get(INPUT_FIELD)?.get(name)?.as_str())
            .filter(|path| !path.is_empty() && Some(*path) != directory);
        let analysis = analyze_in(chosen, source, rules)?;

        // Another argument of the tool, such as `workdir`, can replace the directory.
        let stays = !analysis.changes_directory && !context.contains_key(INPUT_FIELD);
        Some(Self { source, directory: if stays { directory } else { None }, analysis })
    }

    /// The matches in the order of the line, but with file deletions last, because those are often
    /// only the cleanup before the command that matters.
    fn ranked(&self) -> Vec<&Match<'a>> {
        let mut matches = Vec::from_iter(&self.analysis.matches);
        matches.sort_by_key(|found| found.rule.id == DELETE_FILES);
        matches
    }

    /// The rules that match, in the order of their first matches, but with file deletions last.
    pub fn rules(&self) -> Vec<RuleMatches<'a>> {
        let mut rules: Vec<RuleMatches<'a>> = Vec::new();
        for found in self.ranked() {
            match rules.iter_mut().find(|known| known.rule.id == found.rule.id) {
                Some(known) => known.count += 1,
                None => rules.push(RuleMatches {
                    rule: found.rule,
                    words: found.words.clone(),
                    first: self.source.get(found.span.clone()).unwrap_or(self.source),
                    count: 1,
                }),
            }
        }
        rules
    }

    /// The number of commands outside the first of [`Self::rules`], and of other matches.
    pub fn others(&self) -> (usize, usize) {
        let Analysis { commands, matches, .. } = &self.analysis;
        let Some(first) = self.ranked().into_iter().next() else { return (commands.len(), 0) };
        let spans: BTreeSet<_> = matches.iter().map(|one| (one.span.start, one.span.end)).collect();
        (commands.iter().filter(|one| !overlap(one, &first.span)).count(), spans.len() - 1)
    }

    /// The source, cut at each line break and between the commands on one line. Each piece has its
    /// line number and says whether it is part of a match. Only line breaks and the spaces before
    /// a cut are left out.
    pub fn pieces(&self) -> Vec<(usize, &'a str, bool)> {
        let Analysis { commands, matches, .. } = &self.analysis;
        let mut pieces = Vec::new();
        let mut line_start = 0;
        // One pass, because a line can have thousands of both pieces and matches.
        let mut matches = matches.iter().peekable();
        let mut matched_until = 0_usize;

        for (line, number) in self.source.split('\n').zip(1..) {
            let line = line_start..line_start + line.len();
            line_start = line.end + 1;
            let later = &commands[commands.partition_point(|one| one.end <= line.start)..];
            let on_line = later.iter().take_while(|one| one.start < line.end);
            let mut start = line.start;
            for end in on_line.skip(1).map(|one| one.start).chain([line.end]) {
                let text = self.source.get(start..end).unwrap_or_default();
                let text = if end == line.end { text } else { text.trim_end_matches(' ') };
                while let Some(one) = matches.next_if(|one| one.span.start < end) {
                    matched_until = matched_until.max(one.span.end);
                }
                pieces.push((number, text, start < matched_until));
                start = end;
            }
        }
        pieces
    }
}

/// Analyzes `source` as if a `cd` to each directory came first. The spans are those of `source`.
fn analyze_in<'a, 'r>(
    directories: impl Iterator<Item = &'a str>,
    source: &str,
    rules: &'r RuleSet,
) -> Option<Analysis<'r>> {
    let moves: Vec<String> =
        directories.map(|path| format!("cd '{}'\n", path.replace('\'', r"'\''"))).collect();
    let moves = moves.concat();
    let mut analysis = rules.analyze_once(&format!("{moves}{source}")).ok()?;
    analysis.commands.retain(|span| span.start >= moves.len());
    let matches = analysis.matches.iter_mut().map(|found| &mut found.span);
    for span in analysis.commands.iter_mut().chain(matches) {
        *span = span.start.saturating_sub(moves.len())..span.end.saturating_sub(moves.len());
    }
    Some(analysis)
}

fn overlap(one: &Range<usize>, other: &Range<usize>) -> bool {
    one.start < other.end && other.start < one.end
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn context(command: &str) -> Map<String, Value> {
        Map::from_iter([("command".to_owned(), json!(command))])
    }

    #[test]
    fn each_command_gets_a_line_and_matches_are_marked() {
        let context = context("cd a && git reset --hard; ls\nif true; then dropdb x; fi");
        let expected = [
            (1, "cd a &&", false),
            (1, "git reset --hard;", true),
            (1, "ls", false),
            (2, "if true; then", false),
            (2, "dropdb x; fi", true),
        ];
        assert_eq!(ShellLine::parse(&context, "command").unwrap().pieces(), expected);
    }

    #[test]
    fn directory_in_the_input_counts_as_cd() {
        for name in DIRECTORY_ARGUMENTS {
            for (path, is_match) in
                [("web", false), ("/srv", false), ("/var/www", true), ("/var/it's", true)]
            {
                let mut context = context("ls; rm -rf dist");
                context.insert("cwd".to_owned(), json!("/srv"));
                context.insert("input".to_owned(), json!({ name: path }));
                let pieces = ShellLine::parse(&context, "command").unwrap().pieces();
                assert_eq!(pieces, [(1, "ls;", false), (1, "rm -rf dist", is_match)], "{path}");
            }
        }
    }

    proptest! {
        #[test]
        fn pieces_leave_out_only_white_space(
            source in "(ls|é|rm -r x|;|&&|\\||\n| |'|#|\\(|\\)|\\$\\(|<<E|E|\\\\){0,16}",
        ) {
            let context = context(&source);
            if let Some(line) = ShellLine::parse(&context, "command") {
                let shown: String = line.pieces().into_iter().map(|(_, text, _)| text).collect();
                prop_assert_eq!(shown.replace(' ', ""), source.replace([' ', '\n'], ""));
            }
        }
    }
}

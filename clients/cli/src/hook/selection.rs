//! Which calls the hook holds, and `hook test`, which explains that for one command.

use std::{env, fmt::Write, path::Path};

use approval_api::escape::Sentence;
use approval_command::shell::quote;
use approval_shell::{Match, ParseError, Rule};
use clap::Args;
use regex::{Regex, RegexBuilder};

use super::payload::ToolCall;
use crate::{
    exit::{CommandFailure, Exit},
    output::paged,
};

/// The options that select shell commands. Patterns are compiled only when they decide, because
/// that costs more than the rest of the hook.
#[derive(Args, Default)]
pub(super) struct Selection {
    /// Also hold the shell commands that match this regular expression; can be repeated.
    #[arg(long = "if", value_name = "REGEX")]
    patterns: Vec<String>,
    /// Turn off this built-in rule; can be repeated. `hook test` names the rules of a command.
    #[arg(long = "skip", value_name = "RULE", value_parser = parse_rule)]
    skipped: Vec<&'static Rule>,
    /// Hold every shell command.
    #[arg(long, conflicts_with_all = ["patterns", "skipped"])]
    all: bool,
}

fn parse_rule(id: &str) -> Result<&'static Rule, String> {
    approval_shell::rule(id).ok_or_else(|| {
        let ids: Vec<&str> = approval_shell::rules().iter().map(|rule| rule.id).collect();
        format!("no such rule; the rules are {}", ids.join(", "))
    })
}

/// Compiles the value of `option`. Its `.` also matches newlines, since a command can have several
/// lines.
pub(super) fn regex(option: &str, pattern: &str) -> Result<Regex, CommandFailure> {
    RegexBuilder::new(pattern).dot_matches_new_line(true).build().map_err(|error| {
        CommandFailure::new(Exit::Usage, format!("{option} is not a valid pattern: {error}"))
    })
}

impl Selection {
    /// Whether the shell command of `call` needs an approval.
    pub(super) fn holds(&self, call: &ToolCall, command: &str) -> Result<bool, CommandFailure> {
        if self.all || call.is_powershell() {
            return Ok(true);
        }
        // Files are rebuildable only within the project, so the rules must see a change of
        // directory that the model makes outside the command.
        let moves = call.chosen_directories().map(|path| format!("cd {}\n", quote(path)));
        let line = moves.collect::<String>() + command;
        let is_clear = self.matches(&line, &call.cwd).is_ok_and(|matches| matches.is_empty());
        Ok(!is_clear || !self.matching_patterns(command)?.is_empty())
    }

    fn matches(&self, line: &str, cwd: &str) -> Result<Vec<Match>, ParseError> {
        let project = Some(cwd).filter(|cwd| Path::new(cwd).is_absolute());
        let mut matches = approval_shell::analyze(line, project)?.matches;
        matches.retain(|found| self.skipped.iter().all(|rule| rule.id != found.rule.id));
        Ok(matches)
    }

    fn matching_patterns(&self, command: &str) -> Result<Vec<&str>, CommandFailure> {
        let mut matching = Vec::new();
        for pattern in &self.patterns {
            if regex("--if", pattern)?.is_match(command) {
                matching.push(pattern.as_str());
            }
        }
        Ok(matching)
    }

    /// Each reason to hold a line of bash, for people.
    fn reasons(&self, line: &str, cwd: &str) -> Result<Vec<String>, CommandFailure> {
        let mut reasons = match self.matches(line, cwd) {
            Err(error) => vec![error.to_string()],
            Ok(matches) => {
                Vec::from_iter(matches.into_iter().map(|Match { rule, span, .. }| {
                    format!("{} ({}): {}", rule.sentence, rule.id, line.get(span).unwrap_or(line))
                }))
            }
        };
        let patterns = self.matching_patterns(line)?;
        reasons.extend(patterns.iter().map(|pattern| format!("it matches --if {pattern}")));
        reasons.extend(self.all.then(|| "--all holds every command".to_owned()));
        Ok(reasons)
    }

    pub(super) fn validate(&self) -> Result<(), CommandFailure> {
        self.matching_patterns("").map(drop)
    }

    /// The same options as command-line arguments.
    pub(super) fn to_arguments(&self) -> Vec<String> {
        let patterns = self.patterns.iter().map(|pattern| format!("--if={pattern}"));
        let skipped = self.skipped.iter().map(|rule| format!("--skip={}", rule.id));
        patterns.chain(skipped).chain(self.all.then(|| "--all".to_owned())).collect()
    }
}

#[derive(Args)]
#[command(after_help = "\
Runs nothing, and needs no server. It does not read an agent's settings, so pass the options \
that you gave to `hook install`. Exit codes: 0 the command passes, 3 it is held.

Examples:
  approvalctl hook test 'git reset --hard'
  approvalctl hook test --skip infra-apply 'terraform apply'")]
pub(super) struct Test {
    /// A line of bash, as one argument.
    #[arg(value_name = "COMMAND")]
    line: String,
    #[command(flatten)]
    selection: Selection,
}

impl Test {
    pub(super) fn run(self) -> Result<(), CommandFailure> {
        let reasons = self.selection.reasons(&self.line, &env::current_dir()?.to_string_lossy())?;
        if reasons.is_empty() {
            return Ok(paged("Passes: no rule matches.\n")?);
        }
        let mut text = "Held:\n".to_owned();
        // Writing to a String cannot fail.
        for reason in reasons {
            let _ = writeln!(text, "  {}", Sentence(&reason));
        }
        let masked = approval_shell::mask(&self.line, "", |_| [0; 32]).line;
        if masked != self.line {
            let _ = writeln!(text, "Sent with placeholders:\n  {}", Sentence(&masked));
        }
        paged(&text)?;
        Err(CommandFailure::already_reported(Exit::Held))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn holds(selection: &Selection, tool: &str, input: Value) -> bool {
        let call = ToolCall::example(tool, input);
        selection.holds(&call, call.command.as_deref().expect("a shell tool")).expect("valid")
    }

    #[test]
    fn options_add_to_the_built_in_rules_or_turn_them_off() {
        let built_in = Selection::default();
        let patterns = vec!["^make deploy".to_owned(), "one.*two".to_owned()];
        let added = Selection { patterns, ..Selection::default() };
        let skipped = vec![parse_rule("git-discard").expect("a rule")];
        let reduced = Selection { skipped, ..Selection::default() };
        let all = Selection { all: true, ..Selection::default() };
        for (command, expected) in [
            ("ls", [false, false, false, true]),
            ("rm -rf /srv/dist", [false, false, false, true]),
            ("echo one\necho two", [false, true, false, true]),
            ("git reset --hard", [true, true, false, true]),
            ("git reset --hard && rm -rf src", [true; 4]),
            ("echo 'a", [true; 4]),
        ] {
            let selections = [&built_in, &added, &reduced, &all];
            let held = selections.map(|one| holds(one, "Bash", json!({ "command": command })));
            assert_eq!(held, expected, "{command}");
            let explained = selections.map(|one| one.reasons(command, "/srv").expect("valid"));
            assert_eq!(explained.map(|reasons| !reasons.is_empty()), expected, "{command}");
        }
    }

    #[test]
    fn powershell_is_always_held() {
        assert!(holds(&Selection::default(), "PowerShell", json!({ "command": "ls" })));
    }

    #[test]
    fn directory_in_the_input_counts_as_cd() {
        for field in ["cwd", "dir_path", "directory", "workdir"] {
            for (directory, expected) in [("web", false), ("/srv/web", false), ("/var/www", true)] {
                let input = json!({ "command": "rm -rf dist", field: directory });
                assert_eq!(holds(&Selection::default(), "Bash", input), expected, "{directory}");
            }
        }
    }
}

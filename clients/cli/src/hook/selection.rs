//! Which calls the hook holds, and `hook test`, which explains that for one command.

use std::{
    env,
    error::Error,
    fmt::Write,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{self, Path, PathBuf},
};

use approval_api::{escape::Sentence, text_file};
use approval_command::shell::quote;
use approval_shell::{Location, Match, ParseError, Rule, RuleSet};
use clap::Args;

use super::payload::ToolCall;
use crate::{
    environment::git_root,
    exit::{CommandFailure, Exit},
    output::paged,
};

/// The options that select shell commands.
#[derive(Args, Default)]
pub(super) struct Selection {
    /// A TOML file with your own rules, and exceptions to the built-in ones.
    #[arg(long, value_name = "FILE")]
    rules: Option<PathBuf>,
    /// Turn off this built-in rule; can be repeated. `hook test` names the rules of a command.
    #[arg(long = "skip", value_name = "RULE", value_parser = parse_rule)]
    skipped: Vec<&'static Rule>,
    /// Hold every shell command.
    #[arg(long, conflicts_with_all = ["rules", "skipped"])]
    all: bool,
}

fn parse_rule(id: &str) -> Result<&'static Rule, String> {
    approval_shell::rule(id).ok_or_else(|| {
        let ids: Vec<&str> = approval_shell::rules().iter().map(|rule| &*rule.id).collect();
        format!("no such rule; the rules are {}", ids.join(", "))
    })
}

/// Reads only a regular file, because a pipe would block the hook until the agent's timeout.
fn read_rules(file: &Path) -> Result<RuleSet, Box<dyn Error>> {
    if file.is_relative() {
        return Err("the path must be absolute, or each project could supply the file".into());
    }
    if !fs::metadata(file)?.is_file() {
        return Err("it is not a regular file".into());
    }
    Ok(RuleSet::parse(&text_file::read(file)?)?)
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
        let rules = self.rule_set()?;
        Ok(!self.matches(&rules, &line, &call.cwd).is_ok_and(|matches| matches.is_empty()))
    }

    fn rule_set(&self) -> Result<RuleSet, CommandFailure> {
        let rules = self.rules.as_deref().map(read_rules).transpose();
        Ok(rules.map_err(|why| self.invalid_rules(&*why))?.unwrap_or_default())
    }

    fn invalid_rules(&self, why: &dyn Error) -> CommandFailure {
        let file = self.rules.clone().unwrap_or_default();
        CommandFailure::new(Exit::Usage, format!("cannot use --rules {}: {why}", file.display()))
    }

    fn matches<'r>(
        &self,
        rules: &'r RuleSet,
        line: &str,
        directory: &str,
    ) -> Result<Vec<Match<'r>>, ParseError> {
        let home = env::home_dir();
        // The home directory can have a second path, through a symbolic link.
        let root = git_root(Path::new(directory))
            .filter(|root| !home.as_ref().is_some_and(|home| is_same_file(home, root)));
        let location = Location {
            directory,
            git_root: root.and_then(Path::to_str),
            home: home.as_deref().and_then(Path::to_str),
        };
        let mut matches = rules.select(line, location)?;
        matches.retain(|found| self.skipped.iter().all(|rule| rule.id != found.rule.id));
        Ok(matches)
    }

    /// Each reason to hold a line of bash, for people.
    fn reasons(&self, line: &str, cwd: &str) -> Result<Vec<String>, CommandFailure> {
        let mut reasons = match self.matches(&self.rule_set()?, line, cwd) {
            Err(error) => vec![error.to_string()],
            Ok(matches) => {
                Vec::from_iter(matches.into_iter().map(|Match { rule, span, .. }| {
                    format!("{} ({}): {}", rule.message, rule.id, line.get(span).unwrap_or(line))
                }))
            }
        };
        reasons.extend(self.all.then(|| "--all holds every command".to_owned()));
        Ok(reasons)
    }

    /// Resolves a path that a person has typed. The hook itself accepts no relative one.
    pub(super) fn make_path_absolute(&mut self) -> io::Result<()> {
        self.rules = self.rules.as_deref().map(path::absolute).transpose()?;
        Ok(())
    }

    /// Checks the selection, and also tries the file's examples, which would cost too much before
    /// every command.
    pub(super) fn validate(&self) -> Result<(), CommandFailure> {
        self.rule_set()?.check_examples().map_err(|why| self.invalid_rules(&why))
    }

    /// The same options as command-line arguments.
    pub(super) fn to_arguments(&self) -> Vec<String> {
        let rules = self.rules.iter().map(|file| format!("--rules={}", file.display()));
        let skipped = self.skipped.iter().map(|rule| format!("--skip={}", rule.id));
        rules.chain(skipped).chain(self.all.then(|| "--all".to_owned())).collect()
    }
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    device_and_inode(one) == device_and_inode(other)
}

fn device_and_inode(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

#[derive(Args)]
#[command(after_help = "\
Runs nothing, and needs no server. It does not read an agent's settings, so pass the options \
that you gave to `hook install`. Exit codes: 0 the command passes, 3 it is held.

Examples:
  approvalctl hook test 'git reset --hard'
  approvalctl hook test --rules team-rules.toml 'shopctl payouts send'
  approvalctl hook test --skip infra-apply 'terraform apply'")]
pub(super) struct Test {
    /// A line of bash, as one argument.
    #[arg(value_name = "COMMAND")]
    line: String,
    #[command(flatten)]
    selection: Selection,
}

impl Test {
    pub(super) fn run(mut self) -> Result<(), CommandFailure> {
        self.selection.make_path_absolute()?;
        self.selection.validate()?;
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
        selection.holds(&call, call.command.as_deref().unwrap()).unwrap()
    }

    #[test]
    fn options_add_to_the_built_in_rules_or_turn_them_off() {
        let built_in = Selection::default();
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "[[rule]]\nid = 'a'\nmessage = 'A'\ncommands = ['echo two']").unwrap();

        let added = Selection { rules: Some(file.path().to_owned()), ..Selection::default() };
        let skipped = vec![parse_rule("git-discard").unwrap()];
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
            let explained = selections.map(|one| one.reasons(command, "/srv").unwrap());
            assert_eq!(explained.map(|reasons| !reasons.is_empty()), expected, "{command}");
        }
    }

    #[test]
    fn source_file_may_be_removed_only_from_a_repository() {
        let root = tempfile::tempdir().unwrap();
        let directory = format!("{}/web", root.path().display());
        let reasons = || Selection::default().reasons("rm a.py", &directory).unwrap();
        assert_eq!(reasons().len(), 1);
        fs::create_dir(root.path().join(".git")).unwrap();
        assert_eq!(reasons().len(), 0);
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

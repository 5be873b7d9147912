//! Finds the dangerous commands in a line of bash, and masks its secrets.
//!
//! The hook uses this crate to select what it holds, and the server to show approvers the
//! dangerous part and to hide secrets in commands. It prevents mistakes and is no security
//! boundary: a line that matches no rule can still do anything.
//!
//! `syntax` turns a line into simple commands, `walk` follows them into wrappers, substitutions
//! and pipes, and `rules` matches each against `rules.toml`. Input may be hostile, so its size,
//! its nesting and the total work are bounded.

pub mod field;
mod mask;
mod rules;
mod secrets;
mod syntax;
mod walk;

use std::{fmt, ops::Range};

pub use mask::{
    Masked, escape_placeholders, line_parser, mask, mask_arguments, shorten_placeholders,
};
pub use rules::{InvalidRules, Rule, RuleSet, rule, rules};

/// The longest line that is parsed.
pub const MAX_LINE_BYTES: usize = 64 * 1024;

/// What a line runs. Spans are byte ranges of the line, on character boundaries.
#[derive(Debug, Clone)]
pub struct Analysis<'r> {
    /// The outermost simple commands with their redirections, in order and without overlap.
    /// Operators, keywords, comments and the bodies of here-documents lie between them.
    pub commands: Vec<Range<usize>>,
    /// The matches, in the order of the line. No two have the same rule and span.
    pub matches: Vec<Match<'r>>,
    /// Whether any command may run elsewhere than the line starts: after `cd`, with an option such
    /// as `git -C`, on another machine or in a container.
    pub changes_directory: bool,
}

#[derive(Debug, Clone)]
pub struct Match<'r> {
    pub rule: &'r Rule,
    /// The literal words of the pattern, such as `terraform destroy`. They come from the rules and
    /// not from the line, so they contain no secret.
    pub words: String,
    /// The command with its wrappers. If the dangerous text comes from a pipe, a here-document, a
    /// variable or a file that the line writes, the span includes that too.
    pub span: Range<usize>,
}

/// Why a line cannot be checked. The message never quotes the line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParseError {
    /// Longer than [`MAX_LINE_BYTES`].
    TooLong,
    /// Nested too deeply, or made of too many commands.
    TooComplex,
    /// The line, or a script that it passes to a shell, is not valid bash.
    Syntax,
}

impl fmt::Display for ParseError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::TooLong => "the command is too long to check",
            Self::TooComplex => "the command is too complex to check",
            Self::Syntax => "the command cannot be parsed as bash",
        })
    }
}

impl std::error::Error for ParseError {}

/// Where the hook's command starts. A relative path counts as unknown.
#[derive(Debug, Clone, Copy, Default)]
pub struct Location<'a> {
    pub directory: &'a str,
    /// The root of the Git work tree around `directory`. It is the project, unless it contains the
    /// home directory.
    pub git_root: Option<&'a str>,
    pub home: Option<&'a str>,
}

/// Matches `line` against the built-in rules. See [`RuleSet::analyze`].
///
/// # Errors
///
/// If the line cannot be checked. Treat it as dangerous.
pub fn analyze(line: &str) -> Result<Analysis<'static>, ParseError> {
    RuleSet::built_in().analyze(line)
}

impl RuleSet {
    /// Matches `line` for approvers and policies. It takes no location and applies no `except`, so
    /// that a requester cannot use those to hide a rule from a refusal.
    ///
    /// # Errors
    ///
    /// If the line cannot be checked. Treat it as dangerous.
    pub fn analyze(&self, line: &str) -> Result<Analysis<'_>, ParseError> {
        walk::line(line, self, None).map(|(analysis, _)| analysis)
    }

    /// The matches for which the hook holds `line`.
    ///
    /// # Errors
    ///
    /// If the line cannot be checked. Treat it as dangerous.
    pub fn select(&self, line: &str, location: Location<'_>) -> Result<Vec<Match<'_>>, ParseError> {
        walk::line(line, self, Some(location)).map(|(analysis, _)| analysis.matches)
    }

    /// Tries the `holds` and `passes` of a team's rules, as if at the root of a repository.
    ///
    /// # Errors
    ///
    /// The first line that its rule does not hold, or that does not pass.
    pub fn check_examples(&self) -> Result<(), InvalidRules> {
        let location = Location { directory: "/project", git_root: Some("/project"), home: None };
        for example in &self.examples {
            let problem = match self.select(&example.line, location).as_deref() {
                Err(error) => error.to_string(),
                Ok([first, ..]) if !example.is_held => format!("`{}` holds it", first.rule.id),
                Ok(all) if example.is_held && all.iter().all(|one| one.rule.id != example.rule) => {
                    format!("`{}` does not hold it", example.rule)
                }
                Ok(_) => continue,
            };
            return Err(InvalidRules(format!("the example `{}` fails: {problem}", example.line)));
        }
        Ok(())
    }
}

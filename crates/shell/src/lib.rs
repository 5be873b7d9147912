//! Finds the dangerous commands in a line of bash, and masks its secrets.
//!
//! The hook uses this crate to select what it holds, and the server to show approvers the
//! dangerous part. It prevents mistakes and is no security boundary: a line that matches no rule
//! can still do anything.
//!
//! `syntax` turns a line into simple commands, `walk` follows them into wrappers, substitutions
//! and pipes, and `rules` matches each against `rules.toml`. Input may be hostile, so its size,
//! its nesting and the total work are bounded.

pub mod field;
mod mask;
mod rules;
pub mod secret_names;
mod secrets;
mod syntax;
mod walk;

use std::{fmt, ops::Range};

pub use mask::{Masked, escape_placeholders, mask};
pub use rules::{Rule, rule, rules};

/// The longest line that is parsed.
pub const MAX_LINE_BYTES: usize = 64 * 1024;

/// What a line runs. Spans are byte ranges of the line, on character boundaries.
#[derive(Debug, Clone)]
pub struct Analysis {
    /// The outermost simple commands with their redirections, in order and without overlap.
    /// Operators, keywords, comments and the bodies of here-documents lie between them.
    pub commands: Vec<Range<usize>>,
    /// In the order of the line. No two have the same rule and span.
    pub matches: Vec<Match>,
    /// Whether any command may run elsewhere than the line starts: after `cd`, with an option such
    /// as `git -C`, on another machine or in a container.
    pub changes_directory: bool,
}

#[derive(Debug, Clone)]
pub struct Match {
    pub rule: &'static Rule,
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

/// Matches `line` against the built-in rules.
///
/// `project` is the absolute directory in which the line starts. Without it, an absolute path is
/// rebuildable only in a temporary directory, and a `cd` to one leaves the project.
///
/// # Errors
///
/// If the line cannot be checked. Treat it as dangerous.
pub fn analyze(line: &str, project: Option<&str>) -> Result<Analysis, ParseError> {
    walk::line(line, project).map(|(analysis, _)| analysis)
}

//! Looks for phrases in SQL and in the code of an interpreter, without parsing either.

use std::ops::Range;

use super::pattern::{Term, any_glob};

/// With one of these words in SQL, a string may be run as a query.
const DYNAMIC_SQL: &[&str] = &["execute", "exec", "gexec", "prepare", "sp_executesql"];
/// The same in the code of an interpreter.
const RUNS_QUERY: &[&str] = &["execute*", "exec", "prepare", "query*", "raw", "sql", "statement"];
/// With one of these words, a string may be run as a command.
const RUNS_COMMAND: &[&str] = &["system", "popen", "subprocess", "exec", "execsync", "spawn*"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Language {
    Query,
    Interpreted,
}

pub(crate) struct Code {
    /// Words in lower case, and the characters `(`, `)` and `;`. A string is one `'`.
    tokens: Vec<String>,
    /// The inside of each string literal.
    pub(crate) strings: Vec<Range<usize>>,
}

impl Code {
    /// A quote that is not closed on its line is ignored, so a stray one cannot hide a statement.
    pub(crate) fn new(text: &str) -> Self {
        let mut tokens = Vec::new();
        let mut strings = Vec::new();
        let bytes = text.as_bytes();
        let mut at = 0;
        let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_' || !byte.is_ascii();
        let mut starts_line = true;
        while let Some(&byte) = bytes.get(at) {
            let rest = &text[at..];
            let mut length = 1;
            if starts_line && ["-- ", "# ", "// "].iter().any(|start| rest.starts_with(start)) {
                length = rest.find('\n').unwrap_or(rest.len());
            } else if is_word(&byte) {
                length = bytes[at..].iter().take_while(|byte| is_word(byte)).count();
                tokens.push(rest[..length].to_ascii_lowercase());
                // An apostrophe, unlike the quote in `f'…'`, opens no string.
                length += usize::from(length > 1 && rest[length..].starts_with('\''));
            } else if let Some(inside) = string_literal(rest) {
                length = inside.start + inside.end;
                strings.push(at + inside.start..at + inside.end);
                tokens.push("'".to_owned());
            } else if b"();".contains(&byte) {
                tokens.push(rest[..1].to_owned());
            }
            starts_line = byte == b'\n' || starts_line && byte.is_ascii_whitespace();
            at += length;
        }
        Self { tokens, strings }
    }

    pub(crate) fn token_count(&self) -> usize {
        self.tokens.len()
    }

    pub(crate) fn runs_strings_as_queries(&self, language: Language) -> bool {
        let words = if language == Language::Query { DYNAMIC_SQL } else { RUNS_QUERY };
        self.tokens.iter().any(|token| any_glob(words, token))
    }

    pub(crate) fn runs_strings_as_commands(&self) -> bool {
        self.tokens.iter().any(|token| any_glob(RUNS_COMMAND, token))
    }

    pub(crate) fn contains(&self, phrases: &[&[Term]]) -> bool {
        let starts_at = |start: usize, phrase: &[Term]| {
            phrase.iter().zip(start..).all(|(term, at)| {
                let token = self.tokens.get(at).filter(|token| *token != ";");
                match term {
                    Term::Operand(globs) => token.is_some_and(|token| any_glob(globs, token)),
                    Term::Absent(globs) => !token.is_some_and(|token| any_glob(globs, token)),
                    _ => false,
                }
            })
        };
        // `EXPLAIN ANALYZE` runs its statement, but a plain `EXPLAIN` does not.
        let runs = |at: &usize| *at == 0 || self.tokens[at - 1] != "explain";
        (0..self.tokens.len()).filter(runs).any(|at| phrases.iter().any(|p| starts_at(at, p)))
    }
}

/// The inside of the string literal at the start of `text`.
fn string_literal(text: &str) -> Option<Range<usize>> {
    let quote = ["'''", "\"\"\"", "'", "\""].into_iter().find(|quote| text.starts_with(quote))?;
    let inside = &text[quote.len()..];
    let length = if quote.len() == 1 {
        inside
            .find(|c| c == '\n' || quote.starts_with(c))
            .filter(|&at| &inside[at..=at] == quote)?
    } else {
        inside.find(quote)?
    };
    Some(quote.len()..quote.len() + length)
}

//! Looks for phrases in SQL and in the code of an interpreter, without parsing either.

use std::{collections::BTreeSet, ops::Range};

use super::{
    HARMLESS_CALLS, HARMLESS_RECEIVERS, STRONGEST,
    format::{Kind, List, Term},
    glob::{any_glob, find_glob, literal_words},
    names::find_verb,
};

/// With one of these words in SQL, a string may be run as a query.
const DYNAMIC_SQL: &[&str] = &["execute", "exec", "gexec", "prepare", "sp_executesql", "eval"];
/// The same in the code of an interpreter.
const RUNS_QUERY: &[&str] = &["execute*", "exec", "prepare", "query*", "raw", "sql", "statement"];
/// With one of these words, a string may be run as a command.
const RUNS_COMMAND: &[&str] = &["system", "popen", "subprocess", "exec", "execsync", "spawn*"];
/// After `m = new Map()`, `m.delete(key)` changes only memory.
const COLLECTIONS: &[&str] = &["map", "set", "weakmap", "headers", "urlsearchparams", "formdata"];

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
    /// The text between each pair of backticks.
    pub(crate) templates: Vec<Range<usize>>,
}

impl Code {
    /// A quote that is not closed on its line is ignored, so a stray one cannot hide a statement.
    pub(crate) fn new(text: &str) -> Self {
        let mut tokens = Vec::new();
        let mut strings = Vec::new();
        let mut templates = Vec::new();
        let bytes = text.as_bytes();
        let mut at = 0;
        let mut starts_line = true;
        let mut template_start = None;

        while let Some(&byte) = bytes.get(at) {
            let rest = &text[at..];
            let mut length = 1;
            if starts_line && ["-- ", "# ", "// "].iter().any(|start| rest.starts_with(start)) {
                length = rest.find('\n').unwrap_or(rest.len());
            } else if is_word_byte(byte) {
                length = rest.bytes().take_while(|&byte| is_word_byte(byte)).count();
                tokens.push(rest[..length].to_ascii_lowercase());
                // An apostrophe, unlike the quote in `f'…'`, opens no string.
                length += usize::from(length > 1 && rest[length..].starts_with('\''));
            } else if let Some(inside) = string_literal(rest) {
                length = inside.start + inside.end;
                strings.push(at + inside.start..at + inside.end);
                // `method: "DELETE"` selects an operation, so this string counts as a word.
                let is_method = tokens.last().is_some_and(|last| last == "method")
                    && !text[..at].trim_end().ends_with("==")
                    && rest[inside].eq_ignore_ascii_case("delete");
                tokens.push(if is_method { "delete" } else { "'" }.to_owned());
            } else if byte == b'`' {
                // A template can contain code, so its words are tokens too.
                match template_start.take() {
                    Some(start) => templates.push(start..at),
                    None => template_start = Some(at + 1),
                }
            } else if b"();".contains(&byte) {
                tokens.push(rest[..1].to_owned());
            }

            starts_line = byte == b'\n' || starts_line && byte.is_ascii_whitespace();
            at += length;
        }

        Self { tokens, strings, templates }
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

    /// The verb of the first call such as `delete_bucket(…)`.
    pub(crate) fn destructive_call(&self) -> Option<&'static str> {
        let collections: BTreeSet<&str> = self
            .tokens
            .windows(3)
            .filter(|tokens| tokens[1] == "new" && COLLECTIONS.contains(&&*tokens[2]))
            .map(|tokens| &*tokens[0])
            .collect();

        self.tokens.windows(2).enumerate().find_map(|(at, pair)| {
            if pair[1] != "(" {
                return None;
            }
            let name = &pair[0];
            let before = self.tokens[..at].last().map_or("", String::as_str);
            if any_glob(&HARMLESS_CALLS, name)
                || any_glob(&HARMLESS_RECEIVERS, before)
                || name == "delete" && collections.contains(before)
            {
                return None;
            }
            name.split('_').find_map(|word| find_verb(&STRONGEST, word))
        })
    }

    /// The words of the first phrase that the code contains.
    pub(crate) fn find(&self, phrases: &[List<Term>]) -> Option<String> {
        (0..self.tokens.len()).find_map(|at| {
            // `EXPLAIN ANALYZE` runs its statement, but a plain `EXPLAIN` does not.
            if at > 0 && self.tokens[at - 1] == "explain" {
                return None;
            }

            let phrase = phrases.iter().find(|phrase| self.has_phrase_at(at, phrase))?;
            let pairs = phrase.iter().zip(&self.tokens[at..]);
            Some(literal_words(
                pairs.filter_map(|(term, token)| find_glob(&term.alternatives, token)),
            ))
        })
    }

    fn has_phrase_at(&self, start: usize, phrase: &[Term]) -> bool {
        phrase.iter().zip(start..).all(|(term, at)| {
            let token = self.tokens.get(at).filter(|token| *token != ";");
            let is_present = token.is_some_and(|token| any_glob(&term.alternatives, token));
            is_present != (term.kind == Kind::Absent)
        })
    }
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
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

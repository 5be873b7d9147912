//! Splits a script into words, redirections and operators, and removes the quotes.
//!
//! The rules are those of the Bash Reference Manual, sections 3.1.2, 3.5 and 3.6. The scanner never
//! backtracks, and refuses the few constructs that would need it.

use std::{mem, ops::Range};

use super::{KEYWORDS, MAX_DEPTH, Redirect, Text, Word};
use crate::ParseError::{self, Syntax, TooComplex};

#[derive(Debug)]
pub(super) struct Token {
    pub(super) span: Range<usize>,
    pub(super) kind: Kind,
}

impl Token {
    /// The token as it is written, with its quotes.
    pub(super) fn text<'s>(&self, source: &'s Text) -> &'s str {
        &source.as_str()[self.span.clone()]
    }
}

#[derive(Debug)]
pub(super) enum Kind {
    Word(Word),
    Redirect(Redirect, Word),
    /// `(( … ))`
    Arithmetic(Word),
    /// One of `;&|()` or a line break.
    Operator,
}

/// A here-document whose body starts on the next line.
struct PendingDocument {
    token: usize,
    strips_tabs: bool,
    expands: bool,
}

pub(super) fn scan(source: &Text) -> Result<Vec<Token>, ParseError> {
    Scanner { source, at: 0, end: source.len(), depth: 0 }.tokens(false)
}

pub(super) struct Scanner<'a> {
    pub(super) source: &'a Text,
    pub(super) at: usize,
    pub(super) end: usize,
    depth: usize,
}

impl Scanner<'_> {
    /// What an outer shell has expanded reads as letters, because it is no syntax at this level.
    pub(super) fn peek(&self, ahead: usize) -> Option<u8> {
        let at = self.at + ahead;
        let byte = *self.source.as_str().as_bytes()[..self.end].get(at)?;
        Some(if self.source.is_expanded(at) { b'x' } else { byte })
    }

    pub(super) fn eat(&mut self, text: &str) -> bool {
        let found = text.bytes().enumerate().all(|(ahead, byte)| self.peek(ahead) == Some(byte));
        self.at += if found { text.len() } else { 0 };
        found
    }

    pub(super) fn nested<T>(
        &mut self,
        scan: impl FnOnce(&mut Self) -> Result<T, ParseError>,
    ) -> Result<T, ParseError> {
        if self.depth == MAX_DEPTH {
            return Err(TooComplex);
        }
        self.depth += 1;
        let result = scan(self);
        self.depth -= 1;
        result
    }

    /// Scans to the end or, if `enclosed`, past the closing parenthesis.
    pub(super) fn tokens(&mut self, enclosed: bool) -> Result<Vec<Token>, ParseError> {
        let mut tokens = Vec::new();
        let mut documents = Vec::new();
        // A pattern of a `case` ends in a parenthesis that closes nothing.
        let mut open_parentheses = 0_usize;
        let mut open_cases = 0_usize;
        let mut starts_command = true;

        loop {
            while self.eat(" ") || self.eat("\t") || self.eat("\\\n") {}
            let start = self.at;
            let Some(byte) = self.peek(0) else {
                return if enclosed { Err(Syntax) } else { Ok(tokens) };
            };
            if byte == b'#' {
                self.skip_to_line_end();
                continue;
            }

            let kind = if let Some(redirect) = self.redirect(tokens.len(), &mut documents)? {
                redirect
            } else if self.eat("((") {
                let mut word = Word::default();
                self.arithmetic(&mut word)?;
                Kind::Arithmetic(word)
            } else if b";&|()\n".contains(&byte) {
                self.at += 1;
                match byte {
                    b'(' => open_parentheses += 1,
                    b')' if open_parentheses > 0 => open_parentheses -= 1,
                    b')' if enclosed && open_cases == 0 => {
                        return if documents.is_empty() { Ok(tokens) } else { Err(Syntax) };
                    }
                    _ => {}
                }
                Kind::Operator
            } else if starts_command && byte == b'!' && self.peek(1) == Some(b'(') {
                self.at += 1;
                continue;
            } else {
                Kind::Word(self.word()?)
            };

            let written = &self.source.as_str()[start..self.at];
            match written {
                "case" if starts_command => open_cases += 1,
                "esac" if starts_command => open_cases = open_cases.saturating_sub(1),
                _ => {}
            }
            starts_command =
                matches!(kind, Kind::Operator) || starts_command && KEYWORDS.contains(&written);
            tokens.push(Token { span: start..self.at, kind });

            if byte == b'\n' {
                for document in mem::take(&mut documents) {
                    if let Kind::Redirect(_, word) = &mut tokens[document.token].kind {
                        *word = self.document(&document, word.as_str(), enclosed)?;
                    }
                }
            }
        }
    }

    fn skip_to_line_end(&mut self) {
        while self.peek(0).is_some_and(|byte| byte != b'\n') {
            self.at += 1;
        }
    }

    fn redirect(
        &mut self,
        token: usize,
        documents: &mut Vec<PendingDocument>,
    ) -> Result<Option<Kind>, ParseError> {
        const OPERATORS: [(&str, Redirect); 12] = [
            ("<<<", Redirect::Document),
            ("<<-", Redirect::Document),
            ("<<", Redirect::Document),
            ("<&", Redirect::Other),
            ("<>", Redirect::Read),
            ("<", Redirect::Read),
            ("&>>", Redirect::Append),
            ("&>", Redirect::Overwrite),
            (">>", Redirect::Append),
            (">&", Redirect::Other),
            (">|", Redirect::Overwrite),
            (">", Redirect::Overwrite),
        ];

        let digits = (0..).take_while(|&at| self.peek(at).is_some_and(|b| b.is_ascii_digit()));
        let digits = digits.count();
        match (self.peek(digits), self.peek(digits + 1)) {
            (Some(b'<' | b'>'), next) if next != Some(b'(') => self.at += digits,
            (Some(b'&'), Some(b'>')) if digits == 0 => {}
            _ => return Ok(None),
        }
        let (operator, redirect) =
            OPERATORS.into_iter().find(|(operator, _)| self.eat(operator)).ok_or(Syntax)?;

        while self.eat(" ") || self.eat("\t") || self.eat("\\\n") {}
        let start = self.at;
        let target = self.word()?;

        if matches!(operator, "<<" | "<<-") {
            let expands = !self.source.as_str()[start..self.at].contains(['\'', '"', '\\']);
            documents.push(PendingDocument { token, strips_tabs: operator == "<<-", expands });
        }
        Ok(Some(Kind::Redirect(redirect, target)))
    }

    fn document(
        &mut self,
        document: &PendingDocument,
        delimiter: &str,
        enclosed: bool,
    ) -> Result<Word, ParseError> {
        let start = self.at;
        let source = self.source.as_str();
        let body_end = loop {
            let line_start = self.at;
            while document.strips_tabs && self.eat("\t") {}
            let text_start = self.at;
            while let Some(byte) = self.peek(0).filter(|&byte| byte != b'\n') {
                let escapes = document.expands && byte == b'\\' && self.peek(1).is_some();
                self.at += if escapes { 2 } else { 1 };
            }
            let line = source[text_start..self.at].replace("\\\n", "");

            if line == delimiter {
                self.eat("\n");
                break line_start;
            } else if enclosed
                && let Some(rest) = source[text_start..self.at].strip_prefix(delimiter)
                && rest.contains(')')
            {
                // Inside a substitution, bash also ends the body at `EOF)`.
                self.at = text_start + delimiter.len();
                break line_start;
            } else if !self.eat("\n") {
                break self.at;
            }
        };

        let mut body = Word::default();
        if document.expands {
            let mut scanner = Scanner { at: start, end: body_end, ..*self };
            scanner.interpolated(&mut body, None)?;
        } else {
            body.text.append(self.source, start..body_end);
        }
        Ok(body)
    }
}

//! Scans one word: its quotes, escapes and expansions.

use super::{
    Text,
    scan::{Kind, Scanner},
};
use crate::ParseError::{self, Syntax};

#[derive(Debug, Clone, Default)]
pub(crate) struct Word {
    /// The word without its quotes. Expansions stay as they are written.
    pub(crate) text: Text,
    /// The scripts in `$(…)`, `` `…` ``, `<(…)` and `>(…)`.
    pub(crate) substitutions: Vec<Text>,
}

impl Word {
    pub(crate) fn as_str(&self) -> &str {
        self.text.as_str()
    }

    /// The name and the value of `NAME=value`.
    pub(crate) fn assignment(&self) -> Option<(&str, Text)> {
        let name = assigned_name(self.as_str())?;
        let equals = self.as_str().find('=')?;
        Some((name, self.text.slice(equals + 1..self.text.len())))
    }

    /// The words that `${NAME:-words}` may become. `:=` and `:+` count too, also without the colon.
    pub(crate) fn default_words(&self) -> Vec<Self> {
        if !self.text.is_expanded(0) {
            return Vec::new();
        }

        let inside = self.as_str().strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
        let words = inside.and_then(|inside| {
            let rest = inside.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
            rest.trim_start_matches(':').strip_prefix(['-', '=', '+'])
        });
        let Some(words) = words else { return Vec::new() };

        let mut found = Vec::new();
        let mut start = self.text.len() - "}".len() - words.len();
        for word in words.split([' ', '\t', '\n', '"', '\'']) {
            if !word.is_empty() {
                let text = self.text.slice(start..start + word.len());
                found.push(Self { text, substitutions: Vec::new() });
            }
            start += word.len() + 1;
        }
        found
    }
}

pub(crate) fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// The variables that `text` may expand, whatever its quotes.
pub(crate) fn expanded_names(text: &str) -> impl Iterator<Item = &str> {
    text.split('$').skip(1).map(|rest| {
        let rest = rest.trim_start_matches(['{', '#']);
        &rest[..rest.bytes().take_while(|&byte| is_name_byte(byte)).count()]
    })
}

/// The variable that `NAME=value`, `NAME+=value` or `NAME[index]=value` sets.
pub(super) fn assigned_name(word: &str) -> Option<&str> {
    let (name, rest) = word.split_at(word.bytes().take_while(|&byte| is_name_byte(byte)).count());
    let assigns = rest.starts_with('=')
        || rest.starts_with("+=")
        || rest.starts_with('[') && rest.contains("]=");
    (assigns && name.starts_with(|first: char| !first.is_ascii_digit())).then_some(name)
}

impl Scanner<'_> {
    pub(super) fn word(&mut self) -> Result<Word, ParseError> {
        let mut word = Word::default();
        let start = self.at;

        while let Some(byte) = self.peek(0) {
            let here = self.at;
            match byte {
                b'<' | b'>' if self.peek(1) == Some(b'(') => {
                    self.at += 2;
                    self.substitution(&mut word)?;
                    word.text.append_expansion(self.source, here..self.at);
                }
                // An array, or an extended glob.
                b'(' if word.as_str().ends_with(['=', '?', '*', '+', '@', '!']) => {
                    self.at += 1;
                    for token in self.nested(|scanner| scanner.tokens(true))? {
                        match token.kind {
                            Kind::Word(inner) | Kind::Arithmetic(inner) => {
                                word.substitutions.extend(inner.substitutions)
                            }
                            Kind::Operator => {}
                            // Bash would report it, and then run a here-document's body.
                            Kind::Redirect(..) => return Err(Syntax),
                        }
                    }
                    word.text.append_expansion(self.source, here..self.at);
                }
                b' ' | b'\t' | b'\n' | b';' | b'&' | b'|' | b'(' | b')' | b'<' | b'>' => break,
                _ => self.unquoted(&mut word)?,
            }
        }

        if self.at == start { Err(Syntax) } else { Ok(word) }
    }

    /// Scans one character, quoted string or expansion.
    fn unquoted(&mut self, word: &mut Word) -> Result<(), ParseError> {
        if self.eat("'") {
            while !self.eat("'") {
                self.copy(&mut word.text)?;
            }
            Ok(())
        } else if self.eat("$'") {
            self.ansi_c(&mut word.text)
        } else if self.eat("\"") || self.eat("$\"") {
            self.interpolated(word, Some(b'"'))
        } else if self.peek(0) == Some(b'\\') && self.peek(1).is_some() {
            self.escape(&mut word.text)
        } else {
            self.expansion_or_character(word, false)
        }
    }

    fn next_character(&mut self) -> Result<char, ParseError> {
        let character = self.source.as_str()[self.at..self.end].chars().next().ok_or(Syntax)?;
        self.at += character.len_utf8();
        Ok(character)
    }

    fn copy(&mut self, text: &mut Text) -> Result<(), ParseError> {
        let start = self.at;
        self.next_character()?;
        text.append(self.source, start..self.at);
        Ok(())
    }

    fn escape(&mut self, text: &mut Text) -> Result<(), ParseError> {
        if !self.eat("\\\n") {
            let start = self.at;
            self.at += 1;
            let character = self.next_character()?;
            text.append_escaped(character, self.source, start..self.at);
        }
        Ok(())
    }

    /// Scans the inside of double quotes or, without `quote`, the body of a here-document.
    pub(super) fn interpolated(
        &mut self,
        word: &mut Word,
        quote: Option<u8>,
    ) -> Result<(), ParseError> {
        while self.peek(0) != quote {
            match (self.peek(0), self.peek(1)) {
                (Some(b'\\'), Some(next)) if b"$`\\\n".contains(&next) || Some(next) == quote => {
                    self.escape(&mut word.text)?;
                }
                _ => self.expansion_or_character(word, true)?,
            }
        }
        self.at += usize::from(quote.is_some());
        Ok(())
    }

    fn ansi_c(&mut self, text: &mut Text) -> Result<(), ParseError> {
        while !self.eat("'") {
            let start = self.at;
            if !self.eat("\\") {
                self.copy(text)?;
                continue;
            }
            let character = match self.next_character()? {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                'e' | 'E' => '\x1b',
                'x' => self.code_point(16, 2),
                'u' => self.code_point(16, 4),
                'U' => self.code_point(16, 8),
                '0'..='7' => {
                    self.at -= 1;
                    self.code_point(8, 3)
                }
                quoted @ ('\\' | '\'' | '"' | '?') => quoted,
                _ => {
                    text.append(self.source, start..self.at);
                    continue;
                }
            };
            text.append_escaped(character, self.source, start..self.at);
        }
        Ok(())
    }

    fn code_point(&mut self, radix: u32, max_digits: usize) -> char {
        let mut value = 0;
        for _ in 0..max_digits {
            let Some(digit) = self.peek(0).and_then(|b| char::from(b).to_digit(radix)) else {
                break;
            };
            value = value * radix + digit;
            self.at += 1;
        }
        char::from_u32(value).unwrap_or(char::REPLACEMENT_CHARACTER)
    }

    fn expansion_or_character(&mut self, word: &mut Word, quoted: bool) -> Result<(), ParseError> {
        let start = self.at;
        match (self.peek(0), self.peek(1)) {
            (Some(b'`'), _) => self.backticks(word, quoted)?,
            (Some(b'$'), Some(b'(')) if self.eat("$((") => self.arithmetic(word)?,
            (Some(b'$'), Some(b'(')) => {
                self.at += 2;
                self.substitution(word)?;
            }
            (Some(b'$'), Some(b'{')) => self.parameter(word, quoted)?,
            (Some(b'$'), Some(next)) if is_name_byte(next) => {
                self.at += 1;
                while self.peek(0).is_some_and(is_name_byte) {
                    self.at += 1;
                }
            }
            (Some(b'$'), Some(next)) if b"@*#?-$![".contains(&next) => self.at += 2,
            _ => return self.copy(&mut word.text),
        }
        word.text.append_expansion(self.source, start..self.at);
        Ok(())
    }

    fn substitution(&mut self, word: &mut Word) -> Result<(), ParseError> {
        let start = self.at;
        self.nested(|scanner| scanner.tokens(true))?;
        word.substitutions.push(self.source.slice(start..self.at - 1));
        Ok(())
    }

    fn backticks(&mut self, word: &mut Word, quoted: bool) -> Result<(), ParseError> {
        let mut script = Text::default();
        self.at += 1;
        while !self.eat("`") {
            match (self.peek(0), self.peek(1)) {
                (Some(b'\\'), Some(b'$' | b'`' | b'\\')) => self.escape(&mut script)?,
                (Some(b'\\'), Some(b'"')) if quoted => self.escape(&mut script)?,
                _ => self.copy(&mut script)?,
            }
        }
        word.substitutions.push(script);
        Ok(())
    }

    /// Scans `${…}`, of which only the substitutions matter.
    fn parameter(&mut self, word: &mut Word, quoted: bool) -> Result<(), ParseError> {
        self.at += 2;
        // Since bash 5.3, `${ command; }` is a substitution.
        if matches!(self.peek(0), Some(b' ' | b'\t' | b'\n' | b'|')) {
            return Err(Syntax);
        }
        let mut inside = Word::default();
        self.nested(|scanner| {
            while !scanner.eat("}") {
                if quoted && scanner.eat("'") {
                    // Here single quotes hide a brace, but not a substitution.
                    scanner.interpolated(&mut inside, Some(b'\''))?;
                } else {
                    scanner.unquoted(&mut inside)?;
                }
            }
            Ok(())
        })?;
        word.substitutions.append(&mut inside.substitutions);
        Ok(())
    }

    /// Scans what follows `((`. Two subshells that open without a space are refused.
    pub(super) fn arithmetic(&mut self, word: &mut Word) -> Result<(), ParseError> {
        let mut inside = Word::default();
        let mut open = 0_usize;
        self.nested(|scanner| {
            while open > 0 || !scanner.eat("))") {
                if scanner.eat("(") {
                    open += 1;
                } else if scanner.eat(")") {
                    open = open.checked_sub(1).ok_or(Syntax)?;
                } else {
                    scanner.expansion_or_character(&mut inside, true)?;
                }
            }
            Ok(())
        })?;
        word.substitutions.append(&mut inside.substitutions);
        Ok(())
    }
}

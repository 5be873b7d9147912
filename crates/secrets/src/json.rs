//! Splits a JSON text into its strings. Unlike `serde_json`, it keeps their places, and copies only
//! those that have escapes.

use std::{borrow::Cow, ops::Range};

use memchr::memchr2;

pub(crate) type Field<'a> = (Cow<'a, str>, Json<'a>);

pub(crate) enum Json<'a> {
    /// The range includes the quotes.
    String(Range<usize>, Cow<'a, str>),
    List(Vec<Json<'a>>),
    Object(Vec<Field<'a>>),
    /// A number, a boolean or null.
    Other,
}

impl<'a> Json<'a> {
    /// `text` must be valid, and its depth must have been limited.
    pub(crate) fn parse(text: &'a str) -> Self {
        Parser { text, position: 0 }.value().unwrap_or(Self::Other)
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Self::String(_, text) = self { Some(text) } else { None }
    }

    pub(crate) fn strings(&self) -> Vec<&str> {
        match self {
            Self::String(_, text) => vec![text],
            Self::List(items) => items.iter().flat_map(Self::strings).collect(),
            Self::Object(fields) => fields.iter().flat_map(|(_, value)| value.strings()).collect(),
            Self::Other => Vec::new(),
        }
    }
}

/// The items of a list as the words of a command.
pub(crate) fn words<'a>(items: &'a [Json<'a>]) -> Vec<&'a str> {
    items.iter().map(|item| item.as_str().unwrap_or("")).collect()
}

struct Parser<'a> {
    text: &'a str,
    position: usize,
}

impl<'a> Parser<'a> {
    /// `None` after the last value of a list or an object.
    fn value(&mut self) -> Option<Json<'a>> {
        let bytes = self.text.as_bytes();
        while let b',' | b':' | b' ' | b'\t' | b'\n' | b'\r' = bytes.get(self.position)? {
            self.position += 1;
        }

        let start = self.position;
        self.position += 1;
        match bytes[start] {
            b'}' | b']' => None,
            b'"' => self.string(start),
            b'[' => Some(Json::List(std::iter::from_fn(|| self.value()).collect())),
            b'{' => {
                let mut fields = Vec::new();
                while let Some(Json::String(_, name)) = self.value() {
                    fields.push((name, self.value()?));
                }
                Some(Json::Object(fields))
            }
            _ => {
                while !matches!(bytes.get(self.position), Some(b',' | b'}' | b']') | None) {
                    self.position += 1;
                }
                Some(Json::Other)
            }
        }
    }

    fn string(&mut self, start: usize) -> Option<Json<'a>> {
        let bytes = self.text.as_bytes();
        let mut decoded = String::new();
        let mut has_other_escapes = false;
        let last = loop {
            let end = self.position + memchr2(b'"', b'\\', bytes.get(self.position..)?)?;
            let part = self.text.get(self.position..end)?;
            self.position = end + 1;
            if bytes[end] == b'"' {
                break part;
            }

            // Decoding the usual escapes here spares a long script a second pass.
            decoded += part;
            decoded.push(match *bytes.get(self.position)? {
                b'n' => '\n',
                b't' => '\t',
                escaped => {
                    has_other_escapes |= !matches!(escaped, b'"' | b'\\' | b'/');
                    escaped.into()
                }
            });
            self.position += 1;
        };

        let written = &self.text[start..self.position];
        let text = if has_other_escapes {
            // Half a surrogate pair cannot be decoded, so that string is read as it was written.
            serde_json::from_str(written).map_or(written[1..written.len() - 1].into(), Cow::Owned)
        } else if decoded.is_empty() {
            last.into()
        } else {
            (decoded + last).into()
        };
        Some(Json::String(start..self.position, text))
    }
}

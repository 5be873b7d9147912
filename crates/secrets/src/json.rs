//! Reads the strings of a JSON text. Unlike `serde_json`, it keeps their places, and copies only
//! those that have escapes.

use std::{borrow::Cow, ops::Range};

use memchr::memchr2;

/// The start of a value. The reader skips numbers, booleans and nulls.
pub(crate) enum Token<'a> {
    /// The range includes the quotes.
    String(Range<usize>, Cow<'a, str>),
    List,
    Object,
}

/// A call for each token would cost more than reading it, so the methods are inlined.
pub(crate) struct Reader<'a> {
    text: &'a str,
    pub(crate) position: usize,
}

impl<'a> Reader<'a> {
    /// `text` must be valid.
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text, position: 0 }
    }

    /// The next item of a list, or `None` at its end. Advances `index` to that item.
    #[inline(always)]
    pub(crate) fn item(&mut self, index: &mut usize) -> Option<Token<'a>> {
        let mut rest = &self.text.as_bytes()[self.position..];
        while let [byte, after @ ..] = rest {
            rest = after;
            match byte {
                b',' => *index += 1,
                b'"' | b'[' | b']' | b'{' | b'}' => return self.token(*byte, rest),
                _ => {}
            }
        }
        None
    }

    /// The name of the next field of an object, or `None` at its end.
    #[inline(always)]
    pub(crate) fn name(&mut self) -> Option<Cow<'a, str>> {
        if let Token::String(_, name) = self.item(&mut 0)? { Some(name) } else { None }
    }

    /// The value after a name, or that of the whole text. `None` if it is skipped.
    #[inline(always)]
    pub(crate) fn value(&mut self) -> Option<Token<'a>> {
        let mut rest = &self.text.as_bytes()[self.position..];
        while let [b':' | b' ' | b'\t' | b'\n' | b'\r', after @ ..] = rest {
            rest = after;
        }
        let (first, rest) = rest.split_first()?;
        self.token(*first, rest)
    }

    /// Reads the token that starts with `first`, which `rest` follows.
    #[inline(always)]
    fn token(&mut self, first: u8, rest: &[u8]) -> Option<Token<'a>> {
        self.position = self.text.len() - rest.len();
        match first {
            b'"' => {
                let start = self.position;
                let length = memchr2(b'"', b'\\', rest)?;
                let (length, text) = match rest[length] {
                    b'"' => (length, self.text[start..start + length].into()),
                    _ => unescape(&self.text[start - 1..])?,
                };
                self.position = start + length + 1;
                Some(Token::String(start - 1..self.position, text))
            }
            b'[' => Some(Token::List),
            b'{' => Some(Token::Object),
            _ => None,
        }
    }
}

/// The string with which `json` starts: its written length between the quotes, and its content.
fn unescape(json: &str) -> Option<(usize, Cow<'_, str>)> {
    let mut rest = &json[1..];
    let mut decoded = String::new();
    let mut has_other_escapes = false;
    loop {
        let (part, after) = rest.split_at(memchr2(b'"', b'\\', rest.as_bytes())?);
        decoded += part;
        let [b'\\', escaped, ..] = *after.as_bytes() else {
            rest = &after[1..];
            break;
        };

        // Decoding the usual escapes here spares a long script a slower pass of `serde_json`.
        has_other_escapes |= !matches!(escaped, b'n' | b't' | b'"' | b'\\' | b'/');
        decoded.push(match escaped {
            b'n' => '\n',
            b't' => '\t',
            other => other.into(),
        });
        rest = after.get(2..)?;
    }

    let written = &json[..json.len() - rest.len()];
    let content = &written[1..written.len() - 1];
    let text = if has_other_escapes {
        // Half a surrogate pair cannot be decoded, so that string is read as it was written.
        serde_json::from_str(written).map_or(content.into(), Cow::Owned)
    } else {
        decoded.into()
    };
    Some((content.len(), text))
}

pub(crate) type Field<'a> = (Cow<'a, str>, Json<'a>);

pub(crate) enum Json<'a> {
    /// The range includes the quotes.
    String(Range<usize>, Cow<'a, str>),
    /// It ends with its last string, list or object.
    List(Vec<Json<'a>>),
    Object(Vec<Field<'a>>),
    /// A number, a boolean or null.
    Other,
}

impl<'a> Json<'a> {
    /// `text` must be valid, and its depth must have been limited.
    pub(crate) fn parse(text: &'a str) -> Self {
        let mut reader = Reader::new(text);
        Self::read(reader.value(), &mut reader)
    }

    fn read(first: Option<Token<'a>>, reader: &mut Reader<'a>) -> Self {
        match first {
            Some(Token::String(range, text)) => Self::String(range, text),
            Some(Token::List) => {
                let mut items = Vec::new();
                let mut index = 0;
                while let Some(token) = reader.item(&mut index) {
                    items.resize_with(index, || Self::Other);
                    items.push(Self::read(Some(token), reader));
                }
                Self::List(items)
            }
            Some(Token::Object) => {
                let mut fields = Vec::new();
                while let Some(name) = reader.name() {
                    fields.push((name, Self::read(reader.value(), reader)));
                }
                Self::Object(fields)
            }
            None => Self::Other,
        }
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Self::String(_, text) = self { Some(text) } else { None }
    }

    /// Each string, after the name of its nearest field. `name` is that of this value.
    pub(crate) fn strings<'s>(&'s self, name: &'s str) -> Vec<(&'s str, &'s str)> {
        match self {
            Self::String(_, text) => vec![(name, &**text)],
            Self::List(items) => items.iter().flat_map(|item| item.strings(name)).collect(),
            Self::Object(fields) => {
                fields.iter().flat_map(|(name, value)| value.strings(name)).collect()
            }
            Self::Other => Vec::new(),
        }
    }
}

#[cfg(test)]
mod fuzz_tests {
    use approval_fuzz::{json, mutate_text, mutations, run};
    use proptest::prelude::*;
    use serde_json::Value;

    use super::Json;

    /// Whether both have the same strings at the same paths, and each range holds its string.
    fn agrees(read: &Json<'_>, value: &Value, text: &str) -> bool {
        match (read, value) {
            (Json::String(range, content), Value::String(expected)) => {
                let written = serde_json::from_str::<String>(&text[range.clone()]);
                content == expected && written.is_ok_and(|written| written == *expected)
            }
            (Json::List(items), Value::Array(expected)) => {
                let item = |at: usize| items.get(at).unwrap_or(&Json::Other);
                items.len() <= expected.len()
                    && expected.iter().enumerate().all(|(at, one)| agrees(item(at), one, text))
            }
            (Json::Object(fields), Value::Object(expected)) => {
                fields.len() == expected.len()
                    && fields.iter().all(|(name, field)| {
                        expected.get(&**name).is_some_and(|one| agrees(field, one, text))
                    })
            }
            (Json::Other, Value::Null | Value::Bool(_) | Value::Number(_)) => true,
            _ => false,
        }
    }

    #[test]
    fn reader_finds_the_same_strings_as_serde_json() {
        let cases = (json(), any::<bool>(), mutations());
        run("JSON texts", &["read", "invalid"], cases, |(value, is_indented, mutations)| {
            let text = if is_indented { format!("{value:#}") } else { value.to_string() };
            let text = mutate_text(&text, &mutations);
            let Ok(value) = approval_api::json::parse(text.as_bytes()) else {
                return Ok("invalid");
            };

            prop_assert!(agrees(&Json::parse(&text), &value, &text), "{text}");
            Ok("read")
        });
    }
}

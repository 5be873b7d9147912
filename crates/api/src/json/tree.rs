//! Splits checked JSON into its values in one pass.
//!
//! `serde_json` either rounds numbers, or returns a value's text without its structure. Walking
//! such a text parses it again at each level, and the sender chooses the number of levels.

use std::{borrow::Cow, collections::BTreeMap};

use serde_json::{Value, value::RawValue};

use crate::digest::Context;

/// The fields of an object, by their decoded names.
pub type Fields<'a> = BTreeMap<Cow<'a, str>, Tree<'a>>;

/// A JSON value with its text, so numbers keep all their digits.
#[derive(Debug)]
pub struct Tree<'a> {
    /// The value as it was written: a slice of the input, without surrounding white space.
    pub text: &'a str,
    pub children: Children<'a>,
}

/// The values within a [`Tree`].
#[derive(Debug)]
pub enum Children<'a> {
    /// The value is a scalar, or a list that was [skipped](Lists::Skip).
    None,
    Items(Vec<Tree<'a>>),
    Fields(Fields<'a>),
}

/// Whether a [`Tree`] has the items of lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lists {
    Split,
    /// A list stays as text, so the items take no memory.
    Skip,
}

impl<'a> Tree<'a> {
    /// Splits a value that [`written`](super::written) returned, which limits its depth.
    pub fn new(json: &'a RawValue) -> Self {
        Splitter { text: json.get(), position: 0, lists: Lists::Split }.value()
    }

    /// Splits a context, which was checked when it was canonicalised.
    pub fn of_context(context: &'a Context, lists: Lists) -> Self {
        Splitter { text: context.as_str(), position: 0, lists }.value()
    }

    /// The decoded string, or `None` if the value is not a string.
    pub fn string(&self) -> Option<Cow<'a, str>> {
        let [b'"', .., b'"'] = self.text.as_bytes() else { return None };
        if self.text.contains('\\') {
            serde_json::from_str(self.text).ok().map(Cow::Owned)
        } else {
            Some(Cow::Borrowed(&self.text[1..self.text.len() - 1]))
        }
    }

    /// See [`compact`](super::compact).
    pub fn compact(&self) -> String {
        let mut output = String::with_capacity(self.text.len());
        self.write_compact(&mut output);
        output
    }

    fn write_compact(&self, output: &mut String) {
        match &self.children {
            Children::Fields(fields) => {
                output.push('{');
                for (index, (name, value)) in fields.iter().enumerate() {
                    if index > 0 {
                        output.push(',');
                    }
                    output.push_str(&Value::from(name.as_ref()).to_string());
                    output.push(':');
                    value.write_compact(output);
                }
                output.push('}');
            }
            Children::Items(items) => {
                output.push('[');
                for (index, item) in items.iter().enumerate() {
                    if index > 0 {
                        output.push(',');
                    }
                    item.write_compact(output);
                }
                output.push(']');
            }
            Children::None => match self.string() {
                // The same string can be escaped in several ways.
                Some(string) => output.push_str(&Value::from(string).to_string()),
                None => output.push_str(self.text),
            },
        }
    }
}

/// Finds where values start and end. It checks nothing, because `serde_json` has done that.
struct Splitter<'a> {
    text: &'a str,
    /// The offset in bytes.
    position: usize,
    lists: Lists,
}

impl<'a> Splitter<'a> {
    fn value(&mut self) -> Tree<'a> {
        self.skip_separators();
        let start = self.position;
        let mut children = Children::None;
        match self.next_byte() {
            Some(b'{') => children = Children::Fields(self.fields()),
            Some(b'[') => match self.lists {
                Lists::Split => children = Children::Items(self.items()),
                Lists::Skip => self.skip_list(),
            },
            Some(b'"') => self.skip_string(),
            Some(_) | None => self.skip_literal(),
        }
        Tree { text: self.text.get(start..self.position).unwrap_or_default(), children }
    }

    fn fields(&mut self) -> Fields<'a> {
        let mut fields = Fields::new();
        while !self.skip_closing_bracket() {
            let name = self.value();
            fields.insert(name.string().unwrap_or(name.text.into()), self.value());
        }
        fields
    }

    fn items(&mut self) -> Vec<Tree<'a>> {
        let mut items = Vec::new();
        while !self.skip_closing_bracket() {
            items.push(self.value());
        }
        items
    }

    /// Returns whether the current list or object has ended.
    fn skip_closing_bracket(&mut self) -> bool {
        self.skip_separators();
        let has_ended = matches!(self.peek(), Some(b']' | b'}') | None);
        if has_ended {
            self.position += 1;
        }
        has_ended
    }

    fn skip_separators(&mut self) {
        while let Some(b',' | b':' | b' ' | b'\t' | b'\n' | b'\r') = self.peek() {
            self.position += 1;
        }
    }

    /// Skips the rest of a number, `true`, `false` or `null`.
    fn skip_literal(&mut self) {
        while let Some(b'0'..=b'9' | b'a'..=b'z' | b'E' | b'+' | b'-' | b'.') = self.peek() {
            self.position += 1;
        }
    }

    fn skip_string(&mut self) {
        loop {
            match self.next_byte() {
                Some(b'"') | None => return,
                Some(b'\\') => self.position += 1,
                Some(_) => {}
            }
        }
    }

    fn skip_list(&mut self) {
        let mut open_lists = 1_usize;
        while open_lists > 0 {
            match self.next_byte() {
                Some(b'"') => self.skip_string(),
                Some(b'[') => open_lists += 1,
                Some(b']') | None => open_lists -= 1,
                Some(_) => {}
            }
        }
    }

    fn peek(&self) -> Option<u8> {
        let bytes = self.text.as_bytes();
        if self.position < bytes.len() { Some(bytes[self.position]) } else { None }
    }

    fn next_byte(&mut self) -> Option<u8> {
        let byte = self.peek();
        self.position += 1;
        byte
    }
}

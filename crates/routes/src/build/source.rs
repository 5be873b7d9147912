//! Where a route or tool takes a value from: `{field}`, `query:force`, `body:/name`,
//! `header:x-team` or `arguments:/name`.

use std::fmt;

use approval_api::json;
use serde::Deserialize;
use serde_json::{Value, value::RawValue};

use super::{
    numbers::shown,
    request_parts::{RequestParts, named},
};
use crate::{
    InvalidValue,
    matching::template::Template,
    read::form_fields::{Field, at, is_same_field, matches_pattern, names},
};

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Source {
    text: String,
    kind: SourceKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum SourceKind {
    /// A string with placeholders for the route's path fields.
    Text(Vec<Piece>),
    /// A field of the query.
    Query(String),
    /// A JSON pointer into the body, or `/name` for a field of a form.
    Body(String),
    /// A header, in lower case.
    Header(String),
    /// A JSON pointer into the arguments of a tool call.
    Arguments(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Plain(String),
    Field(String),
}

impl Source {
    /// The template's field.
    pub fn field(name: &str) -> Self {
        let kind = SourceKind::Text(vec![Piece::Field(name.to_owned())]);
        Self { text: format!("{{{name}}}"), kind }
    }

    /// Checks that the source is valid for a route with this template, or for a tool if there is no
    /// template.
    ///
    /// # Errors
    ///
    /// If the request has no such value. The message continues a sentence about the source.
    pub fn check(&self, template: Option<&Template>) -> Result<(), InvalidValue> {
        match (&self.kind, template) {
            (SourceKind::Text(pieces), _) => {
                let are_known = pieces.iter().all(|piece| match piece {
                    Piece::Field(name) => template.is_some_and(|template| template.has(name)),
                    Piece::Plain(_) => true,
                });
                if are_known {
                    Ok(())
                } else {
                    Err("names a field that is not in the request's path".into())
                }
            }
            (SourceKind::Arguments(_), Some(_)) => {
                Err("is in the arguments, but only tools and GraphQL rules have arguments".into())
            }
            (SourceKind::Body(_), None) => {
                Err("is in the body: use arguments: for a tool or a GraphQL rule".into())
            }
            (
                SourceKind::Query(_)
                | SourceKind::Body(_)
                | SourceKind::Header(_)
                | SourceKind::Arguments(_),
                _,
            ) => Ok(()),
        }
    }

    /// Checks that a route's approvals can ignore or hide the value. `others` are the values that
    /// the route reads.
    ///
    /// # Errors
    ///
    /// If it selects no single field, or overlaps with one of `others`.
    pub fn check_unread(&self, others: &[&Self]) -> Result<(), InvalidValue> {
        let Some((location, pointer)) = self.pointer() else {
            return Err("must be in the query, the headers, the body or the arguments".into());
        };
        if pointer.iter().all(String::is_empty) {
            return Err("must select a field, not everything".into());
        }

        let overlapping = others.iter().find(|other| {
            other.pointer().is_some_and(|(other_location, other_pointer)| {
                other_location == location
                    && other_pointer
                        .iter()
                        .zip(&pointer)
                        .all(|(read, unread)| names_overlap(read, unread))
            })
        });
        match overlapping {
            Some(other) => {
                Err(format!("must not overlap with {other}, which approvers see").into())
            }
            None => Ok(()),
        }
    }

    /// Whether it ends with `*`, and so matches all headers or query fields with a prefix.
    pub fn is_pattern(&self) -> bool {
        self.pointer().is_some() && self.text.ends_with('*')
    }

    /// The part of the request, and the path to the value within that part: `body:/a/b` gives
    /// `(Body, ["a", "b"])`. `None` for a constant, or a string with path fields such as `db-{id}`.
    pub(crate) fn pointer(&self) -> Option<(Location, Vec<String>)> {
        match &self.kind {
            SourceKind::Query(name) => Some((Location::Query, vec![name.clone()])),
            SourceKind::Body(pointer) => Some((Location::Body, names(pointer).collect())),
            SourceKind::Arguments(pointer) => Some((Location::Arguments, names(pointer).collect())),
            SourceKind::Header(name) => Some((Location::Header, vec![name.clone()])),
            SourceKind::Text(_) => None,
        }
    }

    /// Whether the value holds this field of the path.
    pub(crate) fn has_field(&self, name: &str) -> bool {
        let SourceKind::Text(pieces) = &self.kind else { return false };
        pieces.contains(&Piece::Field(name.to_owned()))
    }

    pub fn is_header(&self) -> bool {
        matches!(self.kind, SourceKind::Header(_))
    }

    /// The name or the pattern of a query field.
    pub fn query_name(&self) -> Option<&str> {
        let SourceKind::Query(name) = &self.kind else { return None };
        Some(name)
    }

    /// Whether it matches the header with which AWS's JSON APIs choose their operation.
    pub fn selects_operation(&self) -> bool {
        matches!(&self.kind, SourceKind::Header(name) if matches_pattern(name, "x-amz-target"))
    }

    /// Whether all values are strings.
    pub fn is_text(&self) -> bool {
        match self.kind {
            SourceKind::Text(_) | SourceKind::Query(_) | SourceKind::Header(_) => true,
            SourceKind::Body(_) | SourceKind::Arguments(_) => false,
        }
    }

    /// Whether a context value shows an argument exactly as it was written.
    pub(crate) fn is_written_as(&self, shown: &Value, arguments: &RawValue) -> bool {
        let SourceKind::Arguments(pointer) = &self.kind else { return false };
        let written = at(arguments, pointer).ok().flatten();
        written.is_some_and(|written| {
            serde_json::to_string(shown).is_ok_and(|shown| shown == json::compact(written))
        })
    }

    /// The value, if it is the same for every request.
    pub fn constant(&self) -> Option<&str> {
        let SourceKind::Text(pieces) = &self.kind else { return None };
        match &pieces[..] {
            [Piece::Plain(text)] => Some(text),
            _ => None,
        }
    }

    /// The string with these path fields filled in. `None` if the value comes from elsewhere.
    pub(crate) fn text(&self, path: &[Field]) -> Option<String> {
        let SourceKind::Text(pieces) = &self.kind else { return None };
        let pieces = pieces.iter().map(|piece| match piece {
            Piece::Plain(text) => text.as_str(),
            Piece::Field(name) => {
                path.iter().find(|(other, _)| other == name).map_or("", |(_, value)| value)
            }
        });
        Some(pieces.collect())
    }

    /// The value in a request, if it is there. A field that appears in two places is an error: one
    /// backend takes the first, and another the last.
    pub(crate) fn value(&self, parts: &RequestParts<'_>) -> Result<Option<Value>, String> {
        match &self.kind {
            SourceKind::Text(pieces) => {
                for piece in pieces {
                    if let Piece::Field(name) = piece {
                        parts.check_once(name)?;
                    }
                }
                Ok(self.text(parts.path).map(Value::String))
            }
            SourceKind::Query(name) => {
                parts.check_once(name)?;
                Ok(named(&parts.query, name)?.map(Value::from))
            }
            SourceKind::Header(name) => {
                parts.check_once(name)?;
                Ok(parts.single_header(name)?.map(Value::from))
            }
            SourceKind::Arguments(pointer) => match parts.arguments {
                Some(arguments) => {
                    let value = at(arguments, pointer).map_err(|why| format!("the call {why}"))?;
                    Ok(value.map(|value| shown(&json::Tree::new(value))))
                }
                None => Ok(None),
            },
            SourceKind::Body(pointer) => {
                let name = names(pointer).next().unwrap_or_default();
                parts.check_once(&name)?;
                parts.in_body(pointer).map_err(|why| format!("the body {why}"))
            }
        }
    }
}

/// Whether ignoring or hiding `unread`, which can end with `*`, may also affect the field `read`.
fn names_overlap(read: &str, unread: &str) -> bool {
    match unread.strip_suffix('*') {
        Some(prefix) => cgi_name(read).starts_with(&cgi_name(prefix)),
        None => is_same_field(read, unread),
    }
}

/// CGI reads `x_team` as `x-team`.
fn cgi_name(name: &str) -> String {
    name.to_ascii_lowercase().replace(|c: char| !c.is_alphanumeric(), "_")
}

/// Whether a name is a prefix followed by one `*`.
fn is_prefix_pattern(name: &str) -> bool {
    name.strip_suffix('*').is_some_and(|prefix| !prefix.is_empty() && !prefix.contains('*'))
}

/// A part of a request with values that an approval may leave out or hide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    Query,
    Header,
    Body,
    Arguments,
}

impl TryFrom<String> for Source {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        let kind = match text.split_once(':') {
            Some(("query", name)) if !name.is_empty() => SourceKind::Query(name.to_owned()),
            Some(("header", name)) if !name.is_empty() => {
                SourceKind::Header(name.to_ascii_lowercase())
            }
            Some(("body", pointer)) if pointer.starts_with('/') => {
                SourceKind::Body(pointer.to_owned())
            }
            Some(("arguments", pointer)) if pointer.starts_with('/') => {
                SourceKind::Arguments(pointer.to_owned())
            }
            Some(("body" | "arguments", _)) => {
                return Err("must have a path that begins with a slash, as in body:/name".into());
            }
            _ => SourceKind::Text(pieces(&text)?),
        };

        match &kind {
            SourceKind::Text(_) => {}
            _ if !text.contains('*') => {}
            SourceKind::Query(name) | SourceKind::Header(name) if is_prefix_pattern(name) => {}
            _ => {
                return Err("can have * only after the start of a header or a query field, as in \
                            header:x-trace-*"
                    .into());
            }
        }

        Ok(Self { text, kind })
    }
}

fn pieces(text: &str) -> Result<Vec<Piece>, String> {
    let mut pieces = Vec::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('{') {
        let (name, after) = after.split_once('}').ok_or("has an unclosed brace")?;
        pieces.extend([Piece::Plain(before.to_owned()), Piece::Field(name.to_owned())]);
        rest = after;
    }
    pieces.push(Piece::Plain(rest.to_owned()));
    Ok(pieces)
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_read_by_a_route_cannot_be_ignored() {
        let source = |text: &str| Source::try_from(text.to_owned()).expect(text);
        let read = [source("body:/user/name"), source("query:force"), source("{id}")];
        let read: Vec<&Source> = read.iter().collect();
        for text in ["body:/clientToken", "body:/user/id", "query:request_id", "header:force"] {
            assert_eq!(source(text).check_unread(&read), Ok(()), "{text}");
        }
        for text in
            ["body:/user", "body:/User/Name", "body:/user/name/x", "body:/", "query:Force", "{id}"]
        {
            assert!(source(text).check_unread(&read).is_err(), "{text}");
        }
    }
}

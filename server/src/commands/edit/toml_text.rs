//! Edits hand-written TOML as text, so that comments and layout stay as they are.
//!
//! These functions see only `[[tables]]`. The caller parses the result, and checks that it has the
//! intended effect.

use std::ops::Range;

use anyhow::{Context, Result, anyhow};
use toml_edit::{Array, Document, Item, Table, Value};

/// The error omits the offending line, which can hold a secret.
pub(in crate::commands) fn parse(text: &str) -> Result<Document<&str>> {
    Document::parse(text).map_err(|error| anyhow!("invalid TOML: {}", error.message()))
}

pub(in crate::commands) fn tables<'a>(root: &'a Table, key: &str) -> Vec<&'a Table> {
    let array = root.get(key).and_then(Item::as_array_of_tables);
    array.map(|array| array.iter().collect()).unwrap_or_default()
}

pub(in crate::commands) fn string<'a>(table: &'a Table, key: &str) -> &'a str {
    table.get(key).and_then(Item::as_str).unwrap_or_default()
}

pub(in crate::commands) fn strings<'a>(table: &'a Table, key: &str) -> Vec<&'a str> {
    values(table, key).into_iter().filter_map(Value::as_str).collect()
}

fn values<'a>(table: &'a Table, key: &str) -> Vec<&'a Value> {
    let array = table.get(key).and_then(Item::as_array);
    array.map(|array| array.iter().collect()).unwrap_or_default()
}

fn splice(text: &str, range: Range<usize>, new: &str) -> String {
    [&text[..range.start], new, &text[range.end..]].concat()
}

/// Adds entries at the end, after an empty line.
pub(in crate::commands) fn append(text: &str, entries: &str) -> String {
    format!("{}\n\n{}\n", text.trim_end(), entries.trim())
}

/// Removes the matching `[[key]]` tables, each with the comment directly above it.
pub(in crate::commands) fn remove_tables(
    text: &str,
    key: &str,
    mut matches: impl FnMut(&Table) -> bool,
) -> Result<String> {
    let document = parse(text)?;
    let mut edited = text.to_owned();
    for table in tables(&document, key).into_iter().rev().filter(|table| matches(table)) {
        let header = table.span().context("a table has no position")?;
        let ends = table.iter().filter_map(|(_, item)| Some(item.span()?.end));
        let end = ends.max().unwrap_or(header.end);
        let end = edited[end..].find('\n').map_or(edited.len(), |rest| end + rest + 1);
        let mut start = line_start(text, header.start);
        while start > 0 {
            let previous = line_start(text, start - 1);
            let line = text[previous..start].trim();
            if line.is_empty() || line.starts_with('#') {
                start = previous;
            }
            if !line.starts_with('#') {
                break;
            }
        }
        edited.replace_range(start..end, "");
    }
    Ok(edited)
}

fn line_start(text: &str, position: usize) -> usize {
    text[..position].rfind('\n').map_or(0, |newline| newline + 1)
}

/// Removes some strings from the `principals` of every binding.
pub(in crate::commands) fn remove_principals(text: &str, principals: &[&str]) -> Result<String> {
    let document = parse(text)?;
    let bindings = tables(&document, "bindings");
    let mut bound = bindings.into_iter().flat_map(|binding| values(binding, "principals"));
    let found = bound.find(|value| value.as_str().is_some_and(|one| principals.contains(&one)));
    let Some(Range { mut start, mut end }) = found.and_then(Value::span) else {
        return Ok(text.to_owned());
    };
    if let Some(rest) = text[end..].trim_start().strip_prefix(',') {
        end = text.len() - rest.trim_start_matches(' ').len();
    } else if let Some(before) = text[..start].trim_end_matches(' ').strip_suffix(',') {
        start = before.len();
    }
    // A comment on the principal's own line would seem to be about the next one.
    let line = line_start(text, start);
    if text[line..start].trim().is_empty()
        && let Some((rest, _)) = text[end..].split_once('\n')
        && rest.trim_start().starts_with('#')
    {
        start = line;
        end += rest.len() + 1;
    }
    remove_principals(&splice(text, start..end, ""), principals)
}

/// Adds a string to the `principals` of the matching binding. `None` unless exactly one matches.
pub(in crate::commands) fn add_principal(
    text: &str,
    principal: &str,
    matches: impl Fn(&Table) -> bool,
) -> Result<Option<String>> {
    let document = parse(text)?;
    let mut bindings = tables(&document, "bindings");
    bindings.retain(|binding| matches(binding));
    let [binding] = bindings[..] else { return Ok(None) };
    let list = binding.get("principals").and_then(Item::as_array);
    Ok(list.and_then(|list| push(text, list, principal)))
}

/// Adds a string to the end of a list. A comment after the last entry stays with that entry, so the
/// string then gets a new line.
fn push(text: &str, list: &Array, new: &str) -> Option<String> {
    let new = Value::from(new);
    let bracket = list.span()?.end - 1;
    let Some(last) = list.iter().last() else {
        return Some(splice(text, bracket..bracket, &new.to_string()));
    };
    let last = last.span()?;
    let rest = text[last.end..].lines().next().unwrap_or_default();
    let line_end = last.end + rest.len();
    let Some(comment) = rest.find('#') else {
        return Some(splice(text, last.end..last.end, &format!(", {new}")));
    };
    let comment = &rest[rest[..comment].trim_end().len()..];
    let before = &text[line_start(text, last.start)..last.start];
    let indent = match &before[..before.len() - before.trim_start().len()] {
        "" => "    ",
        indent => indent,
    };
    // The comma or the bracket that followed the last entry.
    let punctuation = &rest[..rest.len() - comment.len()];
    Some(splice(text, last.end..line_end, &format!(",{comment}\n{indent}{new}{punctuation}")))
}

/// Adds a string to the policy's `distrusted`.
pub(in crate::commands) fn distrust(text: &str, principal: &str) -> Result<String> {
    let document = parse(text)?;
    if let Some(list) = document.get("distrusted").and_then(Item::as_array) {
        return push(text, list, principal).context("a list has no position");
    }
    // A top-level key must come before the first table.
    Ok(format!("distrusted = [{}]\n\n{text}", Value::from(principal)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binding(list: &str) -> String {
        format!("[[bindings]]\nprincipals = {list}\n").replace('\'', "\"")
    }

    #[test]
    fn comment_is_removed_with_its_principal() {
        let text = binding("[\n  'a', # on call\n  'b', # lead\n]");
        assert_eq!(remove_principals(&text, &["a"]).unwrap(), binding("[\n  'b', # lead\n]"));
    }

    #[test]
    fn comment_stays_with_its_principal_when_another_is_added() {
        for (before, after) in [
            ("['a']", "['a', 'new']"),
            ("[\n  'a', # on call\n]", "[\n  'a', # on call\n  'new',\n]"),
            ("[\n  'a'  # on call\n]", "[\n  'a',  # on call\n  'new'\n]"),
            ("['a#1', 'b'] # on call", "['a#1', 'b', # on call\n    'new']"),
        ] {
            let added = add_principal(&binding(before), "new", |_| true).unwrap();
            assert_eq!(added, Some(binding(after)));
        }
        let distrusting = distrust("distrusted = [\"a\"] # stolen\n", "new").unwrap();
        assert_eq!(distrusting, "distrusted = [\"a\", # stolen\n    \"new\"]\n");
    }
}

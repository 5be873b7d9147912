//! Finds the `value` fields of a text or a form that also have an ordinary [label](pairs).
//!
//! A receiver ignores fields that it doesn't know. So a sender could add `key: password` to
//! `name: COMMAND` and `value: reboot`, only to get that value hidden.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    encoding::{COLOUR, decoded},
    names::{Place, is_name_char, is_secret, leading_name, name_before},
    pairs::{self, is_field_gap},
};

/// What holds fields together, and the offset at which it starts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Indentation(usize),
    Braces(usize),
    Line(usize),
    /// As in `Key=env,Value=prod`.
    Word(usize),
}

#[derive(Default)]
struct Object {
    /// The offsets of their separators.
    values: Vec<usize>,
    /// For each name of a label field, whether each occurrence is ordinary.
    labels: BTreeMap<String, Vec<bool>>,
}

/// Keyed by the scope, and by the path that the names share, as in `member.1.Key`.
#[derive(Default)]
struct Objects(BTreeMap<(Scope, String), Object>);

impl Objects {
    fn add(&mut self, scope: Scope, name: &str, separator: usize, rest: &str) {
        let is_value = pairs::is_value_name(name);
        if !is_value && (!pairs::is_label_name(name) || is_secret(Place::Body, name)) {
            return;
        }

        let path = &name[..name.rfind('.').unwrap_or(usize::from(name.starts_with('-')))];
        let object = self.0.entry((scope, path.to_owned())).or_default();
        if is_value {
            object.values.push(separator);
        } else {
            let label = leading_name(rest.trim_start_matches(is_field_gap));
            let is_ordinary = !pairs::may_be_secret_label(label);
            object.labels.entry(name.to_owned()).or_default().push(is_ordinary);
        }
    }

    fn add_from_text(&mut self, scope: Scope, text: &str, separator: usize) {
        self.add(scope, &text[name_before(text, separator)], separator, &text[separator + 1..]);
    }

    fn contested(self) -> BTreeSet<usize> {
        let mut contested = BTreeSet::new();
        for Object { values, labels } in self.0.into_values() {
            // In `name=a&value=1&name=b&value=2`, each value has its own label.
            let (own, shared): (Vec<_>, Vec<_>) =
                labels.into_values().partition(|all| all.len() == values.len());
            let shares_ordinary = shared.concat().contains(&true);
            for (index, separator) in values.into_iter().enumerate() {
                if shares_ordinary || own.iter().any(|is_ordinary| is_ordinary[index]) {
                    contested.insert(separator);
                }
            }
        }
        contested
    }
}

/// The offsets at which such fields of a form start.
pub(crate) fn contested_in_form(form: &str) -> BTreeSet<usize> {
    let mut objects = Objects::default();
    let mut start = 0;
    for field in form.split('&') {
        if let Some((name, content)) = field.split_once('=') {
            objects.add(Scope::Line(0), &decoded(name), start, &decoded(content));
        }
        start += field.len() + 1;
    }
    objects.contested()
}

/// The offsets of the `:` or `=` of such fields. The language is unknown, so the text is read both
/// by its indentation and by its braces, and one ordinary label in either reading is enough.
pub(crate) fn contested_in_text(text: &str) -> BTreeSet<usize> {
    let mut objects = Objects::default();
    let mut blocks: Vec<(usize, Scope)> = Vec::new();
    let mut braces = Vec::new();
    for line in text.lines() {
        let start = line.as_ptr().addr() - text.as_ptr().addr();
        let content = line.trim_start_matches([' ', '\t', '+', '-', COLOUR]);
        if content.is_empty() || content.starts_with('#') {
            continue;
        }

        // A diff has its own `-` in the first column.
        let margin = line[..line.len() - content.len()].replace(COLOUR, "");
        let is_item = margin == "- " || margin.get(1..).is_some_and(|rest| rest.contains("- "));
        let column = margin.len();
        while blocks.pop_if(|(open, _)| *open > column || *open == column && is_item).is_some() {}
        if blocks.last().is_none_or(|(open, _)| *open < column) {
            blocks.push((column, Scope::Indentation(start)));
        }
        if is_item {
            braces.clear();
        }

        let after_name = content.trim_start_matches(|c| is_name_char(c) || is_field_gap(c));
        if let (Some(&(_, block)), true) = (blocks.last(), after_name.starts_with([':', '='])) {
            objects.add_from_text(block, text, start + line.len() - after_name.len());
        }
        read_line(text, start, line, &mut braces, &mut objects);
    }
    objects.contested()
}

/// Adds the fields of the `line` at `start`. `braces` has the offsets of those that are open.
fn read_line(text: &str, start: usize, line: &str, braces: &mut Vec<usize>, objects: &mut Objects) {
    let mut quote = None;
    let mut previous = b' ';
    for word in line.split(' ') {
        let offset = word.as_ptr().addr() - text.as_ptr().addr();
        let is_list = word.contains(',') && !word.contains('&') && word.matches('=').count() > 1;
        let plain = if is_list { Scope::Word(offset) } else { Scope::Line(start) };

        for (at, byte) in (offset..).zip(word.bytes()) {
            match (byte, quote) {
                (b'=', _) if at > offset => objects.add_from_text(plain, text, at),
                (b':' | b'=', _) => {
                    let scope = braces.last().map_or(plain, |open| Scope::Braces(*open));
                    objects.add_from_text(scope, text, at);
                }
                (b'{', None) => braces.push(at),
                (b'}', None) => _ = braces.pop(),
                (b'"' | b'\'', None) if !braces.is_empty() && b":=,[{".contains(&previous) => {
                    quote = Some(byte);
                }
                (_, Some(open)) if byte == open && previous != b'\\' => quote = None,
                _ => {}
            }
            // The second of two backslashes escapes nothing.
            previous = if previous == b'\\' && byte == b'\\' { b' ' } else { byte };
        }
    }
}

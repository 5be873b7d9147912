//! Says where a quoted line is: `payments.value`, or `records[name: payments].value`.
//!
//! In objects and lists the path is exact. In a multi-line string it follows the indentation, as in
//! YAML, and ends at the first enclosing line that is neither a key nor a list item.

use approval_api::ellipsis::{Keep, ellipsize};
use approval_display::{
    context::{field_name, quote},
    shorten::excerpt,
};

use super::{
    outline::IDENTIFYING_FIELDS,
    tree::{Change, ValueLine},
    yaml_line::may_stay_open,
};

/// A longer path loses its middle, because every quoted line repeats it.
const MAX_PATH_CHARS: usize = 120;

/// Sets the `path` of the changed and the highlighted lines. Each bullet must still have a line of
/// its own.
pub(super) fn set_paths(lines: &mut [ValueLine]) {
    if !lines.iter().any(ValueLine::is_marked) {
        return;
    }
    // Each side of a diff by itself, or a removed key could seem to contain a new line. The new
    // side comes last, so an unchanged line gets the path that it will have.
    if lines.iter().any(|line| line.change == Change::Removed) {
        set_paths_of_side(lines.iter_mut().filter(|line| line.change != Change::Added).collect());
    }
    set_paths_of_side(lines.iter_mut().filter(|line| line.change != Change::Removed).collect());
}

fn set_paths_of_side(lines: Vec<&mut ValueLine>) {
    let mut nesting = Nesting::default();
    let innermost: Vec<Option<usize>> = lines.iter().map(|line| nesting.add_line(line)).collect();
    // Only now, because an item's name can come after its other fields.
    let paths = nesting.paths();
    for (line, segment) in lines.into_iter().zip(innermost) {
        if line.is_marked() {
            line.path = segment.map(|segment| paths[segment].clone()).unwrap_or_default();
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Indentation {
    depth: usize,
    /// Within a multi-line string.
    spaces: usize,
    /// YAML need not indent a list below its key, so an item counts as slightly deeper.
    is_item: bool,
}

enum Label {
    /// A field's name, escaped.
    Key(String),
    /// `names` are the item's identifying fields, such as `name: web`. Escaped.
    Item { index: usize, names: Vec<String> },
    /// A line of unknown structure. Nothing below it has a path of its own.
    Text,
}

/// One part of a path.
struct Segment {
    label: Label,
    indentation: Indentation,
    parent: Option<usize>,
}

/// The segments of the lines so far. Indexes refer to `segments`.
#[derive(Default)]
struct Nesting {
    segments: Vec<Segment>,
    /// The segment that the next line is compared with.
    current: Option<usize>,
    /// Whether a quotation or a bracket in the current string has spanned lines. From there on,
    /// indentation says nothing about the structure.
    is_in_flow: bool,
}

impl Nesting {
    /// Returns the line's innermost segment. `None` for a comment or an empty line.
    fn add_line(&mut self, line: &ValueLine) -> Option<usize> {
        let mut indentation = Indentation { depth: line.depth, spaces: 0, is_item: false };
        if line.is_command {
            return None;
        }
        if !line.is_verbatim {
            self.is_in_flow = false;
            match &line.key {
                Some(key) => self.add_key(indentation, key, &line.source),
                None if line.bullets > 0 => self.add_item(indentation),
                None => return None,
            }
            return self.current;
        }

        let mut code = line.source.trim_start();
        let continues_flow = self.is_in_flow;
        self.is_in_flow |= may_stay_open(&line.source);
        if continues_flow || code.is_empty() || code.starts_with('#') {
            return None;
        }

        indentation.spaces = line.source.len() - code.len();
        if let Some(item) = code.strip_prefix('-')
            && (item.is_empty() || item.starts_with(' '))
        {
            self.add_item(indentation);
            code = item.trim_start();
            indentation.spaces = line.source.len() - code.len();
        }

        match key_in_text(code) {
            Some(key) => self.add_key(indentation, key, code),
            None if code.is_empty() => {}
            None => self.add(indentation, Label::Text),
        }
        self.current
    }

    /// `text` is the whole field, not escaped.
    fn add_key(&mut self, indentation: Indentation, key: &str, text: &str) {
        self.close_from(indentation);
        if let Some(parent) = self.current
            && let Label::Item { names, .. } = &mut self.segments[parent].label
            && IDENTIFYING_FIELDS.contains(&format!("{key}: ").as_str())
            && let Some((_, value)) = text.split_once(": ")
        {
            // With other characters, a name could imitate the rest of a path.
            let is_plain = value.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c));
            let value = excerpt(value, 0);
            names.push(format!("{key}: {}", if is_plain { value } else { quote(&value) }));
        }
        self.add(indentation, Label::Key(excerpt(&field_name(key), 0)));
    }

    fn add_item(&mut self, indentation: Indentation) {
        let indentation = Indentation { is_item: true, ..indentation };
        let index = match self.close_from(indentation).map(|sibling| &self.segments[sibling].label)
        {
            Some(Label::Item { index, .. }) => index + 1,
            Some(Label::Key(_) | Label::Text) | None => 0,
        };
        self.add(indentation, Label::Item { index, names: Vec::new() });
    }

    fn add(&mut self, indentation: Indentation, label: Label) {
        self.close_from(indentation);
        let parent = self.current;
        if !parent.is_some_and(|parent| matches!(self.segments[parent].label, Label::Text)) {
            self.current = Some(self.segments.len());
            self.segments.push(Segment { label, indentation, parent });
        }
    }

    /// Leaves the segments that are indented at least this far, and returns the outermost of them.
    fn close_from(&mut self, indentation: Indentation) -> Option<usize> {
        let mut closed = None;
        while let Some(current) = self.current
            && self.segments[current].indentation >= indentation
        {
            closed = Some(current);
            self.current = self.segments[current].parent;
        }
        closed
    }

    /// The path of each segment.
    fn paths(&self) -> Vec<String> {
        let mut paths: Vec<String> = Vec::with_capacity(self.segments.len());
        for segment in &self.segments {
            let parent = segment.parent.map_or("", |parent| &paths[parent]);
            let path = match &segment.label {
                Label::Key(key) if parent.is_empty() => key.clone(),
                Label::Key(key) => format!("{parent}.{key}"),
                Label::Item { index, names } if names.is_empty() => format!("{parent}[{index}]"),
                Label::Item { names, .. } => format!("{parent}[{}]", names.join(", ")),
                Label::Text => parent.to_owned(),
            };
            let ends = Keep::Ends(MAX_PATH_CHARS / 2 - 1, MAX_PATH_CHARS / 2);
            paths.push(ellipsize(&path, MAX_PATH_CHARS, ends).into_owned());
        }
        paths
    }
}

/// The key in `key: value` or `key:`, without its quotes.
fn key_in_text(code: &str) -> Option<&str> {
    let key = code.split_whitespace().next()?.strip_suffix(':')?;
    let unquoted =
        ['"', '\''].into_iter().find_map(|mark| key.strip_prefix(mark)?.strip_suffix(mark));
    Some(unquoted.unwrap_or(key))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::parameters::{
        Parameters,
        tests::{context, rule},
    };

    /// The paths of the changed and the highlighted lines.
    fn paths(before: impl Into<Value>, after: impl Into<Value>) -> Vec<String> {
        let both = context(&json!({ "before": before.into(), "after": after.into() }));
        let lines = Parameters::new(&both, &rule(&["delete"])).diff.unwrap().block.lines;
        lines.into_iter().filter(ValueLine::is_marked).map(|line| line.path).collect()
    }

    #[test]
    fn changed_line_names_its_keys_and_its_list_item() {
        for (before, expected) in [
            (json!({"mail": {"value": "a"}, "payments": {"value": "old"}}), "payments.value"),
            (json!([{"name": "a"}, {"data": "old", "name": "b"}]), "[name: b].data"),
            (json!([{"id": "decoy", "name": "b", "to": "old"}]), "[id: decoy, name: b].to"),
            (json!([{"a": {"name": "inner"}, "to": "old"}]), "[0].to"),
            (json!({"a.b": [[1], [2, "old"]]}), "\"a.b\"[1][1]"),
            (json!("mail:\n  value: a\npayments:\n# test:\n\n  value: old"), "payments.value"),
            (json!("records:\n- name: a\n- to: old\n  name: b\nx: 1"), "records[name: b].to"),
            (json!("'*.a':\n  - x\n  - old"), "\"*.a\"[1]"),
            (json!([{"id": "a].b[0", "to": "old"}]), "[id: \"a].b[0\"].to"),
            (json!("- id: a\n  'name': b\n  to: old"), "[id: a, name: b].to"),
            (json!("- a\n-\n  b: 1\n- old"), "[2]"),
            (json!("prod:\n  note: 'x\ntest:\n  y'\n  value: old"), ""),
            (json!("prod:\n  note: !!str 'x\ntest:\n  y'\n  value: old"), ""),
            (json!({"sql": "UPDATE a SET\n  b: old"}), "sql"),
        ] {
            let after: Value = before.to_string().replace("old", "new").parse().unwrap();

            assert_eq!(paths(before, after), [expected, expected]);
        }
    }

    #[test]
    fn removed_key_does_not_name_a_line_of_the_new_value() {
        let paths = paths("prod:\n  a: 1\ntest:\n  b: delete", "prod:\n  a: 1\n  b: delete");
        assert_eq!(paths, ["test", "prod.b"]);
    }

    #[test]
    fn long_path_keeps_both_ends() {
        let nested = (0..20).fold(json!({"last": "delete"}), |inner, _| json!({"padding": inner}));
        let value = json!({ "first": nested });
        let path = paths(value.clone(), value).remove(0);
        assert!(path.starts_with("first.") && path.contains('…') && path.ends_with(".last"));
        assert_eq!(path.chars().count(), MAX_PATH_CHARS);
    }
}

//! Orders the requests that approvers sent back by their distance from a new one.
//!
//! The order only helps the reader. A requester can copy parameters to make any request the
//! closest, so none of them is ever left out.

use approval_api::question::author;
use approval_core::approval::Operation;
use serde_json::Value;

use crate::{ActorName, actor::may_look_like_you};

/// How many questions a page or `show` prints with their differences. It links the others.
pub const MAX_SHOWN_QUESTIONS: usize = 5;

/// A question's author, as the start of a sentence. Escaped.
pub fn asker(name: &ActorName, by_reviewer: bool, is_reader: bool) -> String {
    let short_name = name.short_name();
    if is_reader {
        "You".to_owned()
    } else if name.is_empty() {
        author(by_reviewer).to_owned()
    } else if by_reviewer {
        format!("The program {short_name}")
    } else if may_look_like_you(&short_name) {
        name.name_and_principal()
    } else {
        short_name
    }
}

/// For each earlier operation, the number of values in which it differs from `operation`. The
/// workspace counts as a value.
pub fn distances<'a>(
    operation: &Operation,
    earlier: impl IntoIterator<Item = &'a Operation>,
) -> Vec<usize> {
    let context = parse(operation);
    let distance = |earlier: &Operation| {
        usize::from(earlier.workspace_id != operation.workspace_id)
            + count_differences(&parse(earlier), &context)
    };
    earlier.into_iter().map(distance).collect()
}

fn parse(operation: &Operation) -> Value {
    serde_json::from_str(operation.context.as_str()).unwrap_or_default()
}

/// A list counts as one value, and so does a field that only one side has.
fn count_differences(old: &Value, new: &Value) -> usize {
    let (Value::Object(old), Value::Object(new)) = (old, new) else {
        return usize::from(old != new);
    };

    let added = new.keys().filter(|name| !old.contains_key(*name)).count();
    let changed = old.iter().map(|(name, old)| match new.get(name) {
        Some(new) => count_differences(old, new),
        None => 1,
    });
    added + changed.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_reader_is_called_you() {
        for (alias, by_reviewer, is_reader, expected) in [
            ("sam", false, true, "You"),
            ("sam", false, false, "sam"),
            ("You", false, false, "You (corp:7)"),
            ("linter", true, false, "The program linter"),
        ] {
            assert_eq!(asker(&ActorName::new("corp:7", alias), by_reviewer, is_reader), expected);
        }
    }

    #[test]
    fn each_changed_added_or_removed_value_counts_once() {
        let old = json!({"name": "a", "access": {"readers": ["ci"], "days": 1}});

        for (new, expected) in [
            (old.clone(), 0),
            (json!({"name": "a", "access": {"readers": ["ci", "all"], "days": 1}}), 1),
            (json!({"name": "b", "access": {"readers": ["ci"], "days": 2}}), 2),
            (json!({"name": "a", "public": true}), 2),
        ] {
            assert_eq!(count_differences(&old, &new), expected, "{new}");
        }
    }
}

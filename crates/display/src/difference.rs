//! Tells apart the requests of a list that have the same title.
//!
//! A requester chooses the parameters, and so can make a row show a harmless difference instead of
//! the important one. The text therefore always says if there is more: an ellipsis marks each cut,
//! and the other parameters that differ are counted. A redacted value appears as its hash.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet},
};

use approval_api::{escape::exact, proto::Approval};

use super::{
    groups::{Column, WORKSPACE_FIELD, columns},
    shorten::{digest_excerpt, excerpt, is_digest},
    summary::{Fields, OTHER_FIELDS, Summary, Value},
};

/// For each request, the parameter that best tells apart the requests with its title, on one line:
/// `role: admin (2 more differences)`. Empty if the title is unique, if the operations are the
/// same, or if the approval was erased. A differing workspace id always wins, because a title can
/// shorten that id.
///
/// `isolate` wraps each piece of the requester's text, which is already escaped.
pub fn differences(requests: &[(&Approval, &Summary)], isolate: fn(&str) -> String) -> Vec<String> {
    let mut by_title: HashMap<&str, Vec<usize>> = HashMap::new();
    for (index, (approval, _)) in requests.iter().enumerate() {
        if approval.erase_time.is_none() {
            by_title.entry(&approval.title).or_default().push(index);
        }
    }
    let mut texts = vec![String::new(); requests.len()];
    for indexes in by_title.into_values().filter(|indexes| indexes.len() > 1) {
        let all: Vec<Fields> =
            indexes.iter().map(|index| with_workspace(requests[*index])).collect();
        for (index, text) in indexes.into_iter().zip(describe(&all, isolate)) {
            texts[index] = text;
        }
    }
    texts
}

fn with_workspace((approval, summary): (&Approval, &Summary)) -> Fields {
    let mut fields = summary.fields().clone();
    fields.insert(WORKSPACE_FIELD.to_owned(), Value::of_string(&approval.workspace_id));
    fields
}

/// A text for each operation, or none if they are all the same.
fn describe(all: &[Fields], isolate: fn(&str) -> String) -> Vec<String> {
    let mut differing = columns(all);
    differing.retain(|_, column| {
        column.len() < all.len() || column.windows(2).any(|two| two[0].1 != two[1].1)
    });
    let other_fields = differing.remove_entry(OTHER_FIELDS);
    let best = best_field(&differing, all.len()).and_then(|name| differing.remove_entry(name));
    let more = match differing.len() {
        count if best.is_some() && other_fields.is_some() => {
            format!(" (at least {})", other_differences(count + 1))
        }
        0 => String::new(),
        count => format!(" ({})", other_differences(count)),
    };
    let Some((name, column)) = best.or(other_fields) else { return Vec::new() };
    let label = match name {
        WORKSPACE_FIELD => "workspace id".to_owned(),
        name => isolate(&excerpt(name, 0)),
    };
    let mut texts = Vec::new();
    for fields in all {
        // A field that seems to be missing may only be beyond the summary's limit.
        texts.push(if fields.contains_key(OTHER_FIELDS) {
            "too many fields to compare".to_owned()
        } else {
            format!("missing {label}{more}")
        });
    }
    for ((operation, _), value) in column.iter().zip(excerpts(&column)) {
        texts[*operation] = format!("{label}: {}{more}", isolate(&value));
    }
    texts
}

fn other_differences(count: usize) -> String {
    if count == 1 { "1 more difference".to_owned() } else { format!("{count} more differences") }
}

/// The field that leaves the fewest operations looking alike. Among equals, it is the one that most
/// operations have, because a value says more than "missing dry_run".
fn best_field<'a>(differing: &BTreeMap<&'a str, Column<'_>>, operations: usize) -> Option<&'a str> {
    if differing.contains_key(WORKSPACE_FIELD) {
        return Some(WORKSPACE_FIELD);
    }
    differing
        .iter()
        .min_by_key(|(_, column)| (equal_pairs(column, operations), Reverse(column.len())))
        .map(|(name, _)| *name)
}

/// How many pairs of operations have the same value in a column, or both lack one.
fn equal_pairs(column: &Column<'_>, operations: usize) -> usize {
    let mut counts: BTreeMap<&Value, usize> = BTreeMap::new();
    for (_, value) in column {
        *counts.entry(value).or_default() += 1;
    }
    let missing = operations - column.len();
    counts.into_values().chain([missing]).map(|count| count * count.saturating_sub(1) / 2).sum()
}

/// The part of each value around the first difference, escaped. If any value is long, these are
/// parts of their JSON.
fn excerpts(column: &Column<'_>) -> Vec<String> {
    if let Some(digests) = short_digests(column) {
        return digests;
    }
    let short: Option<Vec<String>> = column.iter().map(|(_, value)| value.text()).collect();
    let values: Vec<&str> = match &short {
        Some(texts) => texts.iter().map(String::as_str).collect(),
        None => column.iter().map(|(_, value)| value.json()).collect(),
    };
    let position = first_difference(&values);
    let parts = values.iter().map(|value| excerpt(value, position));
    if short.is_some() { parts.collect() } else { parts.map(|part| exact(&part)).collect() }
}

/// A short form of each value. `None` unless all values are digests, and different digests keep
/// different excerpts.
fn short_digests(column: &Column<'_>) -> Option<Vec<String>> {
    let values: Vec<&str> =
        column.iter().map(|(_, value)| value.json().trim_matches('"')).collect();
    if !values.iter().all(|value| is_digest(value)) {
        return None;
    }
    let position = first_difference(&values);
    let short: Vec<String> = values.iter().map(|value| digest_excerpt(value, position)).collect();
    let distinct_values: HashSet<_> = values.iter().collect();
    let distinct_excerpts: HashSet<_> = short.iter().collect();
    if distinct_excerpts.len() == distinct_values.len() { Some(short) } else { None }
}

/// The length in bytes of the prefix that all values share, or 0 if they are equal.
fn first_difference(values: &[&str]) -> usize {
    // No two values differ earlier than the first and the last in sorted order.
    match (values.iter().min(), values.iter().max()) {
        (Some(first), Some(last)) if first != last => {
            let pairs = first.chars().zip(last.chars());
            pairs.take_while(|(left, right)| left == right).map(|(c, _)| c.len_utf8()).sum()
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use approval_api::{digest::Context, proto::ActionPolicy};
    use serde_json::{Value, json};

    use super::*;
    use crate::{
        shorten::{LEAD_CHARS, MAX_CHARS},
        summary::MAX_FIELDS,
    };

    fn of(items: &[(Approval, Value)]) -> Vec<String> {
        let contexts = items.iter().map(|(_, value)| Context::from_canonical(&value.to_string()));
        let summaries: Vec<Summary> =
            contexts.map(|context| Summary::new(&context, &ActionPolicy::default())).collect();
        let requests: Vec<_> = items.iter().map(|(approval, _)| approval).zip(&summaries).collect();
        differences(&requests, str::to_owned)
    }

    fn with_one_title<const N: usize>(contexts: [Value; N]) -> Vec<String> {
        of(&contexts.map(|context| (Approval::default(), context)))
    }

    #[test]
    fn digest_keeps_twelve_digits_with_the_first_difference() {
        let commit = json!({ "v": "3f786850e387550fdab836ed7e6dc881de23001b" });
        let similar = json!({ "v": "3f786850e387550fdab836ed7e6dc881de23001c" });
        let other = json!({ "v": "89e6c98d92887913cadf06b2adb97f26cde4849b" });
        assert_eq!(
            with_one_title([commit.clone(), other.clone()]),
            ["v: 3f786850e387…", "v: 89e6c98d9288…"]
        );
        assert_eq!(
            with_one_title([commit.clone(), similar.clone()]),
            ["v: …c881de23001b", "v: …c881de23001c"]
        );
        let texts = with_one_title([commit, similar, other]);
        assert_ne!(texts[0], texts[1], "a third request must not hide the difference");
    }

    #[test]
    fn only_equal_titles_get_a_parameter_that_differs() {
        let request = |title: &str, role: &str| {
            let approval = Approval { title: title.to_owned(), ..Default::default() };
            (approval, json!({ "account": "same", "role": role }))
        };
        let mut erased = request("a", "");
        erased.0.erase_time = Some(Default::default());
        let items =
            [request("a", "reader"), request("b", "x"), erased, request("a", "admin\u{1b}")];
        assert_eq!(of(&items), ["role: reader", "", "", "role: admin\\u{1b}"]);
        assert_eq!(with_one_title([json!({ "a": 1 }), json!({ "a": 1 })]), ["", ""]);
        assert_eq!(with_one_title([json!({ "a": 1 }), json!({})]), ["a: 1", "missing a"]);
    }

    #[test]
    fn field_that_tells_most_requests_apart_is_named() {
        let texts = with_one_title([
            json!({ "dry_run": false, "table": "a" }),
            json!({ "dry_run": false, "table": "b" }),
            json!({ "dry_run": true, "table": "c" }),
        ]);

        assert_eq!(
            texts,
            [
                "table: a (1 more difference)",
                "table: b (1 more difference)",
                "table: c (1 more difference)"
            ]
        );
    }

    #[test]
    fn field_that_all_requests_have_wins_a_tie() {
        let contexts = [json!({ "table": "a" }), json!({ "dry_run": true, "table": "b" })];
        assert_eq!(
            with_one_title(contexts),
            ["table: a (1 more difference)", "table: b (1 more difference)"]
        );
    }

    #[test]
    fn differing_workspace_wins_over_any_field() {
        let requests = [("w1", "a"), ("w1", "b"), ("w2", "c")].map(|(workspace, table)| {
            let approval = Approval { workspace_id: workspace.to_owned(), ..Default::default() };
            (approval, json!({ "table": table }))
        });

        assert_eq!(of(&requests)[2], "workspace id: w2 (1 more difference)");
    }

    #[test]
    fn harmless_first_difference_does_not_hide_that_there_are_others() {
        let contexts = [json!({ "a": 1, "role": "reader" }), json!({ "a": 2, "role": "admin" })];
        assert_eq!(
            with_one_title(contexts),
            ["a: 1 (1 more difference)", "a: 2 (1 more difference)"]
        );
    }

    #[test]
    fn long_values_are_shown_where_they_differ() {
        let padding = "é".repeat(100);
        let contexts = ["test", "prod"].map(|end| json!({ "v": format!("{padding}{end}") }));
        let lead = "é".repeat(LEAD_CHARS);
        assert_eq!(
            with_one_title(contexts),
            [format!("v: …{lead}test"), format!("v: …{lead}prod")]
        );

        let contexts = ["a", "b"].map(|start| json!({ "v": format!("{start}{padding}") }));
        assert_eq!(with_one_title(contexts)[0], format!("v: a{}…", "é".repeat(MAX_CHARS - 1)));

        let contexts =
            ["tmp", "users"].map(|name| json!({ "v": format!("BEGIN\nDROP {name}\nEND") }));
        assert_eq!(with_one_title(contexts), ["v: …| DROP tmp…", "v: …| DROP users…"]);
    }

    #[test]
    fn difference_in_a_long_list_is_escaped() {
        let contexts = ["a", "\u{202e}"].map(|last| json!({ "v": [vec![1; 1_000], last] }));
        assert_eq!(with_one_title(contexts)[1], r#"v: …1,1,1,1,1,1,1,1,1],"\u{202e}"]"#);
    }

    #[test]
    fn difference_beyond_the_limit_of_fields_is_shown_or_counted() {
        let padding: Value = (0..MAX_FIELDS).map(|n| (format!("f{n}"), 0)).collect();
        let contexts = ["reader", "admin"].map(|role| json!({ "b": padding, "role": role }));
        assert_eq!(with_one_title(contexts)[1], r#"(other fields): {role:"admin"}"#);
        let contexts = [1, 2].map(|n| json!({ "a": n, "b": padding, "c": n, "d": n }));
        assert_eq!(with_one_title(contexts)[1], "a: 2 (at least 1 more difference)");
        let contexts = [json!({ "b": padding, "~force": true }), json!({ "~force": false })];
        assert_eq!(with_one_title(contexts)[0], "too many fields to compare");
    }

    #[test]
    fn redacted_values_differ_by_their_hashes() {
        let hashes = ["a", "b"].map(|digit| format!("hidden {}", digit.repeat(32)));
        let contexts = hashes.clone().map(|hash| json!({ "pin": hash }));
        assert_eq!(with_one_title(contexts), hashes.map(|hash| format!("pin: {hash}")));
    }

    proptest::proptest! {
        #[test]
        fn two_different_values_never_look_the_same(
            shared in "(a{950})?[aé \n]{0,90}",
            left in "[abé\n]{0,70}",
            right in "[abé\n]{0,70}",
        ) {
            let texts = with_one_title([&left, &right].map(|end| json!({ "v": format!("{shared}{end}") })));
            proptest::prop_assert_eq!(texts[0] == texts[1], left == right, "{:?}", texts);
            proptest::prop_assert!(!texts.concat().contains('\n'));
        }
    }
}

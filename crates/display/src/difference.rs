//! Tells apart the requests of a list that have the same title.
//!
//! A requester chooses its parameters, so it can put a harmless difference before the one that
//! matters. The text therefore always says if there is more: an ellipsis marks each cut, and the
//! other parameters that differ are counted. A redacted value appears as its hash.

use std::collections::{BTreeSet, HashMap};

use approval_api::{escape::exact, proto::Approval};

use super::{
    groups::{Fields, WORKSPACE_FIELD},
    shorten::excerpt,
};

/// For each item, the first parameter that differs among those with its title, on one line:
/// `role: admin (+2 more)`. Empty if the title is unique, if the operations are the same, or if the
/// approval was erased. The workspace comes first, because a title can shorten its id.
///
/// `fields` is called only for items that share a title. `isolate` wraps each piece of the
/// requester's text, which is already escaped.
pub fn differences<T>(
    items: &[T],
    approval: impl Fn(&T) -> &Approval,
    fields: impl Fn(&T) -> Fields,
    isolate: fn(&str) -> String,
) -> Vec<String> {
    let mut by_title: HashMap<&str, Vec<usize>> = HashMap::new();
    for (at, one) in items.iter().map(&approval).enumerate() {
        if one.erase_time.is_none() {
            by_title.entry(&one.title).or_default().push(at);
        }
    }
    let mut texts = vec![String::new(); items.len()];
    for same in by_title.into_values().filter(|same| same.len() > 1) {
        let with_workspace = |item: &T| {
            let mut fields = fields(item);
            fields.insert(WORKSPACE_FIELD.to_owned(), exact(&approval(item).workspace_id));
            fields
        };
        let all: Vec<Fields> = same.iter().map(|at| with_workspace(&items[*at])).collect();
        for (at, text) in same.into_iter().zip(describe(&all, isolate)) {
            texts[at] = text;
        }
    }
    texts
}

/// A text for each operation, or none if they are all the same.
fn describe(all: &[Fields], isolate: fn(&str) -> String) -> Vec<String> {
    let names: BTreeSet<&str> = all.iter().flat_map(Fields::keys).map(String::as_str).collect();
    let differs = |name: &&str| all.windows(2).any(|two| two[0].get(*name) != two[1].get(*name));
    let mut differing = names.into_iter().filter(differs);
    let Some(name) = differing.next() else { return Vec::new() };
    let more = match differing.count() {
        0 => String::new(),
        count => format!(" (+{count} more)"),
    };
    let values: Vec<&str> =
        all.iter().filter_map(|one| one.get(name)).map(String::as_str).collect();
    let position = first_difference(&values);
    let label = match name {
        WORKSPACE_FIELD => "workspace id".to_owned(),
        name => isolate(&excerpt(name, 0)),
    };
    let text = |one: &Fields| match one.get(name) {
        Some(value) => format!("{label}: {}{more}", isolate(&excerpt(value, position))),
        None => format!("no {label}{more}"),
    };
    all.iter().map(text).collect()
}

/// The length in bytes of the prefix that all values share, or 0 if they are equal.
fn first_difference(values: &[&str]) -> usize {
    let shared = |two: &[&str]| -> usize {
        let pairs = two[0].chars().zip(two[1].chars());
        pairs.take_while(|(left, right)| left == right).map(|(c, _)| c.len_utf8()).sum()
    };
    values.windows(2).filter(|two| two[0] != two[1]).map(shared).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use approval_api::{digest::Context, proto::ActionPolicy};
    use serde_json::{Value, json};

    use super::*;
    use crate::{
        groups,
        shorten::{LEAD_CHARS, MAX_CHARS},
    };

    fn of(items: &[(Approval, Value)]) -> Vec<String> {
        let fields = |item: &(Approval, Value)| {
            groups::fields(&Context::from_canonical(&item.1.to_string()), &ActionPolicy::default())
        };
        differences(items, |item| &item.0, fields, str::to_owned)
    }

    fn with_one_title<const N: usize>(contexts: [Value; N]) -> Vec<String> {
        of(&contexts.map(|context| (Approval::default(), context)))
    }

    #[test]
    fn only_equal_titles_get_the_first_parameter_that_differs() {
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
        assert_eq!(with_one_title([json!({ "a": 1 }), json!({})]), ["a: 1", "no a"]);
    }

    #[test]
    fn harmless_first_difference_does_not_hide_that_there_are_others() {
        let contexts = [json!({ "a": 1, "role": "reader" }), json!({ "a": 2, "role": "admin" })];
        assert_eq!(with_one_title(contexts), ["a: 1 (+1 more)", "a: 2 (+1 more)"]);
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
    fn redacted_values_differ_by_their_hashes() {
        let hashes = ["a", "b"].map(|digit| format!("hidden {}", digit.repeat(32)));
        let contexts = hashes.clone().map(|hash| json!({ "pin": hash }));
        assert_eq!(with_one_title(contexts), hashes.map(|hash| format!("pin: {hash}")));
    }

    proptest::proptest! {
        #[test]
        fn two_different_values_never_look_the_same(
            shared in "[aé \n]{0,90}",
            left in "[abé\n]{0,70}",
            right in "[abé\n]{0,70}",
        ) {
            let texts = with_one_title([&left, &right].map(|end| json!({ "v": format!("{shared}{end}") })));
            proptest::prop_assert_eq!(texts[0] == texts[1], left == right, "{:?}", texts);
            proptest::prop_assert!(!texts.concat().contains('\n'));
        }
    }
}

//! Compares [`Tree`] with `serde_json`, because proxied request hashes depend on it.

use proptest::{collection::vec, prelude::*, sample::select};

use super::*;
use crate::digest::Context;

fn string() -> impl Strategy<Value = String> {
    let plain = ["a", "b", "é", "😀", "\u{ff5e}", "\u{7f}", " ", ",", ":", "[", "]", "{", "}", "/"];
    let escaped = [r#"\""#, r"\\", r"\/", r"\n", r"\u0063", r"\u001F", r"\ud83d\ude01"];
    vec(select([&plain[..], &escaped].concat()), 0..5)
        .prop_map(|parts| format!("\"{}\"", parts.concat()))
}

fn padded(text: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
    let space = select(vec!["", "", " ", "\r\n\t"]);
    (space.clone(), text, space).prop_map(|(before, text, after)| format!("{before}{text}{after}"))
}

fn document() -> impl Strategy<Value = String> {
    let literal =
        r"true|false|null|\[ \]|\{ \}|-?(0|[1-9][0-9]{0,24})(\.[0-9]0?)?([eE][+-]?[0-9])?";
    padded(prop_oneof![literal, string()]).prop_recursive(6, 80, 6, |value| {
        let list = vec(value.clone(), 0..6).prop_map(|items| format!("[{}]", items.join(",")));
        let object = vec((padded(string()), value), 0..6).prop_map(|fields| {
            let mut unique = Vec::new();
            let mut names = HashSet::new();
            for (name, value) in fields {
                if names.insert(serde_json::from_str::<String>(&name).unwrap()) {
                    unique.push(format!("{name}:{value}"));
                }
            }
            format!("{{{}}}", unique.join(","))
        });
        padded(prop_oneof![list, object])
    })
}

/// Parses each level separately, with `serde_json` alone.
fn reference_compact(json: &RawValue) -> String {
    if let Some(fields) = members(json) {
        object(fields.into_iter().map(|(name, value)| (name, reference_compact(value))))
    } else if let Some(items) = items(json) {
        format!("[{}]", items.into_iter().map(reference_compact).collect::<Vec<_>>().join(","))
    } else if let Some(string) = text(json) {
        Value::String(string).to_string()
    } else {
        json.get().to_owned()
    }
}

proptest! {
    #[test]
    fn compact_form_equals_the_reference_byte_for_byte(text in document()) {
        let json = written(text.as_bytes()).unwrap();
        prop_assert_eq!(compact(json), reference_compact(json));
    }

    #[test]
    fn skipped_lists_keep_their_text(text in document()) {
        let compacted = compact(written(text.as_bytes()).unwrap());
        let context = Context::from_canonical(&compacted);
        prop_assert_eq!(Tree::of_context(&context, Lists::Skip).compact(), compacted);
    }
}

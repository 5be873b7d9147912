use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::{Value, json};

use super::tests::{read, summary, view};

/// A document whose tokens are separated by single spaces.
const DOCUMENT: &str = r#"query Q { list } mutation M ( $ a : [ A ! ] ! = [ 1 ] @ c , $ b : B ) @ d
{ ... on M { ... F } } fragment F on M { x : drop ( a : $ a b : { c : [ $ b "é\n" E 1.5 null ] } )
@ skip ( if : true ) { y ( z : $ b ) } }"#;

const SEPARATORS: [&str; 6] = [" ", ",", "\n", "\r\n\t", " # } é \"\n", "\u{feff}"];

fn tokens() -> Vec<&'static str> {
    DOCUMENT.split_whitespace().collect()
}

fn body(document: &str, b: Value) -> Value {
    json!({ "query": document, "operationName": "M", "variables": { "b": b } })
}

/// All that an approval covers. `None`: the request is refused.
fn covered(body: &Value) -> Option<(String, String)> {
    let view = view(&read(body).ok()?).ok()?;
    Some((view.arguments.get().to_owned(), view.rest))
}

proptest! {
    #[test]
    fn layout_changes_neither_the_field_nor_its_arguments(
        separators in vec(select(&SEPARATORS[..]), tokens().len()),
    ) {
        let parts = tokens().into_iter().zip(separators);
        let document: String = parts.flat_map(|(token, separator)| [separator, token]).collect();
        let body = body(&document, json!(7));
        prop_assert_eq!(summary(read(&body)), "mutation drop");
        let arguments = covered(&body).map(|(arguments, _)| arguments);
        let expected = r#"{"a":[1],"b":{"c":[7,"é\n","E",1.5,null]}}"#;
        prop_assert_eq!(arguments.as_deref(), Some(expected));
    }

    #[test]
    fn changed_request_is_refused_or_has_another_view(
        changes in vec((0..tokens().len(), select(tokens()), 0..3), 0..4),
        b in 7..9,
    ) {
        let mut changed = tokens();
        for (at, token, kind) in changes {
            match kind {
                0 => changed[at] = token,
                1 => changed[at] = "",
                _ => changed.insert(at, token),
            }
        }
        let original = body(&tokens().join(" "), json!(7));
        let changed = body(&changed.join(" "), json!(b));
        prop_assert_eq!(covered(&changed) == covered(&original), changed == original);
    }

    #[test]
    fn any_text_is_read_without_a_panic(text in r#"[{}()\[\]$@:!."\\#au0-9é \n-]{0,40}"#) {
        for document in [format!("mutation M {{ a(b: {text}) }}"), text] {
            covered(&body(&document, Value::Null));
        }
    }
}

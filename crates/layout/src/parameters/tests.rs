use std::time::Duration;

use approval_api::proto::MoneyField;
use approval_display::scan::highlights;
use serde_json::{Value, json};

use super::*;

pub(crate) fn context(value: &Value) -> Context {
    Context::from_canonical(&value.to_string())
}

pub(crate) fn rule(highlight: &[&str]) -> ActionPolicy {
    ActionPolicy {
        diff: vec!["before".to_owned(), "after".to_owned()],
        highlight: highlight.iter().map(ToString::to_string).collect(),
        ..ActionPolicy::default()
    }
}

/// The lines, each after its two marks.
pub(crate) fn printed(lines: &[ValueLine]) -> Vec<String> {
    let line = |line: &ValueLine| {
        let sign = match line.change {
            Change::Same => ' ',
            Change::Removed => '-',
            Change::Added => '+',
        };
        let flag = if line.is_highlighted { '!' } else { ' ' };
        let bar = if line.is_verbatim { "| " } else { "" };
        format!("{sign}{flag}{}{bar}{}", line.indent(), line.text)
    };
    lines.iter().map(line).collect()
}

fn shown_under(rule: &ActionPolicy, value: &Value) -> Vec<String> {
    let Parameters { rows, diff } = Parameters::new(&context(value), rule);
    let rows = rows.iter().flat_map(|Row { name, line, block }| {
        let first = format!("{name}: {}", line.text).trim_end().to_owned();
        [first].into_iter().chain(block.iter().flat_map(|block| printed(&block.lines)))
    });
    rows.chain(diff.iter().flat_map(|diff| printed(&diff.block.lines))).collect()
}

fn shown(value: &Value) -> Vec<String> {
    shown_under(&rule(&["DROP "]), value)
}

fn diff(before: Value, after: Value) -> Vec<String> {
    shown(&json!({ "before": before, "after": after }))
}

/// Numbered lines, of which one is replaced.
pub(crate) fn script(count: usize, (at, replaced): (usize, &str)) -> String {
    let line = |n| if n == at { replaced.to_owned() } else { format!("step {n}") };
    (1..=count).map(line).collect::<Vec<_>>().join("\n")
}

#[test]
fn objects_become_rows_and_lists_of_objects_one_block() {
    let rules = json!([{"to": "a", "via": ["b", "c"]}, {}]);
    let all = json!({"name": "w1", "force": true, "spec": {"ports": [80, "443"], "rules": rules}});
    let rows = ["force: true", "name: w1", "spec.ports: [80, \"443\"]", "spec.rules:"];
    let block = ["  • to: a", "    via:", "      • b", "      • c", "  • {}"];
    assert_eq!(shown(&all), [&rows[..], &block].concat());
}

#[test]
fn proxied_json_keeps_its_digits_and_lines() {
    let arguments = r#"{"id":725653563933458433,"sql":"DROP\nTABLE a"}"#;
    assert_eq!(
        shown(&json!({"request": {"arguments": arguments, "body": "{}"}})),
        [
            "request.arguments.id: 725653563933458433",
            "request.body: \"{}\"",
            "request.arguments.sql:",
            " !| DROP",
            "  | TABLE a"
        ]
    );
}

#[test]
fn different_values_never_look_the_same() {
    let long = "b".repeat(99);

    for (one, other) in [
        (json!({"a": true}), json!({"a": "true"})),
        (json!({"a": 1}), json!({"a": "1"})),
        (json!({"a": null}), json!({"a": "null"})),
        (json!({"a": null}), json!({"a": ""})),
        (json!({"a": null}), json!({})),
        (json!({"a": ""}), json!({"a": "\"\""})),
        (json!({"a": [1, 2]}), json!({"a": "[1, 2]"})),
        (json!({"a": ["1, 2"]}), json!({"a": ["1", "2"]})),
        (json!({"a": {}}), json!({"a": "{}"})),
        (json!({"a": {}}), json!({"a": []})),
        (json!({"a.b": 1}), json!({"a": {"b": 1}})),
        (json!({"a": "b"}), json!({"a": "b\u{200b}"})),
        (json!({"a": "b"}), json!({"a": "b "})),
        (json!({"a": "b\nc"}), json!({"a": "b\\nc"})),
        (json!({"a": "b\nc"}), json!({"a": "b\r\nc"})),
        (json!({"a": "b\nc"}), json!({"a": "b\nc\n"})),
        (json!({"a": "b\n\tc"}), json!({"a": "b\n    c"})),
        (json!({"request": {"body": "{\"a\":1}"}}), json!({"request": {"body": "{\"a\": 1}"}})),
        (json!({"a": [{"b": long}]}), json!({"a": [format!("b: {long}")]})),
        (json!({"a": [long, "c"]}), json!({"a": format!("• {long}\n• c")})),
    ] {
        assert_ne!(shown(&one), shown(&other), "{one} {other}");
        let changes = diff(one, other);
        assert!(changes.iter().any(|line| line.starts_with(['+', '-'])), "{changes:?}");
    }
}

#[test]
fn required_rows_come_first_and_long_rows_last() {
    let all =
        json!({"a": "x".repeat(201), "plan": {"changes": [{"a": 1}], "summary": "1\n2"}, "z": 1});
    let names = |required: &[&str]| {
        let required_context = required.iter().map(ToString::to_string).collect();
        let rows = Parameters::new(&context(&all), &ActionPolicy { required_context, ..rule(&[]) });
        rows.rows.into_iter().map(|row| row.name).collect::<Vec<_>>()
    };
    assert_eq!(names(&[]), ["z", "a", "plan.changes", "plan.summary"]);
    assert_eq!(names(&["plan.summary"]), ["plan.summary", "z", "a", "plan.changes"]);
}

#[test]
fn equal_list_items_are_aligned() {
    let people = |names: &[&str]| names.iter().map(|n| json!({"admin": true, "name": n})).collect();
    assert_eq!(
        diff(people(&["ann", "bob", "cy"]), people(&["bob", "cy"]))[..4],
        ["- • admin: true", "-   name: ann", "  • admin: true", "    name: bob"]
    );
}

#[test]
fn two_items_are_never_joined() {
    let before = json!([{"access": "admin", "user": "ann"}, {"access": "viewer", "user": "bob"}]);
    let after = json!([{"access": "admin", "user": "bob"}]);
    let expected = [
        "- • access: admin",
        "-   user: ann",
        "- • access: viewer",
        "-   user: bob",
        "+ • access: admin",
        "+   user: bob",
    ];
    assert_eq!(diff(before.clone(), after.clone()), expected);

    let in_another_type = diff(json!([before]), json!({ "users": after }));
    assert!(in_another_type.iter().all(|line| line.starts_with(['-', '+'])), "{in_another_type:?}");
}

#[test]
fn final_newline_is_no_line_but_changing_it_is_a_change() {
    assert_eq!(shown(&json!({ "sql": "a\nb\n" })), ["sql:", "  | a", "  | b↵"]);
    for (before, after, expected) in [
        ("a\nb", "a\nb\n", ["  | a", "- | b", "+ | b↵"]),
        ("a\nb\n", "a\nb", ["  | a", "- | b↵", "+ | b"]),
        ("a\nb\n", "a\nb\nc\n", ["  | a", "  | b", "+ | c↵"]),
        ("a\nb\n", "a\nb\n\n", ["  | a", "  | b", "+ | ↵"]),
    ] {
        assert_eq!(diff(json!(before), json!(after)), expected);
    }
}

#[test]
fn changed_words_are_marked() {
    let both = json!({ "before": "spec:\n  replicas: 12", "after": "spec:\n  replicas: 0" });
    let block = Parameters::new(&context(&both), &rule(&[])).diff.unwrap().block;
    let marked: Vec<&str> =
        block.lines.iter().map(|line| &line.text[line.emphasis.clone()]).collect();
    assert_eq!(marked, ["", "12", "0"]);
    assert_eq!(block.summary(), "1 line removed, 1 added");
}

#[test]
fn highlight_names_its_object() {
    let change = |address, action| json!({"address": address, "change": {"actions": [action]}});
    let plan = json!({"plan": [change("a", "keep"), change("b", "drop")], "sql": "a\ndrop b"});
    let parameters = Parameters::new(&context(&plan), &rule(&["DROP "]));
    let places: Vec<String> = parameters.highlighted().map(|(place, _)| place).collect();
    assert_eq!(places, ["plan, [address: b].change.actions[0]", "sql, line 2"]);
}

#[test]
fn missing_side_of_a_diff_is_named() {
    let note = |value| Parameters::new(&context(&value), &rule(&[])).diff.map(|diff| diff.note);
    assert_eq!(note(json!({"after": 1})).as_deref(), Some("The requester sent no \"before\""));
    assert!(note(json!({"before": null, "after": 1})).unwrap().contains("requester's claim"));
    assert_eq!(note(json!({"other": 1})), None);
    assert_eq!(diff(json!(null), json!("")), ["- null", "+ \"\""]);
}

#[test]
fn diff_can_name_paths_in_a_proxied_body() {
    let diff = ["request.body.old", "request.body.new"].map(str::to_owned).into();
    let request = json!({"request": {"body": r#"{"new":2,"old":1}"#, "method": "PUT"}});
    let shown = shown_under(&ActionPolicy { diff, ..rule(&[]) }, &request);
    assert_eq!(shown, ["request.method: PUT", "- 1", "+ 2"]);
}

#[test]
fn slow_diff_shows_both_values_in_full() {
    let [old, new] = ["a", "b"].map(|line| Node::String(script(600, (300, line))));
    let block = Block::of_diff(Diff::new(Some(&old), Some(&new), Duration::ZERO));
    assert_eq!(block.lines.len(), 1_200);
    assert!(block.summary().contains("took too long"));
}

#[test]
fn highlight_matches_across_lines_and_list_items() {
    let marked = |value: Value| {
        let context = context(&value);
        let rule = rule(&["DELETE FROM", "rm -rf", " su "]);
        let parameters = Parameters::new(&context, &rule);
        let lines = parameters.highlighted().map(|(_, line)| line);
        let words: Vec<String> =
            lines.map(|line| line.text[line.marks()[0].clone()].to_owned()).collect();
        assert_eq!(highlights(&context, &rule).is_empty(), words.is_empty(), "{value}");
        words
    };

    for sql in
        ["a;\nDELETE\nFROM a", "DELETE \r\n\n\n\n\n\n  FROM a", "-- delete\t; DELETE\nFROM a"]
    {
        assert_eq!(marked(json!({ "sql": sql })), ["DELETE", "FROM"], "{sql}");
    }
    assert_eq!(marked(json!({ "args": ["rm", "-rf", "a".repeat(80)] })), ["rm", "-rf"]);
    assert_eq!(marked(json!({ "steps": [{ "args": ["rm", "-rf"] }] })), ["rm", "-rf"]);
    assert_eq!(marked(json!({ "script": "su\nsu" })), ["su", "su"]);

    let split = json!({ "before": "DELETE\nx\nFROM a", "after": "DELETE\nFROM a" });
    assert_eq!(marked(split), ["DELETE", "FROM"]);
    assert!(marked(json!({ "sql": "DELETE\nx\nFROM a" })).is_empty());
}

#[test]
fn spacing_case_and_invisible_characters_do_not_evade_a_highlight() {
    let count = |value: Value| {
        let context = context(&value);
        let rule = rule(&["DROP TABLE", "rm -rf ", "force: true"]);
        let marked = Parameters::new(&context, &rule).highlighted().count();
        assert_eq!(highlights(&context, &rule).is_empty(), marked == 0, "{value}");
        marked
    };

    for sql in [
        "drop table a",
        "Drop\t \u{a0}Table a",
        "DR\u{200b}OP TA\u{1b}BLE a",
        "-- note\rDROP TABLE a",
        "rm -rf\n/",
    ] {
        for value in [json!(sql), json!([sql]), json!([{ "b": sql }]), json!({ sql: 1 })] {
            assert_eq!(count(json!({ "a": value })), 1, "{value}");
        }
    }

    assert_eq!(count(json!({"args": ["rm", "-rf", "/"], "options": {"force": true}})), 2);
    assert_eq!(count(json!({"a": "dropped table", "force": false})), 0);
    assert_eq!(
        count(json!({"before": "drop table a\n1", "after": "drop table a\ndrop table b"})),
        2
    );
    assert_eq!(count(json!({"before": "drop table a\n", "after": "drop table a\nb\n"})), 1);
}

#[test]
fn emphasis_is_on_the_match_and_not_on_a_similar_word() {
    for (pattern, sql, expected) in [
        ("DROP ", "SET dropped = 1; DROP TABLE a", 17..21),
        ("DROP ", "dropped; drop\ta", 9..13),
        (" rm ", "confirm it; rm", 12..14),
        ("drop", "dropped", 0..4),
    ] {
        let parameters = Parameters::new(&context(&json!({ "sql": sql })), &rule(&[pattern]));
        assert_eq!(parameters.rows[0].line.marks(), [expected], "{sql}");
    }
}

#[test]
fn requester_cannot_imitate_marks_or_hide_lines() {
    let text = format!("+ a\u{1b}[1A\u{2028}- b\r⟨9 empty lines⟩{}c", "\n".repeat(10));
    assert_eq!(
        shown(&json!({ "-a": text })),
        [
            "\"-a\":",
            r"  | + a\u{1b}[1A\u{2028}- b␍\u{27e8}9 empty lines⟩",
            "  | ⟨9 empty lines⟩",
            "  | c"
        ]
    );
}

#[test]
fn quoted_string_cannot_hide_its_end_behind_spaces() {
    let text = format!("[{}⟨9 spaces⟩]", " ".repeat(500));
    assert_eq!(shown(&json!({ "a": text })), [r#"a: "[⟨500 spaces⟩\u{27e8}9 spaces⟩]""#]);
}

#[test]
fn money_is_shown_with_the_value_as_sent() {
    let decimals = [("EUR".to_owned(), 2)].into();
    let money =
        [("amount".to_owned(), MoneyField { currency: "unit".to_owned(), decimals })].into();
    let rule = ActionPolicy { money, ..ActionPolicy::default() };
    let amount = |value| shown_under(&rule, &value).remove(0);
    assert_eq!(amount(json!({"amount": 1499, "unit": "eur"})), "amount: 14.99 EUR (sent as 1499)");
    assert_eq!(amount(json!({"amount": 1499, "unit": "XYZ"})), "amount: 1499 minor units of XYZ");
    assert_eq!(amount(json!({"amount": 1499})), "amount: 1499");
}

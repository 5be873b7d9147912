//! Reads a displayed diff back into values, using only what an approver sees, and compares the
//! page's marks with the scan for highlights.

use std::{
    collections::{BTreeSet, VecDeque},
    iter::repeat_n,
};

use approval_api::proto::MoneyField;
use approval_display::scan::highlights;
use proptest::prelude::*;
use serde_json::{Map, Value, json};

use super::{
    tests::{context, rule},
    *,
};

/// Few distinct strings make equal items likely. Most of them imitate the layout.
const STRINGS: [&str; 14] =
    ["a", "b", "", "1", "null", "[]", "a: 1", "a:", "• a", "| a", "+ a", "- a", "\"a\"", "DROP a"];

fn value() -> impl Strategy<Value = Value> {
    let string = || prop::sample::select(STRINGS.to_vec());
    let leaf = prop_oneof![
        Just(Value::Null),
        (0..3).prop_map(|number: i32| json!(number)),
        string().prop_map(Value::from),
        prop::collection::vec(string(), 2..30).prop_map(|lines| json!(lines.join("\n"))),
        (1..7_usize).prop_map(|count| json!("\n".repeat(count))),
    ];
    leaf.prop_recursive(4, 60, 8, |inner| {
        let name = prop::sample::select(vec!["a", "b", "name", "", "• a", "-"]);
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..8).prop_map(Value::Array),
            prop::collection::btree_map(name, inner, 0..5).prop_map(|fields| json!(fields)),
        ]
    })
}

/// Keeps, drops or replaces parts of a value, as the choices say.
fn edit(value: &Value, choices: &mut impl Iterator<Item = u8>, other: &Value) -> Option<Value> {
    Some(match (choices.next().unwrap_or(u8::MAX), value) {
        (0, _) => return None,
        (1, _) => other.clone(),
        (_, Value::Array(items)) => items.iter().filter_map(|v| edit(v, choices, other)).collect(),
        (_, Value::Object(fields)) => {
            fields.iter().filter_map(|(name, v)| Some((name, edit(v, choices, other)?))).collect()
        }
        (_, Value::String(text)) => {
            let lines = text.split('\n').filter(|_| choices.next() != Some(0));
            json!(lines.collect::<Vec<_>>().join("\n"))
        }
        (_, value) => value.clone(),
    })
}

#[derive(Clone, Debug, PartialEq)]
enum Token {
    Bullet,
    Verbatim(String),
    Text(String),
}

/// Tokens with their depths.
type Tokens = VecDeque<(usize, Token)>;

fn tokens(line: &ValueLine) -> Tokens {
    let indent = line.indent();
    let depth = indent.chars().count() / 2;
    let mut tokens: Tokens =
        (depth - indent.matches('•').count()..depth).map(|at| (at, Token::Bullet)).collect();
    let empty = line.text.strip_prefix('⟨').and_then(|rest| rest.split(' ').next()?.parse().ok());
    match (line.is_verbatim, empty) {
        (true, Some(count)) => {
            tokens.extend(repeat_n((depth, Token::Verbatim(String::new())), count))
        }
        (true, None) => tokens.push_back((depth, Token::Verbatim(line.text.clone()))),
        (false, _) if line.text.is_empty() => {}
        (false, _) => tokens.push_back((depth, Token::Text(line.text.clone()))),
    }
    tokens
}

/// An unchanged line has the mark only if it ends the new string.
fn without_final_newline((depth, token): (usize, Token)) -> (usize, Token) {
    match token {
        Token::Verbatim(text) => (depth, Token::Verbatim(text.replace('↵', ""))),
        token => (depth, token),
    }
}

fn scalar(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|_| json!(text))
}

/// The name in `name: value`, and the rest after the colon.
fn field(text: &str) -> Option<(String, &str)> {
    let (name, rest) = text.split_once(':')?;
    if name.starts_with('"') {
        Some((serde_json::from_str(name).ok()?, rest.trim_start()))
    } else {
        Some((name.to_owned(), rest.trim_start()))
    }
}

fn read(tokens: &mut Tokens, depth: usize) -> Option<Value> {
    let mut items = Vec::new();
    let mut lines = Vec::new();
    let mut fields = Map::new();
    while tokens.front().is_some_and(|(at, _)| *at == depth) {
        match tokens.pop_front()?.1 {
            Token::Bullet => items.push(read(tokens, depth + 1)?),
            Token::Verbatim(line) => lines.push(line),
            Token::Text(text) => match field(&text) {
                Some((name, "")) => drop(fields.insert(name, read(tokens, depth + 1)?)),
                Some((name, rest)) => drop(fields.insert(name, scalar(rest))),
                None => return Some(scalar(&text)),
            },
        }
    }
    match (items.is_empty(), lines.is_empty(), fields.is_empty()) {
        (false, true, true) => Some(json!(items)),
        (true, false, true) => Some(json!(lines.join("\n").replace('↵', "\n"))),
        (true, true, false) => Some(json!(fields)),
        _ => None,
    }
}

/// Strings whose words a pattern can match across lines, items, fields and commands.
const WORDS: &str = "(a|B|ß|1|\\.|;| |\n|\u{200b}|\u{a0}){0,5}";

fn value_of_words() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![Just(json!(1)), WORDS.prop_map(Value::from)];
    leaf.prop_recursive(3, 20, 3, |inner| {
        let name = prop_oneof![4 => WORDS, 1 => "a{90,100}"];
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Array),
            prop::collection::btree_map(name, inner, 0..4).prop_map(|fields| json!(fields)),
        ]
    })
}

proptest! {
    #[test]
    fn scan_finds_exactly_the_patterns_that_the_page_marks(
        values in prop::array::uniform6(value_of_words()),
        name in WORDS,
        patterns in prop::collection::vec(r"(a|b|ss|1|\.|;|: | | |\[\]|\{\}|eur){1,4}", 100),
    ) {
        let [before, after, amount, command, in_body, other] = values;
        let body = json!({ "a": in_body, "after": after }).to_string();
        let context = context(&json!({
            "amount": amount,
            "before": before,
            "command": command,
            "request": { "body": body },
            "unit": "eur",
            name: other,
        }));
        let euros = MoneyField { currency: "unit".into(), decimals: [("EUR".into(), 2)].into() };
        let rule = ActionPolicy {
            diff: vec!["before".into(), "request.body.after".into()],
            fields: [("command".into(), "shell".into())].into(),
            highlight: patterns,
            money: [("amount".into(), euros)].into(),
            ..ActionPolicy::default()
        };

        let page = Parameters::new(&context, &rule);
        let marks = page.highlighted().flat_map(|(_, line)| &line.matches);
        let marked: BTreeSet<String> = marks.map(|mark| mark.pattern.clone()).collect();

        let scanned = highlights(&context, &rule).into_iter().map(|found| found.pattern);

        prop_assert_eq!(scanned.collect::<BTreeSet<_>>(), marked);
    }
    #[test]
    fn displayed_changes_turn_before_into_after(
        before in value(),
        other in value(),
        choices in prop::collection::vec(0..12_u8, 0..60),
    ) {
        let after = edit(&before, &mut choices.into_iter(), &other).unwrap_or(other);
        let rule = rule(&["DROP "]);
        let shown = |value| Parameters::new(&context(&value), &rule).diff.unwrap().block;
        let mut old: Tokens = shown(json!({ "before": before })).lines.iter().flat_map(tokens).collect();
        prop_assert_eq!(read(&mut old.clone(), 0), Some(before.clone()));

        let mut new = Tokens::new();
        let lines = shown(json!({ "before": before, "after": after })).lines;
        prop_assert_eq!(lines.iter().all(|line| line.change == Change::Same), before == after);
        for line in &lines {
            for token in tokens(line) {
                if line.change != Change::Added {
                    let expected = old.pop_front().map(without_final_newline);
                    prop_assert_eq!(expected, Some(without_final_newline(token.clone())));
                }
                if line.change != Change::Removed {
                    new.push_back(token);
                }
            }
        }
        prop_assert_eq!(read(&mut new, 0), Some(after));
        prop_assert!(old.is_empty() && new.is_empty());
    }
}

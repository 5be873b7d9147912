//! Contexts in JSON, and their hashes.

use approval_api::digest::{CONTEXT_BYTES, CONTEXT_LEVELS, Context, LARGEST_INTEGER, canonical};
use approval_fuzz::{check_displayable, json, mutate, mutations, run, texts};
use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::{Map, Number, Value};

/// Serialises a value in one of many equivalent ways, selected by `choices`.
fn written(value: &Value, choices: &mut impl Iterator<Item = u8>) -> String {
    let space = [" ", "", "\n\t", ""][usize::from(choices.next().unwrap_or(1)) % 4];
    let text = match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(text) => quoted(text, choices),
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(|item| written(item, choices)).collect();
            format!("[{}{space}]", items.join(","))
        }
        Value::Object(members) => {
            let mut members: Vec<String> = members
                .iter()
                .map(|(name, member)| {
                    format!("{}:{}", quoted(name, choices), written(member, choices))
                })
                .collect();
            let first = usize::from(choices.next().unwrap_or(0)) % members.len().max(1);
            members.rotate_left(first);
            format!("{{{space}{}}}", members.join(","))
        }
    };
    format!("{space}{text}{space}")
}

/// Quotes a string with some characters escaped. Those outside the BMP become surrogate pairs.
fn quoted(text: &str, choices: &mut impl Iterator<Item = u8>) -> String {
    let mut quoted = String::new();
    for character in text.chars() {
        let must = character.is_control() || matches!(character, '"' | '\\');
        if must || choices.next().is_some_and(|choice| choice % 2 == 0) {
            let units = &mut [0; 2];
            for unit in character.encode_utf16(units) {
                quoted.push_str(&format!("\\u{unit:04x}"));
            }
        } else {
            quoted.push(character);
        }
    }
    format!("\"{quoted}\"")
}

/// The nesting depth of objects and lists.
fn levels(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(levels).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(levels).max().unwrap_or(0),
        _ => 0,
    }
}

fn largest(value: &Value) -> f64 {
    match value {
        Value::Array(items) => items.iter().map(largest).fold(0.0, f64::max),
        Value::Object(members) => members.values().map(largest).fold(0.0, f64::max),
        Value::Number(number) => number.as_f64().map_or(f64::INFINITY, f64::abs),
        _ => 0.0,
    }
}

/// Whether two values are equal to a parser that reads all numbers as doubles.
fn same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) => one.as_f64() == other.as_f64(),
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| same(one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            one.len() == other.len()
                && one.iter().all(|(name, value)| other.get(name).is_some_and(|o| same(value, o)))
        }
        _ => one == other,
    }
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

#[test]
fn all_ways_of_writing_a_value_have_one_canonical_form() {
    let cases = (json(), vec(any::<u8>(), 0..200));
    run("canonical JSON", &["read"], cases, |(value, choices)| {
        let form = canonical(&value).unwrap();
        let other = parsed(&written(&value, &mut choices.into_iter()));
        prop_assert_eq!(canonical(&other).unwrap(), form.clone());
        let again = parsed(&form);
        prop_assert!(same(&again, &value), "{}", form);
        prop_assert_eq!(canonical(&again).unwrap(), form);
        Ok("read")
    });
}

/// Values from a small vocabulary, so that two are sometimes equal.
fn small() -> impl Strategy<Value = Value> {
    let number = |number| Value::Number(Number::from_f64(number).unwrap());
    let leaves =
        [Value::Null, false.into(), "".into(), "0".into(), 0.into(), number(-0.0), number(0.5)];
    select(leaves.to_vec()).prop_recursive(2, 6, 2, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..3).prop_map(Value::from),
            vec((select(vec!["", "a", "b"]), inner), 0..3).prop_map(|members| {
                Value::Object(
                    members.into_iter().map(|(name, one)| (name.to_owned(), one)).collect(),
                )
            }),
        ]
    })
}

#[test]
fn two_values_have_one_canonical_form_only_if_they_are_the_same() {
    run("pairs of JSON", &["the same", "different"], (small(), small()), |(one, other)| {
        let equal = canonical(&one).unwrap() == canonical(&other).unwrap();
        prop_assert_eq!(equal, same(&one, &other));
        Ok(if equal { "the same" } else { "different" })
    });
}

#[test]
fn context_is_accepted_only_within_the_limits() {
    let long = (texts(), 0..40usize).prop_map(|(text, times)| Value::from(text.repeat(times)));
    let cases = vec((texts(), prop_oneof![3 => json(), 1 => long]), 0..4);

    run("limits of contexts", &["taken", "refused"], cases, |members| {
        let members: Map<String, Value> = members.into_iter().collect();
        let whole = Value::Object(members.clone());
        let form = canonical(&whole).unwrap();
        let is_within_limits = form.len() <= CONTEXT_BYTES
            && levels(&whole) <= CONTEXT_LEVELS
            && largest(&whole) <= LARGEST_INTEGER;

        match Context::new(members) {
            Ok(context) => {
                prop_assert!(is_within_limits);
                prop_assert_eq!(context.as_str(), form);
                Ok("taken")
            }
            Err(error) => {
                prop_assert!(!is_within_limits, "{}", error);
                check_displayable(&error.to_string())?;
                Ok("refused")
            }
        }
    });
}

/// Other JSON parsers can read the stored form.
#[test]
fn corrupted_json_is_refused_or_has_a_stable_canonical_form() {
    run("spoilt JSON", &["read", "refused"], (json(), mutations()), |(value, mutations)| {
        let mutate = mutate(canonical(&value).unwrap().as_bytes(), &mutations);
        let Ok(read) = serde_json::from_slice::<Value>(&mutate) else { return Ok("refused") };
        let form = canonical(&read).unwrap();
        prop_assert_eq!(canonical(&parsed(&form)).unwrap(), form);
        Ok("read")
    });
}

//! Contexts in protobuf.

use approval_api::{
    digest::{CONTEXT_LEVELS, Context, LARGEST_INTEGER},
    proto::{
        Struct,
        context::{context, object},
    },
};
use approval_fuzz::{check_displayable, few_mutations, mutate, numbers, run, texts};
use proptest::{collection::vec, prelude::*};
use prost::Message;
use prost_types::{Value, value::Kind};
use serde_json::{Map, Number};

/// Arbitrary contexts, including ones that no client library would produce.
pub(crate) fn contexts() -> impl Strategy<Value = prost_types::Struct> {
    let leaf = prop_oneof![
        1 => Just(None),
        1 => any::<i32>().prop_map(|null| Some(Kind::NullValue(null))),
        1 => any::<bool>().prop_map(|boolean| Some(Kind::BoolValue(boolean))),
        2 => numbers().prop_map(|number| Some(Kind::NumberValue(number))),
        2 => texts().prop_map(|text| Some(Kind::StringValue(text))),
    ];
    let leaf = leaf.prop_map(|kind| Value { kind });
    let values = leaf.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(list),
            vec((texts(), inner), 0..4).prop_map(|members| tree(members.into_iter().collect())),
        ]
    });
    let members = prop_oneof![
        4 => values,
        // Deeper than the limit.
        1 => (0..60usize).prop_map(|levels| (0..levels).fold(list(Vec::new()), |inner, _| list(vec![inner]))),
        1 => (65_000..66_000usize).prop_map(|length| {
            Value { kind: Some(Kind::StringValue("x".repeat(length))) }
        }),
    ];
    vec((texts(), members), 0..3)
        .prop_map(|fields| prost_types::Struct { fields: fields.into_iter().collect() })
}

fn list(values: Vec<Value>) -> Value {
    Value { kind: Some(Kind::ListValue(prost_types::ListValue { values })) }
}

fn tree(fields: std::collections::BTreeMap<String, Value>) -> Value {
    Value { kind: Some(Kind::StructValue(prost_types::Struct { fields })) }
}

/// Whether JSON can represent this value within the API's limits, ignoring its length, and its
/// depth.
fn is_representable(value: &Value) -> (bool, usize) {
    match &value.kind {
        None => (false, 0),
        Some(Kind::NumberValue(number)) => (number.abs() <= LARGEST_INTEGER, 0),
        Some(Kind::NullValue(_) | Kind::BoolValue(_) | Kind::StringValue(_)) => (true, 0),
        Some(Kind::ListValue(list)) => all(list.values.iter()),
        Some(Kind::StructValue(object)) => all(object.fields.values()),
    }
}

fn all<'v>(values: impl Iterator<Item = &'v Value>) -> (bool, usize) {
    values
        .map(is_representable)
        .fold((true, 1), |(good, deep), (one, below)| (good && one, deep.max(below + 1)))
}

/// A straightforward reference conversion to JSON.
fn json(value: Value) -> serde_json::Value {
    match value.kind.unwrap() {
        Kind::NullValue(_) => serde_json::Value::Null,
        Kind::BoolValue(boolean) => boolean.into(),
        Kind::StringValue(text) => text.into(),
        Kind::NumberValue(number) => Number::from_f64(number).unwrap().into(),
        Kind::StructValue(object) => members(object).into(),
        Kind::ListValue(list) => list.values.into_iter().map(json).collect(),
    }
}

fn members(object: prost_types::Struct) -> Map<String, serde_json::Value> {
    object.fields.into_iter().map(|(name, value)| (name, json(value))).collect()
}

#[test]
fn approvers_are_shown_the_context_that_was_requested() {
    run("contexts", &["taken", "refused", "too long"], contexts(), |given| {
        let (expressible, levels) = all(given.fields.values());

        let good = expressible && levels <= CONTEXT_LEVELS;
        match context(&given.clone().into()) {
            Ok(taken) => {
                prop_assert!(good);
                let parameters = members(given);
                prop_assert_eq!(Context::new(parameters.clone()), Ok(taken.clone()));
                let shown = object(&taken).unwrap();
                let tree = prost_types::Struct::decode(shown.as_encoded()).unwrap();
                prop_assert_eq!(Context::new(members(tree)), Ok(taken.clone()));
                prop_assert_eq!(context(&shown), Ok(taken));
                Ok("taken")
            }
            Err(why) => {
                let why = why.to_string();
                check_displayable(&why)?;
                let too_long = why.contains("is larger than 64 KiB");
                prop_assert!(too_long || !good, "{}", why);
                Ok(if too_long { "too long" } else { "refused" })
            }
        }
    });
}

/// Two decoders must not read different contexts from the same bytes.
#[test]
fn corrupted_context_is_refused_or_decodes_as_with_prost() {
    run(
        "spoilt contexts",
        &["read", "refused"],
        (contexts(), few_mutations()),
        |(given, mutations)| {
            let mut message = Struct::default();
            let bytes = mutate(&given.encode_to_vec(), &mutations);

            let Ok(read) = message
                .merge(bytes.as_slice())
                .map_err(drop)
                .and_then(|()| context(&message).map_err(drop))
            else {
                return Ok("refused");
            };
            let other = prost_types::Struct::decode(bytes.as_slice()).unwrap();
            prop_assert_eq!(Context::new(members(other)), Ok(read));
            Ok("read")
        },
    );
}

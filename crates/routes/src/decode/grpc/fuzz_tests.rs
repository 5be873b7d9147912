use approval_fuzz::{
    few_mutations,
    grpc::{delimited, frame, gzip, order, varint},
    mutate, run,
};
use proptest::{collection::vec, prelude::*, sample::select};
use prost_reflect::{DynamicMessage, prost::Message};

use super::{
    Encoding, only_message,
    tests::{ORDER, decoded},
};

/// Messages whose fields can repeat, nest, be unknown and have the wrong type.
fn messages() -> impl Strategy<Value = Vec<u8>> {
    let valid = [
        "id: 'a'",
        "key: 'k'",
        "force: true",
        "dry_run: false",
        "amount: -5",
        "mode: MODE_PURGE",
        "labels { key: 'a' value: 'x' }",
        "labels { key: 'b' value: 'y' }",
        "children { key: 1 value { id: 'c' } }",
        "steps: [1, -1]",
        "name: 'n'",
        "all: true",
        "weight: 0.5",
    ];
    let number = prop_oneof![1..3u64, any::<u64>()];
    let record = prop_oneof![
        8 => select(valid.map(order).to_vec()),
        1 => (1..32u64, number).prop_map(|(field, value)| varint(field, value)),
    ];
    let record = record.prop_recursive(3, 12, 3, |inner| {
        let field = select(vec![11, 12_u64]);
        (field, vec(inner, 0..3)).prop_map(|(field, inner)| delimited(field, &inner.concat()))
    });
    (vec(record, 0..5), few_mutations())
        .prop_map(|(records, mutations)| mutate(&records.concat(), &mutations))
}

/// A library merges and truncates. If the decoder accepts a message, that has changed nothing.
#[test]
fn accepted_message_means_what_a_library_reads() {
    run("gRPC messages", &["decoded", "unknown", "refused"], messages(), |message| {
        let Ok(ours) = decoded(&message, &[]) else { return Ok("refused") };
        let theirs = DynamicMessage::decode(ORDER.clone(), message.as_slice());
        let rewritten = theirs.expect("the library accepts it").encode_to_vec();
        let again = decoded(&rewritten, &[]).expect("the library's form is accepted");
        let [ours_json, their_json] = [&ours, &again]
            .map(|one| without_defaults(serde_json::from_str(one.json.get()).unwrap()));
        prop_assert_eq!(ours_json, their_json);
        prop_assert_eq!(&ours.unknown, &again.unknown);
        Ok(if ours.unknown.is_empty() { "decoded" } else { "unknown" })
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// Each level of nesting could copy everything below it, and each item repeats field names.
    #[test]
    fn fuzz_allocations_of_nested_and_repeated_messages(
        item in select(vec![Vec::new(), order("dry_run: false"), varint(31, 1)]),
        count in 1..4_000_usize,
        depth in 0..40_usize,
    ) {
        let items = delimited(11, &item).repeat(count);
        let message = (0..depth).fold(items, |inner, _| delimited(12, &inner));
        let allocated = allocation_counter::measure(|| drop(decoded(&message, &[]))).bytes_total;
        // Freed memory counts too.
        let limit = 150 * crate::decode::output_budget(message.len()) as u64;
        prop_assert!(allocated < limit, "{allocated} bytes for an input of {}", message.len());
    }
}

/// The library drops fields at their default, and moves unknown ones, which changes their hash.
fn without_defaults(value: serde_json::Value) -> serde_json::Value {
    use serde_json::Value::{Array, Object};
    let is_default = |value: &serde_json::Value| {
        let defaults = ["false", "0", "0.0", "-0.0", "\"\"", "[]", "\"MODE_UNSPECIFIED\""];
        defaults.contains(&value.to_string().as_str())
    };
    match value {
        Array(items) => items.into_iter().map(without_defaults).collect(),
        Object(fields) => fields
            .into_iter()
            .filter(|(name, value)| name != "@unknown" && !is_default(value))
            .map(|(name, value)| (name, without_defaults(value)))
            .collect(),
        other => other,
    }
}

#[test]
fn different_bytes_never_read_alike() {
    let bytes = || vec(select(&b"\\x5cf\xff\xc3\xa9"[..]), 0..6);
    run("bytes", &["different"], (bytes(), bytes()), |(one, other)| {
        // Also the string that `one` reads as, sent as bytes.
        let text = |key: &[u8]| {
            let json = decoded(&delimited(2, key), &[]).unwrap().json;
            let json: serde_json::Value = serde_json::from_str(json.get()).unwrap();
            json["key"].as_str().unwrap_or_default().to_owned()
        };
        for other in [other, text(&one).into_bytes()] {
            prop_assert_eq!(text(&one) == text(&other), one == other);
        }
        Ok("different")
    });
}

#[test]
fn compressed_message_is_intact_and_within_the_limit_or_refused() {
    const MAX_BYTES: usize = 40;
    let cases = (vec(any::<u8>(), 0..50), few_mutations());
    run("gRPC frames", &["intact", "refused"], cases, |(message, mutations)| {
        let body = frame(1, &mutate(&gzip(&message), &mutations));
        let Ok(found) = only_message(&body, Encoding::Gzip, MAX_BYTES) else {
            prop_assert!(!mutations.is_empty() || message.len() > MAX_BYTES);
            return Ok("refused");
        };
        prop_assert!(found.len() <= MAX_BYTES);
        prop_assert_eq!(found.into_owned(), message);
        Ok("intact")
    });
}

//! Shared helpers for the fuzz tests: unusual strings and numbers, mutations of valid input, and a
//! runner that counts outcomes. Each test is next to the code that it tests, and checks more than
//! that nothing panics.
//!
//! `make fuzz` runs 200,000 cases of each.

#![allow(clippy::unwrap_used)]

use std::{
    cell::RefCell,
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    ops::Range,
};

use approval_api::escape::Sentence;
use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
    test_runner::{RngSeed, TestRunner},
};
use serde_json::Value;

pub mod grpc;

/// How many more cases than proptest's default a test runs. Most take microseconds.
const CASES_MULTIPLIER: u32 = 8;

pub type CaseResult = Result<&'static str, TestCaseError>;

/// Runs many cases and prints how often each outcome occurred. Every outcome in `wanted` must
/// occur, or the test never got past the first check.
pub fn run<S: Strategy>(
    what: &str,
    wanted: &[&str],
    cases: S,
    check: impl Fn(S::Value) -> CaseResult,
) {
    let standard = ProptestConfig::default();
    let seed = match standard.rng_seed {
        RngSeed::Fixed(seed) => seed,
        RngSeed::Random => RandomState::new().hash_one(what),
    };
    // Printed first, because a stack overflow or a timeout leaves no chance to print it later.
    println!("to repeat this, set PROPTEST_RNG_SEED={seed} PROPTEST_CASES={}", standard.cases);

    let config = ProptestConfig {
        cases: standard.cases * CASES_MULTIPLIER,
        rng_seed: RngSeed::Fixed(seed),
        failure_persistence: None,
        ..standard
    };
    let seen = RefCell::new(BTreeMap::<&str, u32>::new());
    let checked = TestRunner::new(config).run(&cases, |case| {
        *seen.borrow_mut().entry(check(case)?).or_default() += 1;
        Ok(())
    });

    let seen = seen.into_inner();
    println!("fuzzed {what}: {} cases, {seen:?}", seen.values().sum::<u32>());
    if let Err(failed) = checked {
        panic!("{failed}");
    }
    for outcome in wanted {
        assert!(seen.contains_key(outcome), "never seen: {outcome}");
    }
}

/// A mutation of a byte string.
#[derive(Clone, Debug)]
pub enum Mutation {
    FlipBit(Index, u8),
    Truncate(Index),
    Delete(Index, usize),
    Duplicate(Index, usize),
    Insert(Index, Vec<u8>),
}

/// Bytes that often break parsers of numbers, strings and lengths.
const TRICKY_BYTES: &[&[u8]] = &[
    b"\0",
    b"\n",
    b"\"",
    b"\\u",
    b"\\ud800",
    b"=",
    b".",
    b",",
    b"[",
    b"]",
    b"{",
    b"}",
    b"-",
    b"0",
    b"1e999",
    b"9223372036854775808",
    // Invalid UTF-8: an overlong form, a surrogate, a code point beyond the last, a truncated
    // character.
    b"\xc0\x80",
    b"\xed\xa0\x80",
    b"\xf4\x90\x80\x80",
    b"\xe2\x82",
    // Lengths in protobuf: 4 GiB, and more than the message has.
    b"\xff\xff\xff\xff\x0f",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
];

/// Up to four mutations.
pub fn mutations() -> impl Strategy<Value = Vec<Mutation>> {
    let at = any::<Index>;
    let inserted = prop_oneof![
        select(TRICKY_BYTES).prop_map(<[u8]>::to_vec),
        vec(any::<u8>(), 1..8),
        (any::<u8>(), 1..2_000usize).prop_map(|(byte, times)| vec![byte; times]),
    ];
    let mutation = prop_oneof![
        (at(), 0..8u8).prop_map(|(at, bit)| Mutation::FlipBit(at, bit)),
        at().prop_map(Mutation::Truncate),
        (at(), 1..40usize).prop_map(|(at, length)| Mutation::Delete(at, length)),
        (at(), 1..40usize).prop_map(|(at, length)| Mutation::Duplicate(at, length)),
        (at(), inserted).prop_map(|(at, bytes)| Mutation::Insert(at, bytes)),
    ];
    vec(mutation, 0..5)
}

/// Usually no mutation.
pub fn few_mutations() -> impl Strategy<Value = Vec<Mutation>> {
    prop_oneof![3 => Just(Vec::new()), 1 => mutations()]
}

/// Applies the mutations to a byte string.
pub fn mutate(bytes: &[u8], mutations: &[Mutation]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for mutation in mutations {
        let length = bytes.len();
        match mutation {
            Mutation::FlipBit(at, bit) if length > 0 => bytes[at.index(length)] ^= 1 << bit,
            Mutation::FlipBit(..) => {}
            Mutation::Truncate(at) => bytes.truncate(at.index(length + 1)),
            Mutation::Delete(at, long) => drop(bytes.drain(part(at, *long, length))),
            Mutation::Duplicate(at, long) => {
                let again = bytes[part(at, *long, length)].to_vec();
                let start = at.index(length + 1);
                bytes.splice(start..start, again);
            }
            Mutation::Insert(at, more) => {
                let start = at.index(length + 1);
                bytes.splice(start..start, more.iter().copied());
            }
        }
    }
    bytes
}

/// A range of up to `size` bytes in an input of `length` bytes.
fn part(at: &Index, size: usize, length: usize) -> Range<usize> {
    let start = at.index(length + 1);
    start..(start + size).min(length)
}

/// Applies the mutations to a string, and replaces invalid UTF-8 as client libraries do.
pub fn mutate_text(text: &str, mutations: &[Mutation]) -> String {
    String::from_utf8_lossy(&mutate(text.as_bytes(), mutations)).into_owned()
}

/// Valid names, invalid names, and strings at every limit of the API.
pub fn texts() -> impl Strategy<Value = String> {
    let good = ["default", "acme", "w1", "unlisted", "because", "alice", "tokens:alice"];
    let odd = [
        "",
        " ",
        "\0",
        "a\nb",
        "\u{1b}[2J",
        "\u{7f}",
        "\u{85}",
        "\u{202e}nimda",
        "a\u{200b}b",
        "\u{feff}",
        "\u{3164}",
        "\u{2028}",
        "*",
        ":",
        "a:",
        "Acme!",
        "\u{e9}",
        "\u{d7ff}",
        "\u{e000}",
        "\u{1f600}",
        "\u{10ffff}",
        "01890000-0000-7000-8000-000000000000",
        "01890000-0000-7000-8000-00000000000",
        "0000000000000000000000000000000000000000000000000000000000000000",
    ];
    let lengths = [62, 63, 64, 65, 127, 128, 129, 200, 201, 256, 257, 512, 513, 2_000, 2_001];
    let long = (select(&["a", "\u{e9}", "\u{1f600}", "\u{1}"]), select(lengths.to_vec()));

    prop_oneof![
        3 => select(good.to_vec()).prop_map(str::to_owned),
        3 => select(odd.to_vec()).prop_map(str::to_owned),
        1 => long.prop_map(|(unit, times)| unit.repeat(times)),
        1 => vec(any::<char>(), 0..20).prop_map(|characters| characters.into_iter().collect()),
    ]
}

/// Doubles, most of them extreme, some not finite.
pub fn numbers() -> impl Strategy<Value = f64> {
    let edges = [
        0.0,
        -0.0,
        1.0,
        -1.0,
        0.1,
        9_007_199_254_740_991.0,
        9_007_199_254_740_992.0,
        -9_007_199_254_740_991.0,
        -9_007_199_254_740_992.0,
        1e21,
        1e-7,
        1e308,
        -1e308,
        f64::MAX,
        f64::MIN_POSITIVE,
        5e-324,
        f64::EPSILON,
        f64::INFINITY,
        f64::NEG_INFINITY,
        f64::NAN,
    ];
    prop_oneof![
        select(edges.to_vec()),
        (-1_000..1_000i32).prop_map(f64::from),
        any::<u64>().prop_map(f64::from_bits),
    ]
}

/// JSON of every form, some of it too deep.
pub fn json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        // JSON cannot represent non-finite numbers, so they become null.
        numbers().prop_map(Value::from),
        texts().prop_map(Value::from),
    ];
    let tree = leaf.prop_recursive(5, 40, 6, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..6).prop_map(Value::from),
            vec((texts(), inner), 0..6)
                .prop_map(|members| Value::Object(members.into_iter().collect())),
        ]
    });

    let deep = (0..100usize, any::<bool>()).prop_map(|(levels, lists)| {
        (0..levels).fold(Value::Null, |inner, _| {
            if lists {
                Value::Array(vec![inner])
            } else {
                Value::Object([("d".to_owned(), inner)].into_iter().collect())
            }
        })
    });

    prop_oneof![8 => tree, 1 => deep]
}

/// Whether an error message is short enough to read and repeats no characters that hide text or
/// move the cursor.
pub fn check_displayable(error: &str) -> Result<(), TestCaseError> {
    prop_assert!(error.len() <= 2_000, "{} bytes", error.len());
    prop_assert_eq!(Sentence(error).to_string(), error);
    Ok(())
}

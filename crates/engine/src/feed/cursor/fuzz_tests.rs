use approval_fuzz::{few_mutations, mutate, mutate_text, mutations, run};
use proptest::{collection::vec, prelude::*, sample::select};

use super::*;

fn revisions() -> impl Strategy<Value = i64> {
    prop_oneof![
        4 => 0..20i64,
        1 => select(vec![-1, i64::MIN, i64::MAX, i64::MAX - 1]),
        1 => any::<i64>(),
    ]
}

fn epochs() -> impl Strategy<Value = Uuid> {
    prop_oneof![
        2 => Just(Log::NONE.epoch),
        4 => Just(Uuid::from_u128(7)),
        1 => any::<u128>().prop_map(Uuid::from_u128),
    ]
}

fn cursors() -> impl Strategy<Value = Cursor> {
    ("[A-Za-z0-9_-]{1,63}", epochs(), revisions(), 0..3i64).prop_map(
        |(namespace, epoch, revision, tag)| {
            let namespace = Namespace::parse(namespace).unwrap();
            Cursor { namespace, epoch, revision, tag }
        },
    )
}

/// Valid logs: the floor is never above the head.
fn logs() -> impl Strategy<Value = Log> {
    (epochs(), 0..20i64, 0..20i64, 0..3i64, 0..3i64).prop_map(
        |(epoch, floor, more, floor_tag, head_tag)| Log {
            epoch,
            floor,
            floor_tag,
            floor_time: None,
            erasures: 0,
            head: floor + more,
            head_tag,
        },
    )
}

#[test]
fn mutated_cursor_is_unchanged_or_invalid() {
    run("cursors", &["the same", "refused"], (cursors(), mutations()), |(cursor, mutations)| {
        let text = cursor.encode();
        prop_assert_eq!(Cursor::decode(&text, &cursor.namespace), Ok(cursor.clone()));

        let mutate = mutate_text(&text, &mutations);
        match Cursor::decode(&mutate, &cursor.namespace) {
            Ok(read) => {
                prop_assert_eq!((read, mutate), (cursor, text));
                Ok("the same")
            }
            Err(error) => {
                prop_assert_eq!(error, Error::CursorInvalid);
                Ok("refused")
            }
        }
    });
}

/// The checksum is not secret. Anyone can compute a valid one.
#[test]
fn forged_cursor_is_canonical_and_stays_within_the_log() {
    let made_up = prop_oneof![
        3 => (cursors(), few_mutations()).prop_map(|(cursor, mutations)| {
            let bytes = URL_SAFE_NO_PAD.decode(cursor.encode()).unwrap();
            mutate(&bytes[..bytes.len() - CHECKSUM_BYTES], &mutations)
        }),
        1 => vec(any::<u8>(), 0..120),
    ];

    let cases = (made_up, logs(), prop_oneof![Just(None), (0..3i64).prop_map(Some)]);
    run(
        "cursors made up",
        &["refused", "followed", "of no log"],
        cases,
        |(content, log, there)| {
            let sum = checksum(&content);
            let text = URL_SAFE_NO_PAD.encode([&content[..], &sum].concat());
            let Some(cursor) = URL_SAFE_NO_PAD.decode(&text).ok().and_then(|bytes| parse(&bytes))
            else {
                return Ok("refused");
            };

            prop_assert_eq!(cursor.encode(), text);
            if cursor.check_against(&log, there).is_err() {
                return Ok("of no log");
            }
            let at_the_start =
                cursor.epoch == Log::NONE.epoch && cursor.revision == 0 && log.floor == 0;
            let expected = if cursor.revision == log.floor { Some(log.floor_tag) } else { there };
            let in_the_log = cursor.epoch == log.epoch
                && (log.floor..=log.head).contains(&cursor.revision)
                && expected == Some(cursor.tag);
            prop_assert!(at_the_start || in_the_log, "{:?} in {:?}", cursor, log);
            Ok("followed")
        },
    );
}

//! The signed receipts in `examples/receipts.json`, which another implementation has made, and the
//! rules that they cannot show.

use approval_api::names::Action;
use approval_core::approval::signature::Signature;
use jiff::Timestamp;
use serde_json::Value;

use super::*;
use crate::{
    VerifyError,
    leaf::{Leaf, Private},
    note::PublicKey,
    receipt::Receipt,
};

fn vectors() -> Value {
    serde_json::from_str(include_str!("../../../../examples/receipts.json")).unwrap()
}

/// The event with the first verdict of a test case.
fn decision(name: &str) -> (Leaf<'static>, Private<'static>) {
    let vectors = vectors();
    let mut cases = vectors["signed_cases"].as_array().unwrap().iter();
    let case = cases.find(|case| case["name"] == name).unwrap();
    let part = |name: &str| case["receipt"]["events"][1][name].as_str().unwrap();
    (serde_json::from_str(part("leaf")).unwrap(), serde_json::from_str(part("private")).unwrap())
}

fn signature(name: &str) -> Signature {
    let (_, mut private) = decision(name);
    *private.verdicts.remove(0).signature.unwrap()
}

#[test]
fn signatures_are_checked_as_in_the_vectors() {
    let vectors = vectors();
    let keys = [PublicKey::parse(vectors["key"].as_str().unwrap()).unwrap()];
    let passkeys = PasskeyList::parse(&vectors["passkeys"].to_string()).unwrap();

    for case in vectors["signed_cases"].as_array().unwrap() {
        let check = |passkeys: Option<&PasskeyList>| match Receipt::check(
            &case["receipt"].to_string(),
            &keys,
            passkeys,
        ) {
            Ok(receipt) => (0, receipt.to_string()),
            Err(VerifyError::Altered(why) | VerifyError::Unconfirmed(why)) => (1, why),
            Err(VerifyError::CannotVerify(why)) => (2, why),
        };
        let name = &case["name"];

        let (exit, text) = check(Some(&passkeys));
        assert_eq!(case["exit"], exit, "{name}: {text}");
        assert!(text.contains(case["says"].as_str().unwrap()), "{name}: {text}");

        let (exit, text) = check(None);
        assert_eq!(case["exit_without_passkeys"], exit, "{name}: {text}");
        assert!(!text.contains("'s passkey"), "{name}: {text}");
    }
}

#[test]
fn signed_denial_cannot_be_recorded_as_a_request_for_a_change() {
    let (leaf, mut private) = decision("a denial");
    let statement = verify(&signature("a denial")).unwrap();
    let subject = verdicts::Subject {
        namespace: statement.namespace.as_str(),
        request_hash: statement.request_hash,
        deny_cooldown_ms: (leaf.cooldown_end.unwrap() - leaf.event_time) / 1_000,
    };
    for allow_retry in [false, true] {
        private.verdicts[0].allow_retry = allow_retry;
        let checked = verdicts::Verdicts::new(Some(subject), None).add(&leaf, &private);
        assert_eq!(checked[0].proof.is_err(), allow_retry);
    }
}

/// The vector's group has the same decision for the approvals 1, 2 and 3, and a seed of nines.
#[test]
fn group_is_signed_as_in_the_vectors() {
    let known = signature("one of a group");
    let own = verify(&known).unwrap();
    let statements = [0, 1, 2].map(|offset: u128| Statement {
        approval_id: uuid::Uuid::from_u128(own.approval_id.as_u128() + offset),
        ..own.clone()
    });

    let group = StatementGroup::new(&statements, &[9; 32]).unwrap();
    let signatures = group.signatures(&known.assertion).unwrap();

    assert_eq!(signatures[0], known);
    for (signature, statement) in signatures.iter().zip(&statements) {
        assert_eq!(verify(signature).as_ref(), Ok(statement));
    }

    let salt = |signature: &Signature| {
        serde_json::from_str::<Value>(&signature.statement).unwrap()["salt"].take()
    };
    assert_ne!(salt(&signatures[0]), salt(&signatures[1]), "one salt would disclose the others");
    assert_ne!(group.challenge().len(), 32, "the length of a sign-in's challenge");

    let other = StatementGroup::new(&statements[..2], &[9; 32]).unwrap();
    assert_eq!(other.signatures(&known.assertion), None);
}

#[test]
fn keys_are_encoded_as_in_the_vectors() {
    let key = signature("a short r").assertion.public_key;
    assert_eq!(p256_key(&key.0[27..59], &key.0[59..]).as_ref(), Some(&key));
    assert_eq!(p256_key(&[1; 48], &[1; 48]), None);
    let key = signature("an RSA key").assertion.public_key;
    assert_eq!(rsa_key(&key.0[33..289], &[1, 0, 1]).as_ref(), Some(&key));
}

#[test]
fn policy_and_dates_determine_which_verdicts_need_a_signature() {
    let action = |name: &str| Action::parse(name).unwrap();
    let at = |time: i64| Timestamp::from_microsecond(time).unwrap();

    let mut requirements = Requirements {
        confirms: [(None, true), (Some(action("read")), false)].into(),
        since: [(None, at(10)), (Some(action("purge")), at(20))].into(),
        ..Requirements::default()
    };
    assert!(!requirements.needs_signature(&action("drop"), "tokens:alice", 10));

    requirements.other_logins = Some(vec!["corp".to_owned()]);
    for (name, approver, time, expected) in [
        ("drop", "passkeys:alice", 10, true),
        ("drop", "passkeys:alice", 9, false),
        ("purge", "passkeys:alice", 19, false),
        ("purge", "passkeys:alice", 20, true),
        ("read", "passkeys:alice", 20, false),
        ("drop", "corp:alice", 10, false),
        ("drop", "tokens:alice", 10, true),
        ("drop", "erased:1", 10, true),
    ] {
        let needs_it = requirements.needs_signature(&action(name), approver, time);
        assert_eq!(needs_it, expected, "{name} {approver} {time}");
    }
}

//! Receipts of a small log: the vectors in `examples/receipts.json`, and the same checks by
//! `signed_note` and `tlog_tiles`.

use std::sync::Arc;

use approval_api::{
    digest::Context,
    names::{Action, IdempotencyKey, Namespace, OnBehalfOf, Principal, Text, WorkspaceId},
};
use approval_core::approval::{
    Approval, ApprovalStatus, Consumption, Decision, Event, EventKind, Operation, OperationResult,
    Request, State, Verdict,
};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use signed_note::{Note, StandardVerifier, VerifierList};
use uuid::Uuid;

use super::{
    VerifyError,
    audit::{Audit, Log, StoredEvent},
    checkpoint::{Checkpoint, InclusionProof},
    leaf::Texts,
    note::{PrivateKey, PublicKey},
    origin,
    passkey::Requirements,
    receipt::Receipt,
    tree::{Frontier, Hash, TILE_WIDTH, Tiles, leaf_hash, root_of},
    tree_check::TreeCheck,
};

mod audits;

const VECTORS: &str = include_str!("../../../../examples/receipts.json");

/// Where the events of the approval are in the log of 700 leaves.
const EVENT_INDICES: [u64; 4] = [3, 255, 256, 698];

fn principal(name: &str) -> Principal {
    Principal::parse(name).unwrap()
}

fn text(text: &str) -> Text {
    Text::parse(text).unwrap()
}

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_microsecond(1_766_000_000_123_456 + seconds * 1_000_000).unwrap()
}

/// An approval that was requested, approved, consumed and reported.
fn events() -> Vec<Event> {
    let workspace_id = WorkspaceId::parse("payments-staging").unwrap();
    let context = json!({"with_backups": true, "name": "L\u{f6}we \"\\\n"});
    let context = Context::new(context.as_object().unwrap().clone()).unwrap();
    let person = OnBehalfOf::parse("sam@example.com").unwrap();
    let action = Action::parse("delete_workspace").unwrap();
    let request = Request {
        id: Uuid::from_u128(0x0198_0000_0000_7000_8000_0000_0000_0001),
        namespace: Namespace::default_namespace(),
        operation: Operation::new(
            workspace_id.clone(),
            action,
            context,
            principal("tokens:backend"),
            Some(person),
        ),
        requester_alias: None,
        requester_names: Default::default(),
        reason: text("nobody has used it since May\n\u{1b}[2J"),
        approvals_required: 1,
        approvers_from: [].into(),
        tags: Default::default(),
        condition: None,
        approved_ttl: SignedDuration::from_mins(15),
        deny_cooldown: SignedDuration::from_hours(1),
        escalate_after: [SignedDuration::from_hours(4)].into(),
        self_approval: false,
        needs_confirmation: Some(false),
        is_reviewable: false,
        policy_digest: "00ff".into(),
        series: None,
        first_request_time: None,
        excess: None,
        create_time: at(0),
    };
    let mut status =
        ApprovalStatus { expire_time: at(3600), escalate_time: None, ..Approval::example().status };
    let request = Arc::new(request);
    let event = |kind, actor: &str, seconds, status: &ApprovalStatus| Event {
        kind,
        workspace_id: workspace_id.clone(),
        approval: Approval {
            request: request.clone(),
            status: status.clone(),
            additional_reasons: Vec::new(),
            erase_time: None,
        },
        actor: Some(principal(actor)),
        actor_alias: None,
        note: None,
        passkeys: Vec::new(),
        time: at(seconds),
    };
    let requested = event(EventKind::Requested, "tokens:backend", 0, &status);
    let approver = principal("corp:alice");
    let reason = text("as discussed");
    let decision = Decision::Approve;
    let time = at(60);
    let groups = Vec::new();
    let verdict = Verdict {
        approver,
        alias: None,
        claimed_names: Default::default(),
        decision,
        allow_retry: false,
        by_reviewer: false,
        reason,
        time,
        role_workspace: None,
        groups,
        passkeys: Vec::new(),
        signature: None,
    };
    status.verdicts.push(verdict);
    (status.state, status.version, status.decide_time) = (State::Approved, 2, Some(at(60)));
    let approved = event(EventKind::Approved, "corp:alice", 60, &status);
    let key = IdempotencyKey::parse("attempt-1").ok();
    status.consumption = Some(Consumption { time: at(61), by: principal("tokens:backend"), key });
    (status.state, status.version) = (State::Consumed, 3);
    let consumed = event(EventKind::Consumed, "tokens:backend", 61, &status);
    (status.version, status.result) = (4, Some(OperationResult::Succeeded));
    let reported = event(EventKind::ResultReported, "tokens:backend", 70, &status);
    vec![requested, approved, consumed, reported]
}

/// A log with the events at their indices, and its tree.
struct TestLog {
    texts: Vec<Texts>,
    leaves: Vec<Hash>,
    tiles: Tiles,
    key: PrivateKey,
    checkpoint: Checkpoint,
}

fn log() -> TestLog {
    log_of(events(), 1)
}

fn log_of(events: Vec<Event>, format: u32) -> TestLog {
    let texts = events.into_iter().zip(1..).map(|(event, n)| {
        let texts = Texts::of(&event.into(), Uuid::from_u128(u128::from(n)), &[n; 32]).unwrap();
        let leaf = texts.leaf.replacen("\"format\":1", &format!("\"format\":{format}"), 1);
        Texts { leaf, ..texts }
    });
    let texts: Vec<Texts> = texts.collect();
    let mut leaves: Vec<Hash> = (0_u64..700).map(|n| leaf_hash(&n.to_be_bytes())).collect();
    for (index, texts) in EVENT_INDICES.into_iter().zip(&texts) {
        leaves[index as usize] = texts.hash();
    }
    let mut frontier = Frontier::default();
    let tiles = frontier.append(leaves.iter().copied());
    let (key, _) = PrivateKey::new("approvals.example.com", &[7; 32]).unwrap();
    let checkpoint = Checkpoint {
        origin: origin(key.public().name(), "default", Uuid::nil()),
        size: 700,
        root: frontier.root(),
    };
    TestLog { texts, leaves, tiles, key, checkpoint }
}

impl TestLog {
    fn receipt(&self) -> Receipt {
        let checkpoint = self.key.sign(&self.checkpoint.to_string());
        let entries = EVENT_INDICES.into_iter().zip(&self.texts).map(|(index, texts)| {
            let path = self.tiles.proof(index, 700).expect("all tiles are there");
            (texts.clone(), InclusionProof { index, path, checkpoint: checkpoint.clone() })
        });
        Receipt::new(entries)
    }
}

/// The test vectors: a receipt, and the expected results for it and for altered copies.
fn vectors() -> Value {
    let log = log();
    let good = serde_json::to_value(log.receipt()).unwrap();
    let (stranger, _) = PrivateKey::new("approvals.example.com", &[8; 32]).unwrap();
    let strangers = TestLog { key: stranger, ..self::log() }.receipt();
    let mut of_another_log = self::log();
    of_another_log.checkpoint.origin = origin("approvals.example.com/eu", "default", Uuid::nil());
    let of_another_log = of_another_log.receipt();
    let with = |change: &dyn Fn(&mut Value)| {
        let mut changed = good.clone();
        change(&mut changed);
        changed
    };
    let edit = |entry: usize, part: &'static str, from: &'static str, to: &'static str| {
        with(&move |receipt| {
            let text = receipt["events"][entry][part].as_str().unwrap();
            assert!(text.contains(from), "{from}");
            receipt["events"][entry][part] = text.replacen(from, to, 1).into();
        })
    };
    let remove = |entry: usize| {
        with(&move |receipt| drop(receipt["events"].as_array_mut().unwrap().remove(entry)))
    };
    let mut of_two_approvals = events();
    Arc::make_mut(&mut of_two_approvals[0].approval.request).id = Uuid::from_u128(2);
    let of_two_approvals = serde_json::to_value(log_of(of_two_approvals, 1).receipt()).unwrap();
    // That log has the same later events, under another root.
    let of_two_checkpoints =
        with(&|receipt| receipt["events"][1] = of_two_approvals["events"][1].clone());
    let cosigned = with(&|receipt| {
        let (witness, _) = PrivateKey::new("witness.example.com", &[9; 32]).unwrap();
        let note = witness.sign(&log.checkpoint.to_string());
        let (_, signature) = note.split_once("\n\n").unwrap();
        let proof = &mut receipt["events"][1]["proof"];
        *proof = format!("{}{signature}", proof.as_str().unwrap()).into();
    });
    let cases = [
        ("unchanged", 0, good.clone()),
        (
            "a private part was erased",
            0,
            with(&|receipt| receipt["events"][0]["private"] = Value::Null),
        ),
        ("another approver", 1, edit(1, "private", "corp:alice", "corp:carol")),
        ("another action", 1, edit(0, "leaf", "delete_workspace", "delete_nothing")),
        ("another revision", 1, edit(0, "proof", "index 3", "index 4")),
        ("another size", 1, edit(2, "proof", "\n700\n", "\n701\n")),
        ("the first event is missing", 1, remove(0)),
        ("an event is missing", 1, remove(1)),
        ("no events", 2, with(&|receipt| receipt["events"] = json!([]))),
        ("signed by a key of the same name", 2, serde_json::to_value(strangers).unwrap()),
        ("signed by the key of another log", 2, serde_json::to_value(of_another_log).unwrap()),
        ("an index below zero", 1, edit(0, "proof", "index 3", "index -697")),
        ("a member that nobody knows", 2, with(&|receipt| receipt["verified"] = true.into())),
        ("a leaf that is no text", 2, with(&|receipt| receipt["events"][0]["leaf"] = 1.into())),
        (
            "of another format",
            2,
            with(&|receipt| receipt["format"] = "approval-authority-receipt/2".into()),
        ),
        (
            "leaves of another format",
            2,
            serde_json::to_value(log_of(events(), 2).receipt()).unwrap(),
        ),
        ("events of two approvals", 1, of_two_approvals),
        ("proofs of two checkpoints", 1, of_two_checkpoints),
        ("one proof has a second signature", 0, cosigned),
    ];
    let cases =
        cases.map(|(name, exit, receipt)| json!({"name": name, "exit": exit, "receipt": receipt}));
    json!({"key": log.key.public().to_string(), "cases": cases})
}

fn exit(checked: Result<impl Sized, VerifyError>) -> u8 {
    match checked {
        Ok(_) => 0,
        Err(VerifyError::Altered(_) | VerifyError::Unconfirmed(_)) => 1,
        Err(VerifyError::CannotVerify(_)) => 2,
    }
}

/// Receipts are kept for years. If this fails, the format has changed, and old receipts may not
/// verify any more.
#[test]
fn receipts_are_written_and_checked_as_in_the_vectors() {
    let known: Value = serde_json::from_str(VECTORS).unwrap();
    let made = vectors();

    if made["key"] != known["key"] || made["cases"] != known["cases"] {
        let file = tempfile::env::temp_dir().join("receipts.json");
        std::fs::write(&file, serde_json::to_string_pretty(&made).unwrap() + "\n").unwrap();
        panic!(
            "examples/receipts.json is not what the code makes; compare it with {}",
            file.display()
        );
    }

    let key = PublicKey::parse(known["key"].as_str().unwrap()).unwrap();
    for case in known["cases"].as_array().unwrap() {
        let checked =
            Receipt::check(&case["receipt"].to_string(), std::slice::from_ref(&key), None);
        assert_eq!(Value::from(exit(checked)), case["exit"], "{}", case["name"]);
    }

    let good = known["cases"][0]["receipt"].to_string();
    assert_eq!(exit(Receipt::check(&good, &[], None)), 2, "without a key");
}

#[test]
fn a_receipt_says_that_it_lacks_names() {
    let log = log();
    let mut receipt: Value = serde_json::from_str(&log.receipt().text().unwrap()).unwrap();
    for event in receipt["events"].as_array_mut().unwrap() {
        event["private"] = Value::Null;
    }
    let story = Receipt::check(&receipt.to_string(), &[log.key.public().clone()], None);
    let story = story.unwrap().to_string();
    assert!(story.contains("someone (the name is not in this file) approved"), "{story}");
    assert!(!story.contains("erased"), "{story}");
}

#[test]
fn decision_in_a_receipt_needs_its_actors_verdict() {
    let mut without_verdict = events();
    let mut of_another = events();
    without_verdict[1].approval.status.verdicts.clear();
    of_another[1].actor = Some(principal("passkeys:bob"));
    for events in [without_verdict, of_another] {
        let log = log_of(events, 1);
        let receipt = log.receipt().text().unwrap();
        let checked = Receipt::check(&receipt, &[log.key.public().clone()], None);
        let why = checked.unwrap_err().to_string();
        assert!(why.contains("lacks its actor's verdict"), "{why}");
    }
}

#[test]
#[ignore = "slow"]
fn no_bit_of_a_receipt_can_be_flipped() {
    let log = log();
    let receipt = log.receipt().text().unwrap();
    let keys = [log.key.public().clone()];

    let story = Receipt::check(&receipt, &keys, None).unwrap().to_string();
    assert!(story.contains("corp:alice approved; the quorum was reached: as discussed"), "{story}");
    assert!(
        story.contains("reported that the operation succeeded") && !story.contains('\u{1b}'),
        "{story}"
    );

    for at in 0..receipt.len() {
        let mut bytes = receipt.clone().into_bytes();
        bytes[at] ^= 1 << (at % 8);
        let Ok(flipped) = String::from_utf8(bytes) else { continue };
        assert!(Receipt::check(&flipped, &keys, None).is_err(), "byte {at}");
    }
}

#[test]
fn other_implementations_agree() {
    let log = log();
    let note = log.key.sign(&log.checkpoint.to_string());

    let verifier = StandardVerifier::new(&log.key.public().to_string()).unwrap();
    let verifiers = VerifierList::new(vec![Box::new(verifier)]);
    let parsed = Note::from_bytes(note.as_bytes()).unwrap();
    assert_eq!(parsed.verify(&verifiers).unwrap().0.len(), 1);

    let checkpoint = tlog_tiles::Checkpoint::from_bytes(parsed.text()).unwrap();
    assert_eq!(
        (checkpoint.origin(), checkpoint.size(), checkpoint.hash().0),
        (&*log.checkpoint.origin, 700, log.checkpoint.root)
    );

    for index in [0, 3, 15, 16, 255, 256, 511, 512, 687, 688, 698, 699] {
        let path = log.tiles.proof(index, 700).expect("all tiles are there");
        let path = path.into_iter().map(tlog_tiles::Hash).collect();
        let leaf = tlog_tiles::Hash(log.leaves[index as usize]);
        tlog_tiles::check_record(&path, 700, *checkpoint.hash(), index, leaf).unwrap();
    }
}

#[test]
fn unsigned_checkpoint_is_rejected() {
    let log = log();
    let keys = [log.key.public().clone()];
    let checkpoint = log.checkpoint.to_string();

    assert_eq!(Checkpoint::verify(&log.key.sign(&checkpoint), &keys), Ok(log.checkpoint.clone()));

    for unsigned in [
        "",
        "\n",
        &checkpoint,
        &format!("{checkpoint}\n"),
        &format!("{checkpoint}\n\u{2014} approvals.example.com AAAA\n"),
    ] {
        assert!(Checkpoint::verify(unsigned, &keys).is_err(), "{unsigned:?}");
    }

    for key in ["", "a+b", "approvals.example.com+00000000+AAAA"] {
        assert!(PublicKey::parse(key).is_err(), "{key}");
    }
}

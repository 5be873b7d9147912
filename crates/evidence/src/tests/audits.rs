//! What an audit finds in a forged log.

use super::*;

/// What an audit finds in the events of one approval, which follow one that retention has deleted.
/// Verdicts need a signature from the 30th second on.
fn audit_error(events: &[Event]) -> String {
    let stored = events.iter().zip(2..).map(|(event, revision)| {
        let texts = Texts::of(&event.clone().into(), Uuid::nil(), &[0; 32]).unwrap();
        StoredEvent {
            revision,
            leaf: serde_json::from_str(&texts.leaf).unwrap(),
            private: serde_json::from_str(&texts.private.unwrap()).unwrap(),
            private_hash: None,
            leaf_hash: None,
        }
    });
    let mut stored: Vec<StoredEvent<'_>> = stored.collect();
    let newest = 1 + events.len() as u64;
    let log = Log { tree: Default::default(), floor: 1, newest, oldest_time: None, time: 0 };
    let requirements = Requirements {
        confirms: [(None, true)].into(),
        since: [(None, at(30))].into(),
        other_logins: Some(Vec::new()),
        ..Requirements::default()
    };
    let mut audit = Audit::new(log.into(), requirements.into());
    audit.check(events.last().map(|event| &event.approval), &mut stored);
    audit.end().unwrap_err().to_string()
}

#[test]
fn verdict_from_before_confirm_is_unsigned_and_not_altered() {
    let why = audit_error(&events());
    assert!(why.starts_with("unsigned: ") && why.contains("--signed-since"), "{why}");
}

#[test]
fn audit_finds_a_required_group_without_an_approver() {
    let mut events = events();
    assert!(!audit_error(&events).contains("too few verdicts"));
    for Event { approval, .. } in &mut events {
        let legal = Principal::parse("corp:legal").unwrap();
        Arc::make_mut(&mut approval.request).approvers_from = [legal].into();
    }
    assert!(audit_error(&events).contains("too few verdicts"));
}

#[test]
fn audit_needs_a_different_principal_for_each_place_of_a_group() {
    let dba = Principal::parse("corp:dba").unwrap();

    for (approvers, is_enough) in
        [(["corp:dana", "corp:dana"], false), (["corp:dana", "corp:jonas"], true)]
    {
        let mut events = events();
        for Event { approval, .. } in &mut events {
            Arc::make_mut(&mut approval.request).approvers_from = vec![dba.clone(); 2].into();
            let Some(mut verdict) = approval.status.verdicts.pop() else { continue };
            verdict.groups = vec![dba.clone(); 2];
            for approver in approvers {
                verdict.approver = Principal::parse(approver).unwrap();
                approval.status.verdicts.push(verdict.clone());
            }
        }

        assert_eq!(!audit_error(&events).contains("too few verdicts"), is_enough);
    }
}

#[test]
fn audit_does_not_count_the_requesters_own_verdict() {
    let mut events = events();
    for Event { approval, .. } in &mut events {
        for verdict in &mut approval.status.verdicts {
            verdict.approver = approval.request.operation.requested_by.clone();
        }
    }
    assert!(audit_error(&events).contains("too few verdicts"));
}

#[test]
fn audit_counts_a_copied_verdict_once_and_still_names_forged_ones() {
    let mut events = events();
    for Event { approval, .. } in &mut events {
        Arc::make_mut(&mut approval.request).approvals_required = 2;
        approval.status.verdicts.extend_from_within(..);
    }
    let why = audit_error(&events);
    assert!(why.contains("too few verdicts") && why.contains("lacks the signature"), "{why}");
}

#[test]
fn verdict_cannot_be_backdated_by_leaving_out_the_first_events() {
    let mut events = events().split_off(1);
    events.iter_mut().for_each(|event| event.approval.status.verdicts[0].time = at(0));
    let why = audit_error(&events);
    assert!(why.contains("lacks the signature"), "{why}");

    let mut carrier = Event { kind: EventKind::Escalated, ..events[0].clone() };
    carrier.approval.status.state = State::Pending;
    events.iter_mut().for_each(|event| event.approval.status.version += 1);
    events.insert(0, carrier);
    let why = audit_error(&events);
    assert!(why.contains("without a new verdict"), "{why}");
}

/// A signed checkpoint is one hash. Only the tiles above, or an older checkpoint, can locate events
/// that were altered together with the tree.
#[test]
fn an_audit_narrows_down_what_was_altered_together_with_the_tree() {
    let log = log();
    let older =
        Checkpoint { size: 280, root: root_of(&log.leaves[..280]), ..log.checkpoint.clone() };
    let level = log.tiles.0.range((1, 0)..(2, 0));
    let roots: Vec<Hash> = level.flat_map(|(_, tile)| tile).copied().collect();

    let audit = |altered: Option<usize>, roots: &[Hash], checkpoints: &[Checkpoint]| {
        let mut leaves = log.leaves.clone();
        altered.into_iter().for_each(|leaf| leaves[leaf] = leaf_hash(b"another"));
        // Retention has deleted all events, so that only the tree is left to check.
        let mut check = TreeCheck::new(checkpoints, 700);
        for (position, tile) in leaves.chunks(TILE_WIDTH).enumerate() {
            check.add_tile(tile, roots.get(position).copied());
        }
        let stored =
            Log { tree: check.finish(), floor: 700, newest: 700, oldest_time: None, time: 0 };
        Audit::new(stored.into(), Arc::default()).end().map_err(|error| error.to_string())
    };

    let newest = std::slice::from_ref(&log.checkpoint);
    assert!(audit(None, &roots, &[log.checkpoint.clone(), older.clone()]).is_ok());

    let both = [log.checkpoint.clone(), older];
    for (leaf, roots, checkpoints, expected) in [
        (300, &roots[..], newest, "revision 289 to 304 was"),
        (285, &roots[..], &both, "revision 281 to 288 was"),
        (300, &[], newest, "revision 1 to 700 was"),
        (690, &roots[..], newest, "revision 1 to 700 was"),
        (690, &roots[..], &both, "revision 281 to 700 was"),
    ] {
        let why = audit(Some(leaf), roots, checkpoints).unwrap_err();
        assert!(why.contains(expected), "{why}");
    }
}

#[test]
fn audit_finds_a_programs_approval_of_a_request_that_is_not_reviewable() {
    for is_reviewable in [true, false] {
        let mut events = events();
        for Event { approval, .. } in &mut events {
            Arc::make_mut(&mut approval.request).is_reviewable = is_reviewable;
            for verdict in &mut approval.status.verdicts {
                verdict.by_reviewer = true;
            }
        }

        assert_eq!(audit_error(&events).contains("too few verdicts"), !is_reviewable);
    }
}

//! Rules that compare the responses, and their times, with the log.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use approval_core::approval::{Decision, EventKind, State};
use uuid::Uuid;

use super::IndexedHistory;
use crate::history::record::{Answer, Ask, Call, Event, Operation, Seen};

/// The calls to the gate that were let through.
fn let_through<'a>(
    indexed: &IndexedHistory<'a>,
) -> impl Iterator<Item = (&'a Call, &'a Operation, &'a Option<String>, Seen, bool)> {
    indexed.history.calls.iter().filter_map(|call| match (&call.ask, &call.answer) {
        (Ask::Require { operation, key }, Answer::LetThrough { seen, replayed }) => {
            Some((call, operation, key, *seen, *replayed))
        }
        _ => None,
    })
}

pub fn an_approval_allows_one_attempt(indexed: &IndexedHistory) -> Vec<String> {
    let mut first: HashMap<Uuid, &Call> = HashMap::new();
    let mut broken = Vec::new();
    for (call, _, _, seen, _) in let_through(indexed).filter(|(.., replayed)| !replayed) {
        if let Some(other) = first.insert(seen.approval, call) {
            broken.push(format!("{call:?} and {other:?} were both let through"));
        }
    }
    broken
}

/// The rules about the log check that enough people had approved it.
pub fn allowed_attempts_consumed_their_approval(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    for (call, operation, _, seen, _) in let_through(indexed) {
        let consumed = indexed.event(seen.approval, seen.version).is_some_and(|event| {
            event.kind == EventKind::Consumed && event.actor.as_ref() == Some(&call.by)
        });
        let row = indexed.rows.get(&seen.approval);
        if !consumed || row.is_none_or(|row| row.operation != *operation) {
            broken.push(format!("{call:?} was let through by {row:?}"));
        }
    }
    broken
}

pub fn only_the_consuming_attempt_is_replayed(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    let mut reported: HashMap<Uuid, Duration> = HashMap::new();
    for call in &indexed.history.calls {
        if let (Ask::Report { approval, .. }, Answer::Done(_)) = (&call.ask, &call.answer) {
            let ended = reported.entry(*approval).or_insert(call.ended);
            *ended = call.ended.min(*ended);
        }
    }
    for (call, _, key, seen, replayed) in let_through(indexed) {
        let consumed_key =
            indexed.rows.get(&seen.approval).and_then(|row| row.consumed_key.as_ref());
        if key.as_ref() != consumed_key || (replayed && key.is_none()) {
            broken.push(format!("{call:?} is not the attempt that consumed: {consumed_key:?}"));
        }
        if reported.get(&seen.approval).is_some_and(|ended| *ended < call.began) {
            broken.push(format!("{call:?} was let through after its result was reported"));
        }
    }
    broken
}

pub fn acknowledged_changes_are_in_the_log(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    for call in &indexed.history.calls {
        let Some(seen) = call.answer.seen() else { continue };
        let logged = indexed.event(seen.approval, seen.version);
        if !logged
            .is_some_and(|event| event.state == seen.state && log_confirms(indexed, call, event))
        {
            broken.push(format!("{call:?} is not borne out by {logged:?}"));
        }
    }
    broken
}

/// Whether the log has the event for a response that shows an approval after `shown`.
fn log_confirms(indexed: &IndexedHistory, call: &Call, shown: &Event) -> bool {
    let operation = &indexed.row(shown).operation;
    let happened = indexed
        .events_of(shown.approval)
        .iter()
        .any(|event| event.version <= shown.version && is_caused_by(event, &call.by, &call.ask));
    match &call.ask {
        Ask::Require { operation: asked, .. } => match shown.state {
            State::Denied => asked.request() == operation.request(),
            _ => asked == operation,
        },
        // It also succeeds if the cooldown is already over.
        Ask::Lift { approval } => *approval == shown.approval && shown.state == State::Denied,
        // It also succeeds if somebody else has revoked it.
        Ask::Revoke { approval } => *approval == shown.approval && shown.state == State::Revoked,
        // The caller's denial of a duplicate has closed it.
        Ask::Decide { approval, decision: Decision::Deny } if shown.state == State::Cancelled => {
            *approval == shown.approval && shown.actor.as_ref() == Some(&call.by)
        }
        Ask::Decide { approval, .. }
        | Ask::Withdraw { approval }
        | Ask::Report { approval, .. } => *approval == shown.approval && happened,
    }
}

/// Whether a command causes such an event.
fn is_caused_by(event: &Event, by: &str, ask: &Ask) -> bool {
    let (approval, fits) = match ask {
        Ask::Require { .. } => return false,
        Ask::Decide { approval, decision: Decision::Approve } => {
            (approval, matches!(event.kind, EventKind::Reviewed | EventKind::Approved))
        }
        Ask::Decide { approval, decision: Decision::Deny } => {
            (approval, event.kind == EventKind::Denied)
        }
        Ask::Withdraw { approval } => (approval, event.kind == EventKind::Withdrawn),
        Ask::Revoke { approval } => (approval, event.kind == EventKind::Revoked),
        Ask::Lift { approval } => (approval, event.kind == EventKind::DenialLifted),
        Ask::Report { approval, result } => {
            let reported = event.kind == EventKind::ResultReported;
            (approval, reported && event.result == Some(*result))
        }
    };
    fits && event.approval == *approval && event.actor.as_deref() == Some(by)
}

/// Every event with an actor has a call by that actor that was not refused, and no call caused two
/// events. A call with an unknown outcome caused one event or none.
pub fn every_event_has_a_matching_call(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    let mut asked: HashMap<(&str, &Ask), usize> = HashMap::new();
    for call in &indexed.history.calls {
        let not_refused = usize::from(!matches!(call.answer, Answer::Refused(_)));
        *asked.entry((&call.by, &call.ask)).or_default() += not_refused;
    }
    let mut commanded: HashMap<Uuid, Vec<(&str, &Ask, usize)>> = HashMap::new();
    for ((by, ask), times) in &asked {
        if let Ask::Decide { approval, .. }
        | Ask::Withdraw { approval }
        | Ask::Revoke { approval }
        | Ask::Lift { approval }
        | Ask::Report { approval, .. } = ask
        {
            commanded.entry(*approval).or_default().push((by, ask, *times));
        }
    }
    for event in indexed.history.events.iter().filter(|event| event.actor.is_some()) {
        let of_the_gate = matches!(event.kind, EventKind::Requested | EventKind::Consumed);
        if of_the_gate
            || indexed.denial_behind(event).is_some()
            || indexed.is_caused_by_stop(event)
            || super::tree::is_caused_by_change(indexed, event)
        {
            continue;
        }
        let commands = commanded.get_mut(&event.approval).into_iter().flatten();
        let mut causes =
            commands.filter(|(by, ask, times)| *times > 0 && is_caused_by(event, by, ask));
        match causes.next() {
            Some((.., times)) => *times -= 1,
            None => broken.push(format!("{event:?} was not asked for")),
        }
    }
    broken.extend(unasked_at_the_gate(indexed));
    broken
}

/// Requests and consumptions that no response shows must come from calls with an unknown outcome.
fn unasked_at_the_gate(indexed: &IndexedHistory) -> Vec<String> {
    let mut unknown: HashMap<&Operation, Vec<&Option<String>>> = HashMap::new();
    let mut acknowledged: HashSet<(Uuid, bool)> = HashSet::new();
    for call in &indexed.history.calls {
        match (&call.ask, &call.answer) {
            (Ask::Require { operation, key }, Answer::Unknown) => {
                unknown.entry(operation).or_default().push(key);
            }
            (Ask::Require { .. }, Answer::Held(seen)) => {
                acknowledged.insert((seen.approval, false));
            }
            (Ask::Require { .. }, Answer::LetThrough { seen, replayed: false }) => {
                // A call that waits for the decision creates and consumes the approval, and has one
                // response.
                acknowledged.extend([(seen.approval, true), (seen.approval, false)]);
            }
            _ => {}
        }
    }
    let mut broken = Vec::new();
    // Consumptions first: only a call with the same idempotency key can have caused them.
    for kind in [EventKind::Consumed, EventKind::Requested] {
        let consumed = kind == EventKind::Consumed;
        for event in indexed.history.events.iter().filter(|event| event.kind == kind) {
            if acknowledged.contains(&(event.approval, consumed)) {
                continue;
            }
            let row = indexed.row(event);
            let calls = unknown.entry(&row.operation).or_default();
            match calls.iter().position(|key| !consumed || **key == row.consumed_key) {
                Some(cause) => {
                    calls.swap_remove(cause);
                    // A call without a response may have caused both, too.
                    acknowledged.insert((event.approval, false));
                }
                None => broken.push(format!("{event:?} was not asked for")),
            }
        }
    }
    broken
}

/// A change comes in the log after everything that any response had shown before the call began.
pub fn log_order_matches_real_time(indexed: &IndexedHistory) -> Vec<String> {
    let mut asked: HashMap<(&str, &Ask), usize> = HashMap::new();
    for call in &indexed.history.calls {
        *asked.entry((&call.by, &call.ask)).or_default() += 1;
    }
    let revision = |seen: Seen| indexed.event(seen.approval, seen.version).map(|e| e.revision);
    let shown = |call: &Call| call.answer.seen().and_then(revision);
    let changed = |call: &Call| match (&call.ask, &call.answer) {
        (_, Answer::LetThrough { replayed: false, .. }) => shown(call),
        // The denial of its duplicate made the change.
        (Ask::Decide { .. }, Answer::Done(seen)) if seen.state == State::Cancelled => None,
        // Somebody else may have lifted or revoked it.
        (Ask::Lift { .. } | Ask::Revoke { .. }, _) => None,
        // A repeated call may have changed nothing, and shows the earlier change.
        (_, Answer::Done(_)) if asked[&(call.by.as_str(), &call.ask)] == 1 => shown(call),
        _ => None,
    };
    out_of_order(
        &indexed.history.calls.iter().collect::<Vec<_>>(),
        shown,
        changed,
        |before, own| before >= own,
    )
}

/// No response shows an older version of an approval than an earlier response did.
pub fn responses_are_not_stale(indexed: &IndexedHistory) -> Vec<String> {
    let mut calls: HashMap<Uuid, Vec<&Call>> = HashMap::new();
    for call in &indexed.history.calls {
        if let Some(seen) = call.answer.seen() {
            calls.entry(seen.approval).or_default().push(call);
        }
    }
    let version = |call: &Call| call.answer.seen().map(|seen| i64::from(seen.version));
    let each = calls.values();
    each.flat_map(|calls| out_of_order(calls, version, version, |before, own| before > own))
        .collect()
}

/// The calls that began after another response had already shown something later.
fn out_of_order(
    calls: &[&Call],
    shown: impl Fn(&Call) -> Option<i64>,
    own: impl Fn(&Call) -> Option<i64>,
    is_later: impl Fn(i64, i64) -> bool,
) -> Vec<String> {
    let mut by_end: Vec<&Call> = calls.to_vec();
    by_end.sort_by_key(|call| call.ended);
    let mut by_begin = calls.to_vec();
    by_begin.sort_by_key(|call| call.began);
    let mut ended = by_end.into_iter().peekable();
    let mut latest: Option<(i64, &Call)> = None;
    let mut broken = Vec::new();
    for call in by_begin {
        while let Some(earlier) = ended.next_if(|earlier| earlier.ended < call.began) {
            let position = shown(earlier).map(|position| (position, earlier));
            if position.map(|(at, _)| at) > latest.map(|(at, _)| at) {
                latest = position;
            }
        }
        if let (Some((before, earlier)), Some(own)) = (latest, own(call))
            && is_later(before, own)
        {
            broken.push(format!("{call:?} comes in the log before {earlier:?}"));
        }
    }
    broken
}

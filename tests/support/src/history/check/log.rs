//! Rules about the log alone.

use std::collections::{BTreeSet, HashMap, HashSet};

use approval_core::approval::{EventKind, OperationResult, State};
use jiff::Timestamp;
use uuid::Uuid;

use super::IndexedHistory;
use crate::history::record::{Event, Operation};

pub fn revisions_and_versions_are_dense(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    for (event, revision) in indexed.history.events.iter().zip(1..) {
        if event.revision != revision {
            broken.push(format!("{event:?} stands where revision {revision} should"));
        }
    }
    for events in indexed.events.values() {
        for (event, version) in events.iter().zip(1..) {
            if event.version != version {
                broken.push(format!("{event:?} should be version {version}"));
            }
        }
    }
    broken
}

/// The service reads the clock under the log's lock, so the log is in the order of time unless
/// somebody sets the clock.
pub fn time_does_not_go_back(indexed: &IndexedHistory) -> Vec<String> {
    let pairs = indexed.history.events.windows(2).filter(|pair| pair[1].time < pair[0].time);
    pairs.map(|pair| format!("{:?} is earlier than {:?}", pair[1], pair[0])).collect()
}

/// The state after an event. None if the event is not allowed in this state.
fn next(from: Option<State>, kind: EventKind) -> Option<State> {
    match (from, kind) {
        (None, EventKind::Requested) => Some(State::Pending),
        (
            Some(State::Pending),
            EventKind::Escalated
            | EventKind::Reviewed
            | EventKind::ReasonAdded
            | EventKind::MarkedStale,
        ) => Some(State::Pending),
        (Some(State::Denied), EventKind::DenialLifted) => Some(State::Denied),
        (Some(State::Pending), EventKind::Approved) => Some(State::Approved),
        (Some(State::Pending), EventKind::Denied) => Some(State::Denied),
        (Some(State::Pending | State::Approved), EventKind::Withdrawn) => Some(State::Withdrawn),
        (Some(State::Pending | State::Approved), EventKind::Expired) => Some(State::Expired),
        (Some(State::Pending | State::Approved), EventKind::Cancelled) => Some(State::Cancelled),
        (Some(State::Approved), EventKind::Consumed) => Some(State::Consumed),
        (Some(State::Pending | State::Approved), EventKind::Revoked) => Some(State::Revoked),
        (Some(State::Consumed), EventKind::ResultReported) => Some(State::Consumed),
        _ => None,
    }
}

pub fn transitions_follow_the_state_table(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    for events in indexed.events.values() {
        let mut before: Option<&Event> = None;
        for event in events {
            let is_final = |result| result != Some(OperationResult::Unknown);
            let again = before.is_some_and(|before| {
                before.kind == EventKind::ResultReported
                    && (is_final(before.result) || !is_final(event.result))
            });
            let led = next(before.map(|before| before.state), event.kind);
            if led != Some(event.state) || again {
                broken.push(format!("{event:?} cannot follow {before:?}"));
            }
            before = Some(event);
        }
    }
    broken
}

pub fn one_open_approval_for_each_operation(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    let mut open: HashMap<&Operation, HashSet<Uuid>> = HashMap::new();
    for event in &indexed.history.events {
        let open = open.entry(&indexed.row(event).operation).or_default();
        if event.state.is_open() {
            open.insert(event.approval);
        } else {
            open.remove(&event.approval);
        }
        if open.len() > 1 {
            broken.push(format!("{open:?} are open for one operation after {event:?}"));
        }
    }
    broken
}

/// The quorum, and that nobody approves their own request. The actors of the events are the
/// approvers.
pub fn enough_others_have_approved(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    for events in indexed.events.values() {
        let mut approvers = BTreeSet::new();
        for event in events {
            let row = indexed.row(event);
            if let EventKind::Reviewed | EventKind::Approved = event.kind {
                approvers.extend(&event.actor);
            } else if event.kind == EventKind::MarkedStale {
                approvers.clear();
            }
            let lowest = indexed.history.terms.quorums[&row.operation.action];
            let enough = approvers.len() >= lowest.max(row.approvals_required);
            let settles = matches!(event.kind, EventKind::Approved | EventKind::Consumed);
            if settles && !enough {
                broken.push(format!("{event:?} with approvals of {approvers:?} only: {row:?}"));
            }
            let own = approvers.iter().find(|who| {
                let may_confirm = row.self_approval && row.operation.requested_by != who.as_str();
                row.operation.is_asked_for_by(who) && !may_confirm
            });
            if let Some(who) = own {
                broken.push(format!("{who} approved what it asked for: {event:?} of {row:?}"));
            }
        }
    }
    broken
}

pub fn a_denial_holds_for_its_cooldown(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    let mut refused_until: HashMap<[&str; 3], Timestamp> = HashMap::new();
    for event in &indexed.history.events {
        let request = indexed.row(event).operation.request();
        let passes = matches!(event.kind, EventKind::Requested | EventKind::Consumed);
        if passes && refused_until.get(&request).is_some_and(|until| event.time < *until) {
            broken.push(format!("{event:?} although it was denied"));
        }
        if event.kind == EventKind::Denied {
            refused_until.insert(request, event.time + indexed.history.terms.deny_cooldown);
        } else if event.kind == EventKind::DenialLifted {
            refused_until.remove(&request);
        }
    }
    broken
}

/// The revocation is in the same transaction as the denial.
pub fn a_denial_closes_its_duplicates(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    let mut open: HashMap<[&str; 3], HashSet<Uuid>> = HashMap::new();
    for event in &indexed.history.events {
        let open = open.entry(indexed.row(event).operation.request()).or_default();
        if event.kind == EventKind::Denied {
            for approval in open.iter().filter(|&&duplicate| duplicate != event.approval) {
                let mut later = indexed.events_of(*approval).iter();
                let next = later.find(|next| next.revision > event.revision);
                if next.is_none_or(|next| next.time != event.time || next.state.is_open()) {
                    broken.push(format!("{approval} outlives {event:?}"));
                }
            }
        }
        if event.state.is_open() {
            open.insert(event.approval);
        } else {
            open.remove(&event.approval);
        }
    }
    broken
}

pub fn the_cap_is_never_exceeded(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    let mut pending: HashMap<_, HashMap<Uuid, Timestamp>> = HashMap::new();
    for event in &indexed.history.events {
        let operation = &indexed.row(event).operation;
        let here = pending.entry((&operation.workspace, &operation.action)).or_default();
        if event.state == State::Pending {
            here.insert(event.approval, event.expire_time);
        } else {
            here.remove(&event.approval);
        }
        let count = here.values().filter(|end| **end > event.time).count();
        if count > indexed.history.terms.max_pending {
            broken.push(format!("{count} are pending for one action after {event:?}"));
        }
    }
    broken
}

/// An open approval lasts as long as the policy says. After its deadline it can only expire, and
/// not before.
pub fn deadlines_hold(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    let terms = &indexed.history.terms;
    for event in &indexed.history.events {
        let lasts = match event.kind {
            EventKind::Requested => terms.pending_ttl,
            EventKind::Approved => terms.approved_ttl,
            _ => continue,
        };
        if event.expire_time != event.time + lasts {
            broken.push(format!("{event:?} should last {lasts}"));
        }
    }
    for events in indexed.events.values() {
        for pair in events.windows(2).filter(|pair| pair[0].state.is_open()) {
            let late = pair[1].time >= pair[0].expire_time;
            if late != (pair[1].kind == EventKind::Expired) {
                broken.push(format!(
                    "{:?} at the wrong side of the deadline of {:?}",
                    pair[1], pair[0]
                ));
            }
        }
    }
    broken
}

pub fn a_key_consumes_once(indexed: &IndexedHistory) -> Vec<String> {
    let mut attempts = HashMap::new();
    for row in &indexed.history.rows {
        if let Some(key) = &row.consumed_key {
            let attempt = (&row.operation.requested_by, key);
            attempts.entry(attempt).or_insert_with(Vec::new).push(row.id);
        }
    }
    let broken = attempts.into_iter().filter(|(_, approvals)| approvals.len() > 1);
    broken.map(|(attempt, approvals)| format!("{attempt:?} consumed {approvals:?}")).collect()
}

/// An approver may only settle a result that was reported as unknown.
pub fn only_the_requester_withdraws_or_reports_first(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    for pair in indexed.events.values().flat_map(|events| events.windows(2)) {
        let before = pair[0];
        let event = pair[1];
        let is_first_report = event.kind == EventKind::ResultReported && before.result.is_none();
        let requester = &indexed.row(event).operation.requested_by;
        if (event.kind == EventKind::Withdrawn || is_first_report)
            && event.actor.as_ref() != Some(requester)
        {
            broken.push(format!("{event:?} is not by the requester, {requester}"));
        }
    }
    broken
}

pub fn rows_match_the_log(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    for row in &indexed.history.rows {
        let last = indexed.events_of(row.id).last();
        if last.map(|last| (last.state, last.version, last.result))
            != Some((row.state, row.version, row.result))
        {
            broken.push(format!("{row:?} and the last event {last:?}"));
        }
    }
    broken
}

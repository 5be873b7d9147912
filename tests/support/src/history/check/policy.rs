//! Rules about changes of the policy, and about lifted denials.

use approval_core::approval::{EventKind, State};

use super::IndexedHistory;
use crate::history::record::{Answer, Row};

fn is_weak(row: &Row) -> bool {
    row.approvals_required < 2 || row.self_approval
}

pub fn strict_policy_uses_no_weaker_approval(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    for call in &indexed.history.calls {
        let seen = match &call.answer {
            Answer::LetThrough { seen, replayed: false } => seen,
            Answer::Held(seen) if seen.state == State::Pending => seen,
            _ => continue,
        };
        let mut periods = indexed.history.strict_periods.iter();
        if periods.any(|period| period.contains(&call.began) && period.contains(&call.ended))
            && indexed.rows.get(&seen.approval).copied().is_some_and(is_weak)
        {
            broken.push(format!("{call:?} used an approval with weaker terms"));
        }
    }
    broken
}

pub fn only_weaker_approvals_are_cancelled(indexed: &IndexedHistory) -> Vec<String> {
    let events = indexed.history.events.iter();
    events
        .filter(|event| event.is_caused_by_policy() && !is_weak(indexed.row(event)))
        .map(|event| format!("{event:?} although it had the strictest terms"))
        .collect()
}

pub fn nobody_overrules_a_denial_for_themselves(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    let events = &indexed.history.events;
    for lift in events.iter().filter(|event| event.kind == EventKind::DenialLifted) {
        let denial = indexed.event(lift.approval, lift.version - 1);
        let Some(denial) = denial.filter(|denial| denial.actor != lift.actor) else { continue };
        let lifter = lift.actor.as_deref().unwrap();
        let denied = &indexed.row(lift).operation;
        let end = denial.time + indexed.history.terms.deny_cooldown;
        let has_confirmed = events.iter().any(|event| {
            let operation = &indexed.row(event).operation;
            matches!(event.kind, EventKind::Reviewed | EventKind::Approved)
                && event.revision > lift.revision
                && event.time < end
                && event.actor == lift.actor
                && operation.request() == denied.request()
                && operation.is_asked_for_by(lifter)
        });
        if has_confirmed || denied.is_asked_for_by(lifter) {
            broken.push(format!("{lifter} overruled {denial:?} for their own request"));
        }
    }
    broken
}

//! Compares one approval with its events.

use std::collections::BTreeSet;

use approval_api::names::{Alias, Principal, Text, WorkspaceId};
use approval_core::approval::{
    Approval, ApprovalStatus, Decision, EventKind, State, places_by_group,
};
use jiff::Timestamp;
use serde_json::json;

use super::StoredEvent;
use crate::leaf::{Private, StoredVerdict};

/// The first column of an approval that differs from its events. `is_complete`: retention has
/// deleted none of them.
pub(super) fn difference(
    approval: &Approval,
    events: &[StoredEvent<'_>],
    is_complete: bool,
) -> Option<String> {
    macro_rules! compare {
        ($($column:ident: $is:expr, $was:expr;)+) => {$(
            let is = &$is;
            let was = &$was;
            if is != was {
                let name = stringify!($column);
                let is = json!(is);
                let was = json!(was);
                return Some(format!("its {name} is {is}, but its events say {was}"));
            }
        )+};
    }

    // Destructure exhaustively, so that adding a field causes a compile error here.
    let ApprovalStatus {
        state,
        version,
        verdicts,
        expire_time,
        decide_time,
        consumption,
        cooldown_end,
        result,
        closing,
        escalated_to,
        escalate_time: _,
        stale_time,
    } = &approval.status;

    let StoredEvent { leaf, private, .. } = events.last()?;
    let consumption = consumption.as_ref();
    let closing = closing.as_deref();
    let closes =
        matches!(leaf.state, State::Expired | State::Withdrawn | State::Revoked | State::Cancelled);
    let escalated = events
        .iter()
        .rfind(|event| event.leaf.r#type == EventKind::Escalated)
        .map(|event| &*event.leaf.workspace_id);
    let added = events
        .iter()
        .filter(|event| event.leaf.r#type == EventKind::ReasonAdded)
        .filter_map(|event| event.private.note.as_deref());
    let reasons: Vec<&str> = approval.additional_reasons.iter().map(Text::as_str).collect();
    let escalated_to = escalated_to.as_ref().map(WorkspaceId::as_str);

    compare! {
        state: *state, leaf.state;
        version: *version, leaf.version;
        verdicts: verdicts.iter().map(StoredVerdict::from).collect::<Vec<_>>(), private.verdicts;
        additional_reasons: reasons, if is_complete { added.collect() } else { reasons.clone() };
        expire_time: expire_time.as_microsecond(), leaf.expire_time;
        decide_time: decide_time.map(Timestamp::as_microsecond), leaf.decide_time;
        consume_time: consumption.map(|used| used.time.as_microsecond()), leaf.consume_time;
        consumed_by: consumption.map(|used| used.by.as_str()), private.consumed_by.as_deref();
        cooldown_end: cooldown_end.map(Timestamp::as_microsecond), leaf.cooldown_end;
        result: *result, leaf.result;
        stale_time: stale_time.map(Timestamp::as_microsecond), leaf.stale_time;
        close_time: closing.map(|end| end.time.as_microsecond()), closes.then_some(leaf.event_time);
        closed_by: closing.and_then(|end| end.by.as_ref()).map(Principal::as_str),
            if closes { private.actor.as_deref() } else { None };
        closed_by_alias: closing.and_then(|end| end.alias.as_ref()).map(Alias::as_str),
            if closes { private.actor_alias.as_deref() } else { None };
        close_reason: closing.and_then(|end| end.reason.as_ref()).map(Text::as_str),
            if closes { private.note.as_deref() } else { None };
        cancellation: closing.and_then(|end| end.cancellation), leaf.cancellation;
        escalated_to: escalated_to,
            if is_complete { escalated } else { escalated.or(escalated_to) };
    }
    None
}

/// Whether enough principals besides the requester have approved, in total and from each required
/// group. A program counts only for a reviewable request. The first event has the request, unless
/// retention has deleted it.
pub(super) fn has_enough_verdicts(events: &[StoredEvent<'_>], approved: &Private<'_>) -> bool {
    let Some(first) = events.first() else { return true };
    let Some(terms) = &first.leaf.request else { return true };
    let mut counted: Vec<_> =
        approved.verdicts.iter().filter(|verdict| verdict.decision == Decision::Approve).collect();
    counted.retain(|verdict| terms.reviewable || !verdict.by_reviewer);
    // Erasure removes the names and the groups.
    if !approved.is_erased() {
        let requester = first.private.request.as_ref().map(|request| &request.requested_by);
        counted.retain(|verdict| Some(&verdict.approver) != requester);
        for (group, places) in places_by_group(&terms.approvers_from) {
            let of_group = counted.iter().filter(|verdict| verdict.groups.contains(group));
            let members: BTreeSet<&str> = of_group.map(|verdict| &*verdict.approver).collect();
            if members.len() < places {
                return false;
            }
        }
    }
    // A copy of a signed verdict is not a second one.
    let approvers: BTreeSet<&str> = counted.iter().map(|verdict| &*verdict.approver).collect();
    approvers.len() >= terms.approvals_required as usize
}

/// Whether an approval's next escalation time is correct: the first step after all its
/// escalations. The last one need not have the latest time, because the clock can step back.
pub(super) fn escalates_in_time(approval: &Approval, events: &[StoredEvent<'_>]) -> bool {
    if approval.state() != State::Pending {
        return approval.status.escalate_time.is_none();
    }
    let Some(terms) = &events[0].leaf.request else { return true };
    let last = events
        .iter()
        .filter(|event| event.leaf.r#type == EventKind::Escalated)
        .map(|event| event.leaf.event_time)
        .fold(terms.create_time, i64::max);

    let steps = terms.escalate_after_ms.iter();
    let mut steps =
        steps.map(|after| terms.create_time.saturating_add(after.saturating_mul(1_000)));
    approval.status.escalate_time.map(Timestamp::as_microsecond) == steps.find(|step| *step > last)
}

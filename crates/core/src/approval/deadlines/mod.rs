//! The effect of time on an approval: it expires, or escalates to the next ancestor of its
//! workspace. If there is none, the same people are reminded.

use approval_api::names::WorkspaceId;
use jiff::Timestamp;

use super::{
    Approval, Event, EventKind, Request, State,
    transition::{change, expire},
};
use crate::duration::after;

/// Expires an overdue approval, or escalates a pending one once for each elapsed step. It never
/// sends the same reminder twice at once.
///
/// `path` is the approval's workspace and its ancestors, nearest first, in the current tree.
pub fn apply(approval: &Approval, path: &[WorkspaceId], now: Timestamp) -> Vec<Event> {
    if approval.has_expired(now) {
        return vec![expire(approval, now)];
    }
    let mut events: Vec<Event> = Vec::new();
    let mut applied = approval.clone();
    for _ in 0..steps_passed(approval, now) {
        let next = next_workspace(&applied, path).clone();
        if events.last().is_some_and(|event| event.workspace_id == next) {
            break;
        }
        let escalated = escalate(&applied, &next, now);
        applied = escalated.approval.clone();
        events.push(escalated);
    }
    events
}

/// Escalates a pending approval to an ancestor, or reminds its own workspace's approvers. This
/// changes neither its deadline nor its approvers.
///
/// Every escalation completes the steps that are due, even one that a new parent causes. Events
/// don't record the cause, so an audit could not otherwise replay the schedule.
pub(super) fn escalate(approval: &Approval, to: &WorkspaceId, now: Timestamp) -> Event {
    let mut escalated = change(approval, EventKind::Escalated, None, now, |status| {
        status.escalated_to = Some(to.clone());
        if status.escalate_time.is_some_and(|due| due <= now) {
            status.escalate_time = step_after(&approval.request, now);
        }
    });
    escalated.workspace_id = to.clone();
    escalated
}

/// Whether an event is an escalation of a request that has waited for a step of `escalate_after`,
/// unlike the one that takes a new request to its workspace's parent.
pub fn is_reminder(event: &Event) -> bool {
    event.kind == EventKind::Escalated
        && first_step(&event.approval.request).is_some_and(|step| step <= event.time)
}

/// The time of a new request's first escalation.
pub(super) fn first_step(request: &Request) -> Option<Timestamp> {
    step_after(request, request.create_time)
}

fn step_after(request: &Request, now: Timestamp) -> Option<Timestamp> {
    steps(request).find(|step| *step > now)
}

/// The number of steps from the one that was due until now.
fn steps_passed(approval: &Approval, now: Timestamp) -> usize {
    let Some(due) = approval.status.escalate_time else { return 0 };
    if approval.state() != State::Pending {
        return 0;
    }
    steps(&approval.request).filter(|step| (due..=now).contains(step)).count()
}

fn steps(request: &Request) -> impl Iterator<Item = Timestamp> {
    request.escalate_after.iter().map(|step| after(request.create_time, *step))
}

/// The next ancestor above the last one notified. If the tree has changed and that one is no longer
/// an ancestor, escalation restarts at the parent. Once at the root, it stays there.
fn next_workspace<'a>(approval: &'a Approval, path: &'a [WorkspaceId]) -> &'a WorkspaceId {
    let ancestors = path.get(1..).unwrap_or_default();
    let notified = approval.status.escalated_to.as_ref();
    let above =
        notified.and_then(|notified| ancestors.iter().position(|ancestor| ancestor == notified));
    let next = ancestors.get(above.map_or(0, |notified| notified + 1)).or(ancestors.last());
    next.unwrap_or(&approval.request.operation.workspace_id)
}

#[cfg(test)]
mod tests;

//! Wakes waiting calls when their approval changes.
//!
//! Changes come from the log, in order. If this server has approved a request, that change also
//! comes directly, so it arrives twice and can overtake earlier events. It therefore wakes only the
//! calls that have joined that request. A call that has joined an earlier request is woken by the
//! event that closed it.

use std::collections::{HashMap, VecDeque};

use approval_api::digest::RequestHash;
use approval_core::approval::{Approval, CancelCause, Event, OperationKey, State};
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

/// The waiting calls of one namespace. A denial wakes all calls with the same hash, regardless of
/// requester. Other events wake only the calls of the same requester. If a call asked again
/// unnecessarily, it could miss the withdrawal of its own request, and create a new one.
#[derive(Default)]
pub(super) struct Waiters {
    pub(super) by_request:
        Mutex<HashMap<RequestHash, HashMap<OperationKey, watch::Sender<Changes>>>>,
}

/// What has happened to the approvals of one operation while calls were waiting.
#[derive(Default)]
pub(super) struct Changes {
    /// Counts the changes that wake every call, whichever request it has joined.
    pub(super) count: u64,
    /// The latest approved requests, newest last. Each wakes only the calls that have joined it.
    pub(super) approved: VecDeque<Uuid>,
    /// The latest withdrawn and revoked approvals, newest last. The gate would not report them.
    pub(super) withdrawn: VecDeque<Uuid>,
    /// The latest approval that was denied without a cooldown. The gate would not report it either.
    pub(super) denied: Option<Approval>,
}

/// How many ids each list of [`Changes`] keeps. Every waiting call checks the lists after each new
/// id.
const MAX_REMEMBERED_IDS: usize = 64;

/// The effect of an event on a call that has joined a pending approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WakeReason {
    Nothing,
    /// The operation was denied, possibly for another requester: ask the gate again.
    Denied,
    /// The request was approved: ask the gate again.
    Approved,
    /// The request was cancelled, or has expired: ask the gate again.
    AskAgain,
    /// The request was withdrawn, or its approval was revoked or cancelled.
    Withdrawn,
}

impl Waiters {
    /// Wakes the calls that an event affects.
    pub(super) fn notify(&self, event: &Event) {
        let change = change(&event.approval);
        match change {
            WakeReason::Nothing => return,
            WakeReason::Approved => return self.notify_approved(&event.approval),
            WakeReason::Denied | WakeReason::AskAgain | WakeReason::Withdrawn => {}
        }

        let operation = &event.approval.request.operation;
        let by_request = self.by_request.lock();
        let Some(waiting) = by_request.get(&operation.request_hash) else { return };
        if change == WakeReason::Denied {
            let retried = event.approval.allows_retry().then(|| operation.key());
            for (key, waiting) in waiting {
                waiting.send_modify(|changes| {
                    changes.count += 1;
                    if retried.as_ref() == Some(key) {
                        changes.denied = Some(event.approval.clone());
                    }
                });
            }
        } else if let Some(waiting) = waiting.get(&operation.key()) {
            waiting.send_modify(|changes| {
                changes.count += 1;
                if change == WakeReason::Withdrawn {
                    remember(&mut changes.withdrawn, event.approval.id());
                }
            });
        }
    }

    /// Wakes the calls that have joined a request which is now approved.
    pub(super) fn notify_approved(&self, approval: &Approval) {
        let operation = &approval.request.operation;
        let by_request = self.by_request.lock();
        let Some(waiting) = by_request.get(&operation.request_hash) else { return };
        let Some(waiting) = waiting.get(&operation.key()) else { return };
        waiting.send_modify(|changes| remember(&mut changes.approved, approval.id()));
    }

    /// Wakes every call, because an event may have been missed.
    pub(super) fn notify_all(&self) {
        let by_request = self.by_request.lock();
        by_request
            .values()
            .flat_map(HashMap::values)
            .for_each(|waiting| waiting.send_modify(|changes| changes.count += 1));
    }
}

fn remember(ids: &mut VecDeque<Uuid>, id: Uuid) {
    if ids.contains(&id) {
        return;
    }
    ids.push_back(id);
    if ids.len() > MAX_REMEMBERED_IDS {
        ids.pop_front();
    }
}

/// The effect of a new state on waiting calls.
fn change(approval: &Approval) -> WakeReason {
    match approval.state() {
        State::Denied => WakeReason::Denied,
        State::Cancelled
            if matches!(
                approval.cancellation(),
                Some(CancelCause::StricterPolicy | CancelCause::Restore)
            ) =>
        {
            WakeReason::AskAgain
        }
        State::Cancelled if approval.status.was_overturned() => WakeReason::Withdrawn,
        State::Approved => WakeReason::Approved,
        State::Expired | State::Cancelled => WakeReason::AskAgain,
        State::Withdrawn | State::Revoked => WakeReason::Withdrawn,
        State::Pending | State::Consumed => WakeReason::Nothing,
    }
}

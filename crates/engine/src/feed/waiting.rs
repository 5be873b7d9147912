//! Wakes waiting calls when their approval changes.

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
        Mutex<HashMap<RequestHash, HashMap<OperationKey, watch::Sender<Closed>>>>,
}

/// The closed approvals of one operation that the gate would not report to a waiting call.
#[derive(Default)]
pub(super) struct Closed {
    /// The latest withdrawn and revoked ones, newest last.
    pub(super) withdrawn: VecDeque<Uuid>,
    /// The latest one that was denied without a cooldown.
    pub(super) denied: Option<Approval>,
}

/// How many withdrawn and revoked approvals are remembered. Each wakes every waiting call, which
/// then checks its own.
const MAX_WITHDRAWN_IDS: usize = 64;

/// The effect of an event on a call that has joined a pending approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WakeReason {
    Nothing,
    /// The operation was denied, possibly for another requester: ask the gate again.
    Denied,
    /// The request was approved or cancelled, or has expired: ask the gate again.
    AskAgain,
    /// The request was withdrawn, or its approval was revoked or cancelled.
    Withdrawn,
}

impl Waiters {
    /// Wakes the calls that an event affects.
    pub(super) fn notify(&self, event: &Event) {
        let change = change(&event.approval);
        if change == WakeReason::Nothing {
            return;
        }
        let operation = &event.approval.request.operation;
        let by_request = self.by_request.lock();
        let Some(waiting) = by_request.get(&operation.request_hash) else { return };
        if change == WakeReason::Denied {
            let retried = event.approval.allows_retry().then(|| operation.key());
            for (key, waiting) in waiting {
                waiting.send_modify(|closed| {
                    if retried.as_ref() == Some(key) {
                        closed.denied = Some(event.approval.clone());
                    }
                });
            }
        } else if let Some(waiting) = waiting.get(&operation.key()) {
            waiting.send_modify(|Closed { withdrawn, .. }| {
                if change == WakeReason::Withdrawn {
                    withdrawn.push_back(event.approval.id());
                    if withdrawn.len() > MAX_WITHDRAWN_IDS {
                        withdrawn.pop_front();
                    }
                }
            });
        }
    }

    /// Wakes every call, because an event may have been missed.
    pub(super) fn notify_all(&self) {
        let by_request = self.by_request.lock();
        by_request
            .values()
            .flat_map(HashMap::values)
            .for_each(|waiting| waiting.send_modify(|_| ()));
    }
}

/// The effect of a new state on waiting calls.
fn change(approval: &Approval) -> WakeReason {
    match approval.state() {
        State::Denied => WakeReason::Denied,
        State::Cancelled if approval.cancellation() == Some(CancelCause::StricterPolicy) => {
            WakeReason::AskAgain
        }
        State::Cancelled if approval.status.was_overturned() => WakeReason::Withdrawn,
        State::Approved | State::Expired | State::Cancelled => WakeReason::AskAgain,
        State::Withdrawn | State::Revoked => WakeReason::Withdrawn,
        State::Pending | State::Consumed => WakeReason::Nothing,
    }
}

//! Budgets: a case allows operations up to a total, beyond which they need approval.

use jiff::{SignedDuration, Timestamp};

use super::{CancelCause, Event, EventKind, transition::HasStatus};
use crate::duration::after;
pub use crate::model::{
    amount::{Amount, InvalidAmount},
    budget::{Budget, BudgetUseEvent, Charge, EarlierUse, Excess, ExcessCause, Usage, Use},
};

/// A [block](block_start) lasts at least this long, however short the budget's window is.
const MIN_BLOCK_DURATION: SignedDuration = SignedDuration::from_hours(24);

impl Charge {
    /// Why the charge exceeds the budget, or `None` if it does not.
    pub fn excess(&self, usage: &Usage) -> Option<Excess> {
        let Budget { name, max_sum, max_calls, .. } = &self.budget;
        let one_call = Amount::from(1);
        let used_calls = Amount::from(usage.calls);
        let max_calls = Amount::from(*max_calls);

        let (cause, used, amount, max_total) = if usage.restore_time.is_some() {
            // The uses after the backup are lost, so the budget counts as used up.
            (ExcessCause::Restore, &max_calls, &one_call, &max_calls)
        } else if let Some(max_sum) = max_sum
            && &usage.sum + &self.amount > *max_sum
        {
            (ExcessCause::Sum, &usage.sum, &self.amount, max_sum)
        } else if &used_calls + &one_call > max_calls {
            (ExcessCause::Calls, &used_calls, &one_call, &max_calls)
        } else {
            return None;
        };

        Some(Excess {
            budget: name.clone(),
            cause,
            used: used.clone(),
            amount: amount.clone(),
            max_total: max_total.clone(),
            since: usage.restore_time.or(usage.since),
        })
    }

    /// Describes a reason that does not depend on the usage.
    pub(super) fn excess_without_totals(&self, cause: ExcessCause) -> Excess {
        Excess {
            budget: self.budget.name.clone(),
            cause,
            used: Amount::from(0),
            max_total: Amount::from(0),
            amount: Amount::from(0),
            since: None,
        }
    }

    /// Whether a block that began at `start` is still active.
    pub(super) fn is_blocked(&self, start: Timestamp, now: Timestamp) -> bool {
        now < after(start, self.budget.window.max(MIN_BLOCK_DURATION))
    }
}

/// Whether an event blocks its operation from all budgets, and from when the block counts.
///
/// Once somebody has refused an operation, only a person may allow it. The block ends when the
/// operation consumes an approval, or one budget window after the returned time. That time is the
/// end of the cooldown as it was set, so lifting a denial does not shorten the block.
pub(super) fn block_start(event: &Event<impl HasStatus>) -> Option<Timestamp> {
    let status = event.approval.status();
    match event.kind {
        EventKind::Denied => status.cooldown_end,
        EventKind::Revoked => Some(event.time),
        // A denial starts its own block. Restores and moves refuse nothing, but once an operation
        // has lost an approval, a person decides again. A stricter policy must not hand a request
        // over to a budget.
        EventKind::Cancelled => {
            let always_blocks = matches!(
                status.cancellation(),
                Some(CancelCause::Stop(_) | CancelCause::StricterPolicy)
            );
            (always_blocks || status.was_overturned()).then_some(event.time)
        }
        EventKind::Requested
        | EventKind::Escalated
        | EventKind::Reviewed
        | EventKind::Approved
        | EventKind::Consumed
        | EventKind::Expired
        | EventKind::Withdrawn
        | EventKind::ResultReported
        | EventKind::ReasonAdded
        | EventKind::DenialLifted
        | EventKind::MarkedStale
        | EventKind::VerdictVoided => None,
    }
}

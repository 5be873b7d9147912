//! Compares a call with the approvals that were found for it, and with its answer.
//!
//! The store finds them by a hash, and the executor routes the answer. These checks trust neither,
//! so a mistake there fails one call instead of allowing what nobody has approved.

use super::{Allowance, GateOutcome, Require, RequireInputs};
use crate::{approval::Approval, error::Error};

impl Require {
    /// Checks the open approval, and the one that a retry would replay.
    pub(in crate::approval) fn check_inputs(&self, inputs: &RequireInputs) -> Result<(), Error> {
        if let Some(open) = &inputs.open {
            self.check_own(open)?;
        }
        let Some(consumed) = &inputs.consumed_with_key else { return Ok(()) };
        let stored = &consumed.request.operation;
        // If the caller has reused its key for another operation or person, the store has made no
        // mistake. `replay` rejects such a call with `IdempotencyKeyReused`.
        if stored.request_hash != self.operation.request_hash
            || stored.on_behalf_of != self.operation.on_behalf_of
        {
            return Ok(());
        }
        let key = consumed.status.consumption.as_ref().and_then(|used| used.key.as_ref());
        if key.is_none() || key != self.key.as_ref() {
            return Err(mismatch(consumed));
        }
        self.check_own(consumed)
    }

    /// Checks that a consumed approval, or a new use of a budget, belongs to this call. A replayed
    /// use of a budget is not checked, because the answer has no record to compare.
    ///
    /// # Errors
    ///
    /// [`Error::Internal`], with the id of the approval or of the budget's use.
    pub fn check_answer(&self, outcome: &GateOutcome) -> Result<(), Error> {
        match outcome {
            GateOutcome::Approved { approval, .. } => self.check_own(approval),
            GateOutcome::Allowed(Allowance::Used(event)) => {
                let own = &self.operation;
                let is_own = event.used.request_hash == own.request_hash.to_string()
                    && (&event.actor, &event.on_behalf_of)
                        == (&own.requested_by, &own.on_behalf_of);
                if is_own {
                    return Ok(());
                }
                Err(Error::internal(format!("budget use {} is for another call", event.used.id)))
            }
            // These have no record to compare, or allow nothing.
            GateOutcome::Allowed(Allowance::Replayed)
            | GateOutcome::BudgetHasRoom
            | GateOutcome::Pending { .. }
            | GateOutcome::Unused(_)
            | GateOutcome::Denied { .. } => Ok(()),
        }
    }

    fn check_own(&self, approval: &Approval) -> Result<(), Error> {
        let stored = &approval.request.operation;
        let own = &self.operation;
        let is_own = approval.request.namespace == self.namespace
            && stored.workspace_id == own.workspace_id
            && stored.action == own.action
            && stored.context == own.context
            && stored.requested_by == own.requested_by
            && stored.on_behalf_of == own.on_behalf_of;
        if is_own { Ok(()) } else { Err(mismatch(approval)) }
    }
}

fn mismatch(approval: &Approval) -> Error {
    Error::internal(format!("approval {} is for another call", approval.id()))
}

//! Remembers the operations of the approvals that this server has recently changed.
//!
//! Before a command may lock an approval, its handler checks that the caller may see the approval.
//! That depends on the requester and the workspace, which only erasure changes. Reading them for
//! each command would cost more than the command itself, because commands share their batch.
//!
//! This is only an optimisation. The batch checks the permissions again on the locked approval.

use std::collections::HashMap;

use approval_core::approval::{ApprovalKey, OperationKey, PartialApproval, State};
use parking_lot::Mutex;

/// With the longest names, this many entries take about 7 MB. The cache is cleared when it is full,
/// because nothing else removes the approvals that other servers have closed.
const CAPACITY: usize = 4_096;

#[derive(Default)]
pub(super) struct RecentApprovals(Mutex<HashMap<ApprovalKey, OperationKey>>);

impl RecentApprovals {
    pub(super) fn operation(&self, key: &ApprovalKey) -> Option<OperationKey> {
        self.0.lock().get(key).cloned()
    }

    /// Records a committed change. An approval is kept while a verdict or a result may follow.
    pub(super) fn record(&self, approval: &PartialApproval) {
        let key = approval.key();
        let status = &approval.status;
        let awaits_result = status.state == State::Consumed && status.result.is_none();
        if !status.state.is_open() && !awaits_result {
            return self.forget(&key);
        }

        let mut operations = self.0.lock();
        if operations.len() >= CAPACITY {
            operations.clear();
        }
        operations.insert(key, approval.request.operation.clone());
    }

    pub(super) fn forget(&self, key: &ApprovalKey) {
        self.0.lock().remove(key);
    }
}

#[cfg(test)]
mod tests {
    use approval_core::approval::{Approval, OperationResult};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn approval_is_kept_until_it_has_a_result() {
        let recent = RecentApprovals::default();
        let mut approval = Approval::example_in(State::Consumed);

        recent.record(&approval.clone().into());
        assert_eq!(recent.operation(&approval.key()), Some(approval.request.operation.key()));

        approval.status.result = Some(OperationResult::Succeeded);
        recent.record(&approval.clone().into());
        assert_eq!(recent.operation(&approval.key()), None);
    }

    #[test]
    fn pending_approvals_do_not_exceed_the_capacity() {
        let recent = RecentApprovals::default();
        let example = Approval::example();

        for _ in 0..=CAPACITY {
            let approval = example.clone().with_request(|request| request.id = Uuid::new_v4());
            recent.record(&approval.clone().into());

            assert!(recent.operation(&approval.key()).is_some());
            assert!(recent.0.lock().len() <= CAPACITY);
        }
    }
}

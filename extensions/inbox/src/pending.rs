//! Limits the size of the inbox, so that large requests cannot push others out of it.

use std::{cmp::Reverse, collections::HashMap};

use approval_api::names::Principal;
use approval_core::approval::ApprovalView;
use approval_policy::Policy;
use uuid::Uuid;

/// The maximum number of requests in the inbox. The oldest ones expire first, so its pages should
/// list all of them.
pub(super) const MAX_PENDING: usize = 1_000;

/// A request up to this size is always listed.
const MAX_SMALL_BYTES: usize = 4 * 1024;

/// The maximum total size of the larger ones.
const MAX_LARGE_TOTAL_BYTES: usize = 2 * 1024 * 1024;

pub(super) struct PendingRequests {
    pub(super) approvals: Vec<ApprovalView>,
    /// How many large requests did not fit.
    pub(super) omitted: usize,
    /// The list continues with ids below this one.
    pub(super) rest: Option<Uuid>,
    /// The end of the log before the first request was read.
    pub(super) cursor: String,
}

impl PendingRequests {
    pub(super) fn new(cursor: String) -> Self {
        Self { approvals: Vec::new(), omitted: 0, rest: None, cursor }
    }

    pub(super) fn add(&mut self, approvals: impl Iterator<Item = ApprovalView>, policy: &Policy) {
        self.approvals.extend(approvals);
        while let Some(index) = self.next_to_omit(policy) {
            self.approvals.remove(index);
            self.omitted += 1;
        }
    }

    /// The least urgent large request of the principal that takes the most room. `None` if all fit.
    fn next_to_omit(&self, policy: &Policy) -> Option<usize> {
        let large =
            self.approvals.iter().enumerate().filter(|(_, one)| one.text_bytes() > MAX_SMALL_BYTES);
        let mut totals: HashMap<&Principal, usize> = HashMap::new();
        for (_, one) in large.clone() {
            *totals.entry(&one.request.operation.requested_by).or_default() += one.text_bytes();
        }
        if totals.values().sum::<usize>() <= MAX_LARGE_TOTAL_BYTES {
            return None;
        }

        let least_urgent = large.max_by_key(|(_, one)| {
            let total = totals[&one.request.operation.requested_by];
            (
                total,
                Reverse(policy.severity(&one.request)),
                one.text_bytes(),
                one.status.expire_time,
            )
        });
        least_urgent.map(|(index, _)| index)
    }
}

#[cfg(test)]
mod tests {
    use approval_api::names::Text;
    use approval_core::approval::{Approval, Decision, Verdict};

    use super::*;

    #[test]
    fn verdicts_count_towards_the_limit() {
        let mut approval = Approval::example();
        let verdict = Verdict {
            approver: Principal::parse("corp:alice").unwrap(),
            alias: None,
            claimed_names: Default::default(),
            decision: Decision::Approve,
            allow_retry: false,
            by_reviewer: false,
            reason: Text::parse("👍".repeat(Text::MAX_CHARS).as_str()).unwrap(),
            time: approval.request.create_time,
            role_workspace: None,
            groups: Vec::new(),
            passkeys: Vec::new(),
            signature: None,
        };
        approval.status.verdicts = vec![verdict; 18];
        let view = ApprovalView { approval, annotations: Default::default() };
        let policy = approval_policy::file::parse("[actions.delete_workspace]\n").unwrap();

        let mut pending = PendingRequests::new(String::new());
        pending.add(std::iter::repeat_n(view, 20), &policy);

        assert_eq!((pending.approvals.len(), pending.omitted), (14, 6));
    }
}

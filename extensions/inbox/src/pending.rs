//! Limits the size of the inbox, so that large requests cannot push others out of it.

use std::{cmp::Reverse, collections::HashMap};

use approval_api::names::Principal;
use approval_core::approval::{Approval, ApprovalView};
use approval_policy::Policy;
use uuid::Uuid;

/// The maximum number of requests in the inbox. The oldest ones expire first, so a page should list
/// all of them.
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
            self.approvals.iter().enumerate().filter(|(_, one)| size(one) > MAX_SMALL_BYTES);
        let mut totals: HashMap<&Principal, usize> = HashMap::new();
        for (_, one) in large.clone() {
            *totals.entry(&one.request.operation.requested_by).or_default() += size(one);
        }
        if totals.values().sum::<usize>() <= MAX_LARGE_TOTAL_BYTES {
            return None;
        }
        let least_urgent = large.max_by_key(|(_, one)| {
            let total = totals[&one.request.operation.requested_by];
            (total, Reverse(policy.severity(&one.request)), size(one), one.status.expire_time)
        });
        least_urgent.map(|(index, _)| index)
    }
}

fn size(approval: &Approval) -> usize {
    let reasons = approval.status.additional_reasons.iter().chain([&approval.request.reason]);
    let reason_bytes: usize = reasons.map(|reason| reason.as_str().len()).sum();
    approval.request.operation.context.as_str().len() + reason_bytes
}

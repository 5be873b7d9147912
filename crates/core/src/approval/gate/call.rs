//! A call to the gate, the stored state that it depends on, and its answer.

use std::sync::Arc;

use approval_api::{
    digest::RequestHash,
    names::{Alias, IdempotencyKey, Namespace, Text, WorkspaceId},
};
use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::{Allowance, REPLAY_WINDOW};
use crate::{
    approval::{
        Approval, Operation, OperationKey, Proxied, Terms,
        budget::{EarlierUse, Usage},
        people::{Actor, ClaimedNames},
        review::ReviewHistory,
        series::Continuation,
        stop::Stop,
        workspace::Placement,
    },
    duration::after,
};

/// The approval that a call may consume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consumes {
    /// The call consumes nothing, and only requests approval.
    Nothing,
    /// Any approval for the operation. If there is none, the call requests one.
    #[default]
    Any,
    /// Only this one. If it is closed, no new request is created, because the operation may already
    /// have run.
    Only(Uuid),
    /// The call consumes nothing, and only asks for the state of this approval. If the approval is
    /// closed, no new request is created.
    PollOnly(Uuid),
}

impl Consumes {
    pub fn new(named: Option<Uuid>, may_consume: bool) -> Self {
        if may_consume {
            named.map_or(Self::Any, Self::Only)
        } else {
            named.map_or(Self::Nothing, Self::PollOnly)
        }
    }

    /// Whether the call may consume an approval or use a budget.
    pub fn may_consume(self) -> bool {
        match self {
            Self::Any | Self::Only(_) => true,
            Self::Nothing | Self::PollOnly(_) => false,
        }
    }

    /// The approval that the call names.
    pub fn named(self) -> Option<Uuid> {
        match self {
            Self::Only(id) | Self::PollOnly(id) => Some(id),
            Self::Nothing | Self::Any => None,
        }
    }
}

/// A call that asks for permission.
#[derive(Clone, Debug)]
pub struct Require {
    pub namespace: Namespace,
    /// The operation and its requester.
    pub operation: Operation,
    /// Set if the call comes from a proxy.
    pub proxied: Option<Proxied>,
    /// A second name from the requester's credential, such as an email address. It helps to
    /// recognise one person behind two principals.
    pub requester_alias: Option<Alias>,
    /// The names that the requester's token claims.
    pub requester_names: ClaimedNames,
    /// The reason, for approvers to read.
    pub reason: Text,
    /// The idempotency key. All calls for one execution of the operation have the same key.
    pub key: Option<IdempotencyKey>,
    /// The approval to consume.
    pub consumes: Consumes,
    /// The current terms of the policy. A new request gets them, and an open one must meet them.
    pub terms: Terms,
}

impl Require {
    /// The calling principal, with the other names in its credential.
    pub fn requester(&self) -> Actor {
        Actor {
            principal: self.operation.requested_by.clone(),
            alias: self.requester_alias.clone(),
            claimed_names: self.requester_names.clone(),
        }
    }

    /// As in [`Proxied::other_denial_hashes`].
    pub fn other_denial_hashes(&self) -> &[RequestHash] {
        self.proxied.as_ref().map_or(&[], |proxied| &proxied.other_denial_hashes)
    }

    /// As in [`Proxied::may_ignore_case`].
    pub fn may_ignore_case(&self) -> bool {
        self.proxied.as_ref().is_some_and(|proxied| proxied.may_ignore_case)
    }

    /// Whether the call's operation has this denial hash, or is a proxied request that the backend
    /// may treat like an operation with this hash.
    pub(crate) fn may_match(&self, denial_hash: &RequestHash) -> bool {
        self.operation.denial_hash == *denial_hash
            || self.other_denial_hashes().contains(denial_hash)
    }

    /// Whether the denial hash describes the complete call. It does not if a proxied request has a
    /// part that its route does not declare, such as `?dry_run=true`. That request has the same
    /// denial hash as the one without the parameter, but must not count as a run of it.
    pub(crate) fn is_plain(&self) -> bool {
        self.operation.denial_hash == self.operation.request_hash
            || self.proxied.as_ref().is_some_and(|proxied| proxied.is_fully_declared)
    }

    /// Whether the call's answer or effect depends on the open approvals of other callers.
    pub fn reads_other_approvals(&self) -> bool {
        !self.terms.charges.is_empty() || self.terms.series.is_some()
    }

    /// Whether a pending request for `other`, in the same namespace, counts towards this call's
    /// `max_pending`. In each workspace, every action that the policy lists has its own limit, and
    /// all unlisted actions share one.
    pub fn shares_limit_with(&self, other: &OperationKey) -> bool {
        other.workspace_id == self.operation.workspace_id
            && match &self.terms.listed_actions {
                None => other.action == self.operation.action,
                // `listed_actions` is set only if the call's own action is unlisted.
                Some(listed) => !listed.contains(&other.action),
            }
    }
}

/// All stored state that affects a call. [`evaluate`](super::evaluate) needs a copy that was read
/// under locks; [`answer_without_locks`](super::answer_without_locks) does not.
#[derive(Clone, Debug, Default)]
pub struct RequireInputs {
    /// The approval that this caller consumed with the same idempotency key.
    pub consumed_with_key: Option<Approval>,
    /// The latest denial with the call's denial hash, for any requester.
    pub denial: Option<Approval>,
    /// The open approval for this operation, this requester and this `on_behalf_of`.
    pub open: Option<Approval>,
    /// The approval that the call names.
    pub named: Option<Approval>,
    /// The denial that cancelled `named`.
    pub denial_of_named: Option<Approval>,
    /// The current value of [`Terms::placement`]. It is read only if the call has one.
    pub placement: Placement,
    pub is_workspace_deleted: bool,
    /// A call that was allowed at or before this time cannot be replayed. It is the time when the
    /// workspace was last registered again after a deletion, or the start of a stop that covered
    /// the workspace before the workspace moved, or the end of the database's earlier history.
    pub replay_cutoff: Option<Timestamp>,
    /// The stops that cover one of [`Operation::workspaces`], including resumed ones if
    /// `consumed_with_key` predates them.
    pub stops: Vec<Arc<Stop>>,
    /// The workspace's parent.
    pub parent: Option<WorkspaceId>,
    /// The number of unexpired pending approvals that [share the
    /// limit](Require::shares_limit_with). If there are too few open approvals to reach the limit,
    /// the store skips the exact count and returns the number of all open ones.
    pub pending: u32,
    /// The usage of each budget, in the order of [`Terms::charges`]. A budget whose usage is
    /// missing allows nothing.
    pub usages: Vec<Usage>,
    /// The use of a budget by this caller with the same idempotency key.
    pub allowed_with_key: Option<EarlierUse>,
    /// The [start of the block](crate::approval::budget) that keeps budgets from allowing the
    /// operation. The block may have expired.
    pub block_start: Option<Timestamp>,
    /// For a call with a budget: the start of the latest budget block of any [path
    /// variant](Proxied::other_denial_hashes) of the operation.
    pub variant_block_start: Option<Timestamp>,
    /// For a call with a budget: the latest end of a denial's cooldown for any path variant of the
    /// operation.
    pub variant_cooldown_end: Option<Timestamp>,
    /// Whether the principal has an open over-budget request for any path variant of the operation,
    /// other than `open`. The batch derives this from its approvals.
    pub has_other_request_over_budget: bool,
    /// For a call in a series: the state, such as staleness, that a new request would inherit from
    /// recent requests for the same operation. The batch derives this from its approvals and
    /// series.
    pub continuation: Option<Continuation>,
    /// It is read only for a call whose terms [allow a reviewer](Terms::allows_reviewer).
    pub review_history: Option<ReviewHistory>,
}

impl RequireInputs {
    /// Whether a call that was allowed at the time `allowed` may still get that answer again. If
    /// the workspace was deleted and registered again since, the operation would run on a different
    /// workspace with the same id.
    pub(super) fn can_replay(&self, allowed: Timestamp, now: Timestamp) -> bool {
        now < after(allowed, REPLAY_WINDOW) && self.replay_cutoff.is_none_or(|time| time < allowed)
    }

    /// When the operation became stale.
    pub(super) fn stale_time(&self) -> Option<Timestamp> {
        self.continuation?.stale_time
    }
}

/// The answer to a call. Only `Approved` and `Allowed` permit execution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GateOutcome {
    /// The approval was consumed by this call, or by an earlier one with the same idempotency key.
    Approved {
        approval: Approval,
        /// Whether this replays a lost response.
        replayed: bool,
    },
    /// A budget allows the operation.
    Allowed(Allowance),
    /// A budget has room, but the call asked not to use it. The caller must not execute.
    BudgetHasRoom,
    /// The request waits for a decision.
    Pending { approval: Approval, previous_denial: Option<PreviousDenial> },
    /// The approval is approved, but the call asked not to consume it. The caller must not execute.
    Unused(Approval),
    /// The operation was denied. The cooldown is not over, or the call names the denied approval.
    Denied {
        /// The approval that was denied.
        approval: Approval,
        /// How long the cooldown lasts.
        retry_after: SignedDuration,
    },
}

/// The [denial without a cooldown](Approval::allows_retry) that a request follows. A requester that
/// polls never sees that denial itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreviousDenial {
    pub reason: Text,
    /// Whether the approver only asked for a change.
    pub is_change_requested: bool,
    /// Whether a program gave the denial.
    pub by_reviewer: bool,
}

/// The two variants of [`GateOutcome`] that a lookup may return. Neither permits execution, so
/// finding them needs no locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LookupAnswer {
    Pending { approval: Approval, previous_denial: Option<PreviousDenial> },
    Denied { approval: Approval, retry_after: SignedDuration },
}

impl From<LookupAnswer> for GateOutcome {
    fn from(answer: LookupAnswer) -> Self {
        match answer {
            LookupAnswer::Pending { approval, previous_denial } => {
                Self::Pending { approval, previous_denial }
            }
            LookupAnswer::Denied { approval, retry_after } => {
                Self::Denied { approval, retry_after }
            }
        }
    }
}

//! A call to the gate, the stored state that it depends on, and its answer.

use std::sync::Arc;

use approval_api::{
    digest::RequestHash,
    names::{Alias, IdempotencyKey, Namespace, Text, WorkspaceId},
};
use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::{Allowance, REPLAY_WINDOW};
use crate::approval::{
    Approval, Operation, OperationKey, Proxied, Terms,
    budget::{EarlierUse, Usage},
    series::Continuation,
    stop::Stop,
    transition::after,
    workspace::Placement,
};

/// The approval that a call may consume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consumes {
    /// None. The call only requests approval.
    Nothing,
    /// Any approval for the operation. If there is none, the call requests one.
    #[default]
    Any,
    /// Only this one. If it is closed, no new request is created, because the operation may already
    /// have run.
    Only(Uuid),
    /// None. The call tracks this approval, and creates no new request if it is closed.
    NotYet(Uuid),
}

impl Consumes {
    pub fn new(named: Option<Uuid>, may_consume: bool) -> Self {
        if may_consume {
            named.map_or(Self::Any, Self::Only)
        } else {
            named.map_or(Self::Nothing, Self::NotYet)
        }
    }

    /// Whether the call may consume an approval or use a budget.
    pub fn may_consume(self) -> bool {
        match self {
            Self::Any | Self::Only(_) => true,
            Self::Nothing | Self::NotYet(_) => false,
        }
    }

    /// The approval that the call names.
    pub fn named(self) -> Option<Uuid> {
        match self {
            Self::Only(id) | Self::NotYet(id) => Some(id),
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
    /// The name that the requester's issuer vouches for.
    pub requester_alias: Option<Alias>,
    /// The reason, for approvers to read.
    pub reason: Text,
    /// The idempotency key, which identifies the attempt.
    pub key: Option<IdempotencyKey>,
    /// The approval to consume.
    pub consumes: Consumes,
    /// The current terms of the policy. A new request gets them, and an open one must meet them.
    pub terms: Terms,
}

impl Require {
    /// As in [`Proxied::other_denial_hashes`].
    pub fn other_denial_hashes(&self) -> &[RequestHash] {
        self.proxied.as_ref().map_or(&[], |proxied| &proxied.other_denial_hashes)
    }

    /// As in [`Proxied::may_ignore_case`].
    pub fn may_ignore_case(&self) -> bool {
        self.proxied.as_ref().is_some_and(|proxied| proxied.may_ignore_case)
    }

    /// Whether the backend may take it for an operation with this denial hash.
    pub(crate) fn may_be(&self, denial_hash: &RequestHash) -> bool {
        self.operation.denial_hash == *denial_hash
            || self.other_denial_hashes().contains(denial_hash)
    }

    /// Whether it contains nothing beyond what its denial hash covers. A proxied request with an
    /// unnamed `?dry_run=true` shares the hash of the real one, but its run must not count as a run
    /// of the real one.
    pub(crate) fn is_plain(&self) -> bool {
        self.operation.own_denial_hash().is_none()
            || self.proxied.as_ref().is_some_and(|proxied| proxied.is_fully_declared)
    }

    /// Whether its answer or its effect depends on the open approvals of other callers.
    pub fn reads_other_approvals(&self) -> bool {
        !self.terms.charges.is_empty() || self.terms.series.is_some()
    }

    /// Whether a pending request in its namespace counts towards its `max_pending`.
    pub fn shares_limit_with(&self, other: &OperationKey) -> bool {
        other.workspace_id == self.operation.workspace_id
            && match &self.terms.listed_actions {
                None => other.action == self.operation.action,
                Some(listed) => !listed.contains(&other.action),
            }
    }
}

/// All stored state that affects a call. [`evaluate`](super::evaluate) needs a copy that was read
/// under locks; [`join`](super::join) does not.
#[derive(Clone, Debug, Default)]
pub struct RequireInputs {
    /// The approval that this caller consumed with the same idempotency key.
    pub consumed_with_key: Option<Approval>,
    /// The latest denial of the same operation, for any requester.
    pub denial: Option<Approval>,
    /// The open approval for the same operation.
    pub open: Option<Approval>,
    /// The approval that the call names.
    pub named: Option<Approval>,
    /// The denial that cancelled `named`.
    pub denial_of_named: Option<Approval>,
    /// The current value of [`Terms::placement`]. It is read only if the call has one.
    pub placement: Placement,
    pub is_workspace_deleted: bool,
    /// Attempts that were allowed until then cannot be replayed. It is the workspace's last
    /// revival, or the start of a stop from whose subtree it has moved away.
    pub replay_cutoff: Option<Timestamp>,
    /// The stops that cover one of [`Operation::workspaces`], including resumed ones if
    /// `consumed_with_key` predates them.
    pub stops: Vec<Arc<Stop>>,
    /// The workspace's parent.
    pub parent: Option<WorkspaceId>,
    /// The number of unexpired pending approvals that [share the
    /// limit](Require::shares_limit_with). Well below the limit, the count also includes approved
    /// ones.
    pub pending: u32,
    /// Denials of the same workspace and action in the last 24 hours.
    pub recent_denials: u32,
    /// The usage of each budget in [`Terms::charges`]. A budget without one allows nothing.
    pub usages: Vec<Usage>,
    /// The use of a budget by this caller with the same idempotency key.
    pub allowed_with_key: Option<EarlierUse>,
    /// The [start of the block](crate::approval::budget) that keeps budgets from allowing the
    /// operation. The block may have expired.
    pub block_start: Option<Timestamp>,
    /// For a call with a budget: the latest such start among [`Proxied::other_denial_hashes`].
    pub other_block_start: Option<Timestamp>,
    /// For a call with a budget: the latest end of a denial's cooldown among these hashes.
    pub other_cooldown_end: Option<Timestamp>,
    /// Whether the principal has an open over-budget request for any path variant of the operation,
    /// other than `open`. The batch derives this from its approvals.
    pub has_other_request_over_budget: bool,
    /// The earlier request of the series that a new one would continue. The batch derives this,
    /// too.
    pub continuation: Option<Continuation>,
}

impl RequireInputs {
    /// Whether an attempt that was allowed at some time may still get that answer again. After a
    /// revival, it would run on another workspace of the same id.
    pub(super) fn can_replay(&self, allowed: Timestamp, now: Timestamp) -> bool {
        now < after(allowed, REPLAY_WINDOW) && self.replay_cutoff.is_none_or(|time| time < allowed)
    }

    /// When the operation became stale.
    pub(super) fn stale_time(&self) -> Option<Timestamp> {
        self.continuation?.stale_time
    }
}

/// The answer to a call. A caller may execute on `Approved` and `Allowed` only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GateOutcome {
    /// The approval was consumed for this attempt.
    Approved {
        approval: Approval,
        /// Whether this replays a lost response.
        replayed: bool,
    },
    /// A budget allows the operation.
    Allowed(Allowance),
    /// The request waits for a decision.
    Pending {
        approval: Approval,
        /// The reason of the [denial without a cooldown](Approval::allows_retry) that the request
        /// follows. A requester that polls never sees that denial itself.
        previous_denial: Option<Text>,
    },
    /// There is an approval, and the call consumes nothing.
    Unused(Approval),
    /// The operation was denied. The cooldown is not over, or the call names the denied approval.
    Denied {
        /// The approval that was denied.
        approval: Approval,
        /// How long the cooldown lasts.
        retry_after: SignedDuration,
    },
}

/// The answer to a call that changes nothing. It cannot allow anything, so it needs no locks. The
/// variants are those of [`GateOutcome`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Joined {
    Pending { approval: Approval, previous_denial: Option<Text> },
    Denied { approval: Approval, retry_after: SignedDuration },
}

impl From<Joined> for GateOutcome {
    fn from(joined: Joined) -> Self {
        match joined {
            Joined::Pending { approval, previous_denial } => {
                Self::Pending { approval, previous_denial }
            }
            Joined::Denied { approval, retry_after } => Self::Denied { approval, retry_after },
        }
    }
}

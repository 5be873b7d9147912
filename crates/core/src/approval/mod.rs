//! Approvals: one request for human approval each, from creation to final state.
//!
//! These types and [`batch::decide`], with the modules that it calls, are the rules. They do no I/O
//! and read no clock.

use std::sync::Arc;

use approval_api::{
    digest::{Context, RequestHash},
    names::{Action, Alias, IdempotencyKey, Namespace, OnBehalfOf, Principal, Text, WorkspaceId},
};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub mod batch;
pub mod budget;
pub mod case_fold;
mod closing;
pub mod deadlines;
mod event;
pub mod gate;
pub mod people;
pub mod period;
pub mod quorum;
pub mod series;
pub mod stop;
pub mod transition;
pub mod workspace;

#[cfg(test)]
mod model_tests;

pub use closing::Closing;
pub use event::{Entry, EntryKind, Event, EventKind};

macro_rules! string_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$variant_doc])* #[serde(rename = $word)] $variant),+
        }

        impl $name {
            /// Every value, in the order of the API.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// The name in the API and in the database.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word),+
                }
            }

            /// Parses the name. An unknown name is an error, never a default.
            pub fn parse(word: &str) -> Result<Self, String> {
                match word {
                    $($word => Ok(Self::$variant),)+
                    _ => Err(format!("{word:?} is not a valid {}", stringify!($name))),
                }
            }
        }
    };
}

use string_enum;

string_enum!(
    /// The state of an approval. The first two are open, all others final.
    State {
        /// Waiting for approvers.
        Pending = "PENDING",
        /// Approved and not yet consumed.
        Approved = "APPROVED",
        /// Denied by an approver.
        Denied = "DENIED",
        /// Consumed, once, by its operation.
        Consumed = "CONSUMED",
        /// Its time ran out, undecided or unused.
        Expired = "EXPIRED",
        /// Withdrawn by its requester, undecided or unused.
        Withdrawn = "WITHDRAWN",
        /// Revoked before it was consumed.
        Revoked = "REVOKED",
        /// Cancelled by a stop or a restore, undecided or unused.
        Cancelled = "CANCELLED",
    }
);

string_enum!(
    /// An approver's decision.
    Decision {
        /// The operation may run once.
        Approve = "APPROVE",
        /// The operation must not run.
        Deny = "DENY",
    }
);

string_enum!(
    /// The result of an operation that consumed its approval.
    OperationResult {
        /// It completed.
        Succeeded = "SUCCEEDED",
        /// It failed.
        Failed = "FAILED",
        /// The caller does not know.
        Unknown = "UNKNOWN",
    }
);

impl State {
    /// The state as people read it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Approved => "approved",
            Self::Denied => "denied",
            Self::Consumed => "used",
            Self::Expired => "expired",
            Self::Withdrawn => "withdrawn",
            Self::Revoked => "revoked",
            Self::Cancelled => "cancelled",
        }
    }

    /// Whether the approval can still change state.
    pub fn is_open(self) -> bool {
        match self {
            Self::Pending | Self::Approved => true,
            Self::Denied
            | Self::Consumed
            | Self::Expired
            | Self::Withdrawn
            | Self::Revoked
            | Self::Cancelled => false,
        }
    }
}

/// An operation and its requester. An approval for one operation never authorises another.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Operation {
    /// The workspace it acts in.
    pub workspace_id: WorkspaceId,
    pub action: Action,
    pub context: Context,
    /// Binds workspace, action and context together.
    pub request_hash: RequestHash,
    /// A denial applies to all operations with this hash. It equals the request hash except for
    /// proxied requests, where two spellings of one request have different contexts.
    pub denial_hash: RequestHash,
    /// For a proxied request: whether its route names every part of the request. If not, no case in
    /// the policy can allow it.
    pub is_fully_declared: bool,
    /// For a proxied request: whether the backend could interpret its path as a different operation
    /// than the context describes. If so, no case applies, not even one with a smaller quorum.
    pub is_ambiguous: bool,
    /// For a proxied request: other workspaces that the backend may act on, such as `w1` for `W1`
    /// or `w1.json`. Not stored.
    pub other_workspaces: Vec<WorkspaceId>,
    /// For a proxied request whose sender spells the workspace: the backend may ignore its case, so
    /// a stop of `Acme` applies to `acme`. Not stored.
    pub may_ignore_case: bool,
    /// The denial hashes of such other spellings. No budget allows the operation while one of them
    /// is denied or blocked. Not stored.
    pub other_denial_hashes: Vec<RequestHash>,
    /// The calling principal.
    pub requested_by: Principal,
    /// The person or agent it acts for.
    pub on_behalf_of: Option<OnBehalfOf>,
}

impl Operation {
    /// Creates an operation and computes its hash.
    pub fn new(
        workspace_id: WorkspaceId,
        action: Action,
        context: Context,
        requested_by: Principal,
        on_behalf_of: Option<OnBehalfOf>,
    ) -> Self {
        let request_hash = RequestHash::of(&workspace_id, &action, &context);
        let denial_hash = request_hash;
        Self {
            workspace_id,
            action,
            context,
            request_hash,
            denial_hash,
            is_fully_declared: false,
            is_ambiguous: false,
            other_workspaces: Vec::new(),
            may_ignore_case: false,
            other_denial_hashes: Vec::new(),
            requested_by,
            on_behalf_of,
        }
    }

    /// The workspaces whose stops refuse it: its own first, then the other spellings.
    pub fn workspaces(&self) -> impl Iterator<Item = &WorkspaceId> {
        [&self.workspace_id].into_iter().chain(&self.other_workspaces)
    }

    /// Whether the backend may take it for an operation with this denial hash.
    pub fn may_be(&self, denial_hash: &RequestHash) -> bool {
        self.denial_hash == *denial_hash || self.other_denial_hashes.contains(denial_hash)
    }

    /// The denial hash, if it differs from the request hash.
    pub fn own_denial_hash(&self) -> Option<&RequestHash> {
        Some(&self.denial_hash).filter(|hash| **hash != self.request_hash)
    }

    /// Whether it contains nothing beyond what its denial hash covers. A proxied request with an
    /// unnamed `?dry_run=true` shares the hash of the real one, but its run must not count as a run
    /// of the real one.
    pub fn is_plain(&self) -> bool {
        self.is_fully_declared || self.own_denial_hash().is_none()
    }

    /// Whether the two are the same operation.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.request_hash == other.request_hash && self.key() == other.key()
    }

    /// Identifies the operation. At most one approval is open for it.
    pub fn key(&self) -> OperationKey {
        OperationKey {
            workspace_id: self.workspace_id.clone(),
            action: self.action.clone(),
            request_hash: self.request_hash,
            requested_by: self.requested_by.clone(),
            on_behalf_of: self.on_behalf_of.clone(),
        }
    }
}

/// The identity of an operation within its namespace.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OperationKey {
    workspace_id: WorkspaceId,
    action: Action,
    request_hash: RequestHash,
    requested_by: Principal,
    on_behalf_of: Option<OnBehalfOf>,
}

/// The terms of a request, which the policy sets when it is created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Terms {
    /// Distinct approvers needed; at least 1.
    pub approvals_required: u32,
    /// Groups that must each provide at least one approval.
    pub approvers_from: Arc<[Principal]>,
    /// The condition that set these terms, or `None` for the action's own terms.
    pub condition: Option<Arc<str>>,
    /// How long a request may wait for a decision.
    pub pending_ttl: SignedDuration,
    /// How long an approval may stay unused.
    pub approved_ttl: SignedDuration,
    /// How long the same request is refused after a denial.
    pub deny_cooldown: SignedDuration,
    /// When a pending request escalates to the next ancestor: ascending offsets from its creation.
    pub escalate_after: Arc<[SignedDuration]>,
    /// Maximum number of pending approvals in the workspace.
    pub max_pending: u32,
    /// Whether the person in `on_behalf_of` may approve.
    pub self_approval: bool,
    /// The budgets that can allow the operation without a request, in the order of their cases.
    pub charges: Vec<budget::Charge>,
    /// `None`: the action has no `series_key`.
    pub series: Option<Arc<series::Membership>>,
    /// SHA-256 (hex) of the policy.
    pub policy_digest: Arc<str>,
}

/// The part of an approval that never changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// A UUIDv7, generated from the database's clock.
    pub id: Uuid,
    pub namespace: Namespace,
    pub operation: Operation,
    /// The name that the requester's issuer vouches for.
    pub requester_alias: Option<Alias>,
    pub reason: Text,
    /// Distinct approvers needed; at least 1.
    pub approvals_required: u32,
    /// Groups that must each provide at least one approval.
    pub approvers_from: Arc<[Principal]>,
    /// The policy condition that set the terms, or `None` for the action's own terms.
    pub condition: Option<Arc<str>>,
    /// How long the approval may stay unused.
    pub approved_ttl: SignedDuration,
    /// How long the same request is refused after a denial.
    pub deny_cooldown: SignedDuration,
    /// When it escalates to the next ancestor while pending: ascending offsets from its creation.
    pub escalate_after: Arc<[SignedDuration]>,
    /// Whether the person in `on_behalf_of` may approve.
    pub self_approval: bool,
    /// SHA-256 (hex) of the policy under which it was requested.
    pub policy_digest: Arc<str>,
    /// Denials of the same workspace and action in the 24 hours before.
    pub recent_denials: u32,
    /// Identifies its [`series`]. `None`: its action has no `series_key`.
    pub series: Option<RequestHash>,
    /// In a series: when the operation was first requested, if this request continues an earlier
    /// one.
    pub first_request_time: Option<Timestamp>,
    /// Why no budget has allowed it. `None`: it has no budget.
    pub excess: Option<Box<budget::Excess>>,
    pub create_time: Timestamp,
}

/// The part of an approval that changes. Events record all of it, except the consumer's key and the
/// time of the next escalation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ApprovalStatus {
    pub state: State,
    /// The number of events so far.
    pub version: u32,
    /// One verdict for each approver, oldest first.
    pub verdicts: Vec<Verdict>,
    /// Additional distinct reasons that the requester gave, oldest first.
    pub additional_reasons: Vec<Text>,
    /// When it expires. Closed approvals keep the time at which they would have expired.
    pub expire_time: Timestamp,
    /// When it was approved or denied.
    pub decide_time: Option<Timestamp>,
    pub consumption: Option<Consumption>,
    /// Once denied: until when the same request is refused.
    pub cooldown_end: Option<Timestamp>,
    /// The operation's result, if it was reported.
    pub result: Option<OperationResult>,
    /// How it expired, or was withdrawn, revoked or cancelled. [`Approval::closing`] has this for
    /// all closed approvals.
    pub closing: Option<Box<Closing>>,
    /// The last workspace it was escalated to: an ancestor, or its own if that has none.
    pub escalated_to: Option<WorkspaceId>,
    /// While pending: the time of the next escalation.
    pub escalate_time: Option<Timestamp>,
    /// The [time of the run](series::Run::time) that made it stale. Never cleared.
    pub stale_time: Option<Timestamp>,
}

impl ApprovalStatus {
    /// A pending request before its first event.
    pub(crate) fn new(expire_time: Timestamp, escalate_time: Option<Timestamp>) -> Self {
        Self {
            state: State::Pending,
            version: 0,
            verdicts: Vec::new(),
            additional_reasons: Vec::new(),
            expire_time,
            decide_time: None,
            consumption: None,
            cooldown_end: None,
            result: None,
            closing: None,
            escalated_to: None,
            escalate_time,
            stale_time: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Consumption {
    pub time: Timestamp,
    pub by: Principal,
    /// The idempotency key, if the caller sent one.
    pub key: Option<IdempotencyKey>,
}

/// One approver's verdict.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Verdict {
    pub approver: Principal,
    /// The name that the approver's issuer vouches for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias: Option<Alias>,
    pub decision: Decision,
    pub reason: Text,
    pub time: Timestamp,
    /// Why the approver could decide: the approval's workspace, its parent and so on, up to the
    /// workspace that the role names. Empty if the role is for all workspaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub path: Vec<WorkspaceId>,
    /// The required groups that the approver belongs to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Principal>,
}

/// Identifies an approval. Never use the id alone, because anyone can send an id from another
/// namespace.
pub type ApprovalKey = (Namespace, Uuid);

/// One request for human approval, from creation to final state. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Approval {
    /// The part that never changes.
    pub request: Arc<Request>,
    /// The part that changes.
    pub status: ApprovalStatus,
    /// The last run of its series when it was read. Only an open approval has one, and the gate
    /// does not read it.
    pub last_run: Option<Arc<series::Run>>,
    /// When a backup was restored, if its series has had no run since, so that later runs than
    /// `last_run` may be lost. Only reads of a pending approval have it, and no rule depends on it.
    pub restore_time: Option<Timestamp>,
    /// The reason of the [denial without a cooldown](Self::allows_retry) that this request follows.
    /// Only the gate's answer has it: a requester that polls never sees that denial itself.
    pub previous_denial: Option<Text>,
    /// When the schema's owner erased its names, reasons and context.
    pub erase_time: Option<Timestamp>,
    /// Only for display: no rule reads it, and a batch does not load it.
    pub follow_up: Option<Box<FollowUp>>,
}

/// The last event after an approval's final state: a report of its result, or the lifting of its
/// denial.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize)]
pub struct FollowUp {
    pub actor: Principal,
    pub time: Timestamp,
    pub note: Option<Text>,
}

impl Approval {
    pub fn id(&self) -> Uuid {
        self.request.id
    }

    pub fn key(&self) -> ApprovalKey {
        (self.request.namespace.clone(), self.request.id)
    }

    pub fn state(&self) -> State {
        self.status.state
    }

    /// Whether it was denied without a cooldown.
    pub fn allows_retry(&self) -> bool {
        self.state() == State::Denied && self.status.cooldown_end == self.status.decide_time
    }

    /// The total length of its free-text fields, in bytes.
    pub fn text_bytes(&self) -> usize {
        let (request, status) = (&self.request, &self.status);
        let verdicts = status.verdicts.iter().map(|verdict| &verdict.reason);
        let reasons = status.additional_reasons.iter().chain(verdicts).chain([&request.reason]);
        let reasons: usize = reasons.map(|reason| reason.as_str().len()).sum();
        request.operation.context.as_str().len() + reasons
    }

    /// Whether its time ran out while it was open.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.state().is_open() && self.status.expire_time <= now
    }
}

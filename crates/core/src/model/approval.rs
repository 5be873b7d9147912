//! An approval: one request for human approval, from creation to final state.

use std::sync::Arc;

use approval_api::names::{Action, Alias, IdempotencyKey, Namespace, Principal, Text, WorkspaceId};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    actor::{Actor, ClaimedNames},
    budget::{Charge, Excess},
    cancellation::CancelCause,
    operation::Operation,
    required_groups::has_more_places,
    series::{Membership, SeriesHash},
    signature::Signature,
    state::{Decision, OperationResult, State},
    violation::Violation,
    workspace::{Placement, Tags},
};

/// The terms of a request, which the policy sets when it is created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Terms {
    /// Distinct approvers needed; at least 1.
    pub approvals_required: u32,
    /// Each entry needs a different approver from that group, so a group can occur twice.
    pub approvers_from: Arc<[Principal]>,
    /// The condition that set these terms, or `None` for the action's own terms.
    pub condition: Option<Arc<str>>,
    /// How long a request may wait for a decision.
    pub pending_ttl: SignedDuration,
    /// How long an approval may stay unused.
    pub approved_ttl: SignedDuration,
    /// How long after a denial calls for the same operation are answered with that denial.
    pub deny_cooldown: SignedDuration,
    /// When a pending request escalates to the next ancestor: ascending offsets from its creation.
    pub escalate_after: Arc<[SignedDuration]>,
    /// Maximum number of pending approvals of the action in the workspace.
    pub max_pending: u32,
    /// For an unlisted action: the names of all listed actions. The pending requests of all
    /// unlisted actions count against one `max_pending`, because requesters can invent action
    /// names. `None` for a listed action.
    pub listed_actions: Option<Arc<[Action]>>,
    /// Why the policy refuses the operation. If set, no call requests or uses an approval.
    pub refusal: Option<String>,
    /// The fields of the context that hold secrets. If there are any, the call may use an existing
    /// approval, but must not store the context in a new request or a use of a budget.
    pub secret_fields: Vec<Violation>,
    /// The workspace's placement, if these terms or the caller's role depend on it. The gate checks
    /// that it has not changed.
    pub placement: Option<Arc<Placement>>,
    /// Whether the person in `on_behalf_of` may approve.
    pub self_approval: bool,
    /// Whether each decision needs a fresh login or a passkey: the policy's `confirm`.
    pub needs_confirmation: bool,
    /// Whether the case has `reviewer = true`. A request gets [`Request::is_reviewable`] only then.
    pub allows_reviewer: bool,
    /// The budgets that can allow the operation without a request, in the order of their cases.
    pub charges: Vec<Charge>,
    /// `None`: the action has no `series_key`.
    pub series: Option<Arc<Membership>>,
    /// SHA-256 (hex) of the policy.
    pub policy_digest: Arc<str>,
    /// Becomes [`Operation::display_digest`].
    pub display_digest: Option<Arc<str>>,
}

impl Terms {
    /// Whether these terms are stricter than the request's in at least one respect: a higher
    /// quorum, more approvers from any group, no self-approval, a confirmation, or no reviewer.
    /// They may be weaker in others.
    pub fn are_stricter_than(&self, request: &Request) -> bool {
        request.approvals_required < self.approvals_required
            || has_more_places(&self.approvers_from, &request.approvers_from)
            || request.self_approval && !self.self_approval
            || self.needs_confirmation && request.needs_confirmation == Some(false)
            || request.is_reviewable && !self.allows_reviewer
    }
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
    /// The names that the requester's token claimed.
    pub requester_names: ClaimedNames,
    pub reason: Text,
    /// Distinct approvers needed; at least 1.
    pub approvals_required: u32,
    /// Each entry needs a different approver from that group, so a group can occur twice.
    pub approvers_from: Arc<[Principal]>,
    /// The tags of [`Terms::placement`], for receipts. Empty if the request did not depend on it.
    pub tags: Tags,
    /// The policy condition that set the terms, or `None` for the action's own terms.
    pub condition: Option<Arc<str>>,
    /// How long the approval may stay unused.
    pub approved_ttl: SignedDuration,
    /// How long after a denial calls for the same operation are answered with that denial.
    pub deny_cooldown: SignedDuration,
    /// When it escalates to the next ancestor while pending: ascending offsets from its creation.
    pub escalate_after: Arc<[SignedDuration]>,
    /// Whether the person in `on_behalf_of` may approve.
    pub self_approval: bool,
    /// As in [`Terms::needs_confirmation`]. `None` if version 0.1.0 recorded the request, which
    /// then satisfies either setting.
    pub needs_confirmation: Option<bool>,
    /// Whether a [reviewer](crate::approval::review) may decide it.
    pub is_reviewable: bool,
    /// SHA-256 (hex) of the policy under which it was requested.
    pub policy_digest: Arc<str>,
    /// `None` if the action has no `series_key`.
    pub series: Option<SeriesHash>,
    /// In a series: when the operation was first requested, if this request continues an earlier
    /// request for the same operation, such as one that recently expired.
    pub first_request_time: Option<Timestamp>,
    /// Why no budget has allowed the operation, such as an exceeded limit. `None` if no budget
    /// applies.
    pub excess: Option<Box<Excess>>,
    pub create_time: Timestamp,
}

impl Request {
    /// The calling principal, with the other names in its credential.
    pub fn requester(&self) -> Actor {
        Actor {
            principal: self.operation.requested_by.clone(),
            alias: self.requester_alias.clone(),
            claimed_names: self.requester_names.clone(),
        }
    }
}

/// The part of an approval that changes. Events record all of it, except the consumer's key, the
/// approvers' claimed names and the time of the next escalation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ApprovalStatus {
    pub state: State,
    /// The number of events so far.
    pub version: u32,
    /// One verdict for each approver, oldest first.
    pub verdicts: Vec<Verdict>,
    /// When it expires. Closed approvals keep the time at which they would have expired.
    pub expire_time: Timestamp,
    /// When it was approved or denied.
    pub decide_time: Option<Timestamp>,
    pub consumption: Option<Consumption>,
    /// Once denied: until when calls for the same operation are answered with this denial.
    pub cooldown_end: Option<Timestamp>,
    /// The operation's result, if it was reported.
    pub result: Option<OperationResult>,
    /// Set only if the approval has expired, or was withdrawn, revoked or cancelled. The method
    /// [`Approval::closing`] also covers denied and consumed approvals.
    pub closing: Option<Box<Closing>>,
    /// The workspace of the latest escalation: an ancestor, or the approval's own workspace if that
    /// workspace has no parent.
    pub escalated_to: Option<WorkspaceId>,
    /// While pending: the time of the next escalation.
    pub escalate_time: Option<Timestamp>,
    /// The [time of the run](super::series::Run::time) that made it stale. Never cleared.
    pub stale_time: Option<Timestamp>,
}

impl ApprovalStatus {
    /// A pending request before its first event.
    pub(crate) fn new(expire_time: Timestamp, escalate_time: Option<Timestamp>) -> Self {
        Self {
            state: State::Pending,
            version: 0,
            verdicts: Vec::new(),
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

    /// Whether its time ran out while it was open.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.state.is_open() && self.expire_time <= now
    }

    /// Why it was cancelled, if it was.
    pub fn cancellation(&self) -> Option<CancelCause> {
        self.closing.as_ref()?.cancellation
    }

    /// Whether it was approved, and then revoked or cancelled.
    pub fn was_overturned(&self) -> bool {
        matches!(self.state, State::Revoked | State::Cancelled) && self.decide_time.is_some()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Consumption {
    pub time: Timestamp,
    pub by: Principal,
    /// The idempotency key, if the caller sent one.
    pub key: Option<IdempotencyKey>,
}

/// How an approval was closed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Closing {
    pub time: Timestamp,
    /// The principal that closed it, or `None` for the authority itself.
    pub by: Option<Principal>,
    /// The name that the principal's issuer vouched for. `None` after a use or a withdrawal.
    pub alias: Option<Alias>,
    /// The reason given by the principal that closed the approval.
    pub reason: Option<Text>,
    /// Set if it was cancelled.
    pub cancellation: Option<CancelCause>,
}

/// One approver's verdict.
///
/// A new field must be omitted when it is empty, because a stored verdict must serialise
/// identically after it is read. The schema refuses any change to a decided approval's verdicts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Verdict {
    pub approver: Principal,
    /// The name that the approver's issuer vouches for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias: Option<Alias>,
    /// The names that the approver's token claimed. They are stored beside the verdicts, because a
    /// server of version 0.1.0 would drop them when it writes the verdicts back.
    #[serde(skip)]
    pub claimed_names: ClaimedNames,
    pub decision: Decision,
    /// Whether a denial only asks for a change, and so has no cooldown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_retry: bool,
    /// Whether a program with the role `reviewer` gave it, and not a person.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_reviewer: bool,
    pub reason: Text,
    pub time: Timestamp,
    /// Where the approver has their role: in the approval's workspace, or else in the nearest
    /// ancestor in which they have it. `None` if the role is for all workspaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_workspace: Option<WorkspaceId>,
    /// The required groups that the approver belongs to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Principal>,
    /// The passkey of the approver's session, plus the passkey that signed the verdict if it is a
    /// different one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passkeys: Vec<Uuid>,
    /// Set if the approver confirmed it with a passkey.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<Box<Signature>>,
}

impl Verdict {
    fn text_bytes(&self) -> usize {
        let signed = self.signature.as_deref().map_or(0, |signature| {
            signature.statement.len() + signature.assertion.client_data_json.0.len()
        });
        let groups: usize = self.groups.iter().map(|group| group.as_str().len()).sum();
        self.reason.as_str().len() + groups + signed
    }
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
    /// Additional distinct reasons that the requester gave, oldest first.
    pub additional_reasons: Vec<Text>,
    /// When an operator erased this approval's names, reasons and context.
    pub erase_time: Option<Timestamp>,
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

    /// Whether its denial only asked for a change.
    pub fn is_change_requested(&self) -> bool {
        self.status.verdicts.last().is_some_and(|verdict| verdict.allow_retry)
    }

    /// Whether a program approved or denied it. A reviewer's verdict always decides a request.
    pub fn is_decided_by_reviewer(&self) -> bool {
        self.status.verdicts.last().is_some_and(|verdict| verdict.by_reviewer)
    }

    /// The total length of its context, reasons, signatures and verdicts' groups, in bytes.
    pub fn text_bytes(&self) -> usize {
        let request = &self.request;
        let reasons = self.additional_reasons.iter().chain([&request.reason]);
        let reasons: usize = reasons.map(|reason| reason.as_str().len()).sum();
        let verdicts: usize = self.status.verdicts.iter().map(Verdict::text_bytes).sum();
        request.operation.context.as_str().len() + reasons + verdicts
    }

    /// Whether its time ran out while it was open.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.status.has_expired(now)
    }

    /// The actor, time and reason of its closing. None while it is open.
    pub fn closing(&self) -> Option<Closing> {
        match self.state() {
            State::Pending | State::Approved => None,
            State::Denied => self.status.verdicts.last().map(|denial| Closing {
                time: denial.time,
                by: Some(denial.approver.clone()),
                alias: denial.alias.clone(),
                reason: Some(denial.reason.clone()),
                cancellation: None,
            }),
            State::Consumed => self.status.consumption.as_ref().map(|consumption| Closing {
                time: consumption.time,
                by: Some(consumption.by.clone()),
                alias: None,
                reason: None,
                cancellation: None,
            }),
            State::Expired | State::Withdrawn | State::Revoked | State::Cancelled => {
                self.status.closing.as_deref().cloned()
            }
        }
    }

    /// Why it was cancelled, if it was.
    pub fn cancellation(&self) -> Option<CancelCause> {
        self.status.cancellation()
    }
}

//! The record of a run: every call with its response, and the final content of the database.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use approval_core::approval::{Decision, EventKind, OperationResult, State};
use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

/// The record of a run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The calls, in no order.
    pub calls: Vec<Call>,
    /// The log, by revision.
    pub events: Vec<Event>,
    /// Every approval as it was at the end.
    pub rows: Vec<Row>,
    /// The events `BUDGET_USED`, by revision.
    pub uses: Vec<Use>,
    pub stops: Vec<Stop>,
    /// The changes of the tree, by revision.
    pub tree_changes: Vec<TreeChange>,
    pub terms: Terms,
    /// When all servers required two approvers for every action, and allowed no self-approval. The
    /// clock is that of the calls.
    pub strict_periods: Vec<Range<Duration>>,
}

/// A workspace was registered, moved, revived or deleted.
#[derive(Clone, Debug, Default)]
pub struct TreeChange {
    pub workspace: String,
    pub parent: Option<String>,
    pub is_deletion: bool,
    pub time: Timestamp,
}

/// The use of a budget.
#[derive(Clone, Debug)]
pub struct Use {
    pub by: String,
    pub key: Option<String>,
    pub time: Timestamp,
    /// As [`Operation::request`].
    pub request: [String; 3],
    /// The revision of the last event of an approval before it.
    pub after: i64,
}

/// A stop of a workspace without children.
#[derive(Clone, Debug)]
pub struct Stop {
    pub workspace: String,
    pub by: String,
    pub time: Timestamp,
    pub resume_time: Option<Timestamp>,
}

/// The policy of the run.
#[derive(Clone, Debug, Default)]
pub struct Terms {
    /// The lowest quorum of each action.
    pub quorums: BTreeMap<String, usize>,
    pub pending_ttl: SignedDuration,
    pub approved_ttl: SignedDuration,
    pub deny_cooldown: SignedDuration,
    pub max_pending: usize,
    /// How many calls the budget allows within which time.
    pub budget: (usize, SignedDuration),
    /// The actions whose operations in a workspace form a series.
    pub series: Vec<String>,
}

/// A call, with the times just before it and just after its response, on one clock for all clients.
#[derive(Clone, Debug)]
pub struct Call {
    pub began: Duration,
    pub ended: Duration,
    /// The principal.
    pub by: String,
    pub ask: Ask,
    pub answer: Answer,
}

impl Call {
    pub fn is_acknowledged_write(&self) -> bool {
        matches!(self.answer, Answer::Done(_) | Answer::LetThrough { replayed: false, .. })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Ask {
    Require { operation: Operation, key: Option<String> },
    Decide { approval: Uuid, decision: Decision },
    Withdraw { approval: Uuid },
    Revoke { approval: Uuid },
    Lift { approval: Uuid },
    Report { approval: Uuid, result: OperationResult },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    LetThrough {
        seen: Seen,
        replayed: bool,
    },
    /// Within the budget.
    Allowed {
        replayed: bool,
    },
    /// Pending or denied.
    Held(Seen),
    /// A command on an approval succeeded.
    Done(Seen),
    /// Nothing changed. The text is the reason.
    Refused(String),
    /// The call may have succeeded or not.
    Unknown,
}

/// An approval as a response shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    pub approval: Uuid,
    pub version: u32,
    pub state: State,
}

/// The operation that an approval is for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Operation {
    pub workspace: String,
    pub action: String,
    /// The context in canonical form.
    pub context: String,
    pub requested_by: String,
    /// Empty if the requester acts for itself.
    pub on_behalf_of: String,
}

#[derive(Clone, Debug)]
pub struct Event {
    pub revision: i64,
    pub kind: EventKind,
    pub approval: Uuid,
    pub version: u32,
    pub state: State,
    pub expire_time: Timestamp,
    pub result: Option<OperationResult>,
    pub actor: Option<String>,
    pub time: Timestamp,
    pub is_stale: bool,
}

#[derive(Clone, Debug)]
pub struct Row {
    pub id: Uuid,
    pub operation: Operation,
    pub state: State,
    pub version: u32,
    pub result: Option<OperationResult>,
    pub consumed_key: Option<String>,
    pub is_over_budget: bool,
    pub approvals_required: usize,
    pub self_approval: bool,
}

impl Event {
    /// Every other cancellation in a run has an actor.
    pub fn is_caused_by_policy(&self) -> bool {
        self.kind == EventKind::Cancelled && self.actor.is_none()
    }
}

impl Operation {
    /// The part that a denial applies to, whoever asks.
    pub fn request(&self) -> [&str; 3] {
        [&self.workspace, &self.action, &self.context]
    }

    /// Whether the principal requested it, or somebody acted for the principal.
    pub fn is_asked_for_by(&self, principal: &str) -> bool {
        let (_, subject) = principal.split_once(':').unwrap();
        self.requested_by == principal
            || self.on_behalf_of == principal
            || self.on_behalf_of == subject
    }
}

impl Answer {
    pub fn seen(&self) -> Option<Seen> {
        match self {
            Self::LetThrough { seen, .. } | Self::Held(seen) | Self::Done(seen) => Some(*seen),
            Self::Allowed { .. } | Self::Refused(_) | Self::Unknown => None,
        }
    }
}

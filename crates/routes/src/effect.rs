//! The policy's effect on the requests that match a route or a tool.

use std::collections::{BTreeMap, BTreeSet};

use approval_api::names::{Action, BackendName, Namespace, Text};

use crate::{Cause, Refusal, Source, Wait};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// `allow = true`: the request passes without an approval.
    Allow,
    /// `action = "name"`: the gate decides.
    Gate(Box<GateRule>),
    /// `refuse = "why"`: nobody is asked.
    Refuse(RefuseRule),
}

impl Effect {
    /// Whether requests are gated or refused.
    pub fn is_guarded(&self) -> bool {
        match self {
            Self::Allow => false,
            Self::Gate(_) | Self::Refuse(_) => true,
        }
    }

    /// Whether requests are gated or refused even in observe mode.
    pub(crate) fn is_enforced(&self) -> bool {
        match self {
            Self::Allow => false,
            Self::Gate(rule) => rule.enforce,
            Self::Refuse(rule) => rule.enforce,
        }
    }

    /// `None` does not mean that requests are allowed. To decide that, match on the effect.
    pub fn gate_rule(&self) -> Option<&GateRule> {
        match self {
            Self::Gate(rule) => Some(rule),
            Self::Allow | Self::Refuse(_) => None,
        }
    }

    pub fn refuse_rule(&self) -> Option<&RefuseRule> {
        match self {
            Self::Refuse(rule) => Some(rule),
            Self::Allow | Self::Gate(_) => None,
        }
    }
}

/// How a request becomes an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GateRule {
    pub action: Action,
    /// An approval is valid only for this backend, but denials and budgets apply across backends.
    pub backend: BackendName,
    pub namespace: Namespace,
    pub workspace_id: Source,
    /// Fields for approvers to read.
    pub context: BTreeMap<String, Source>,
    /// The fields of `context` that the action declares as numbers.
    pub numbers: BTreeSet<String>,
    /// The fields that identify the action's series.
    pub series_fields: Vec<String>,
    /// The requester's reason. An approval does not cover it.
    pub reason: Option<Source>,
    /// Whether the action requires one.
    pub require_reason: bool,
    /// Whether the action has conditions under which it is refused.
    pub has_refusals: bool,
    /// The values that an approval does not cover.
    pub ignore: Vec<Source>,
    /// The values that an approval covers but that are never shown.
    pub redact: Vec<Source>,
    /// The names of fields that are hidden wherever they occur, besides the usual ones.
    pub secret_fields: Vec<String>,
    /// Zero for a tool. It does not affect an approval's terms.
    pub wait: Wait,
    /// Whether the backend recognises a repeated `Idempotency-Key` itself.
    pub idempotent: bool,
    /// Whether it is gated even if its backend is only observed.
    pub enforce: bool,
}

/// `refuse = "why"` on a route or a tool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefuseRule {
    /// The explanation that the sender reads. Never blank.
    pub reason: Text,
    /// Whether it applies even if its backend is only observed.
    pub enforce: bool,
}

impl RefuseRule {
    pub(crate) fn refusal(&self) -> Refusal {
        Refusal::new(Cause::Policy, self.reason.to_string())
    }
}

//! Budgets and their uses.

use approval_api::{
    digest::Context,
    names::{Action, IdempotencyKey, OnBehalfOf, Principal, Text, WorkspaceId},
};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::Uuid;

use super::{amount::Amount, operation::Operation};

/// The limits of one principal, over all workspaces of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Budget {
    /// Cases with the same name share a total.
    pub name: String,
    /// The maximum total amount. `None`: only calls are counted.
    pub max_sum: Option<Amount>,
    /// The maximum number of calls.
    pub max_calls: u32,
    /// How long each use counts.
    pub window: SignedDuration,
}

/// What an operation costs in one budget.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Charge {
    pub budget: Budget,
    /// 0 if only calls count.
    pub amount: Amount,
}

/// The uses of a budget that still count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Their sum.
    pub sum: Amount,
    /// Their number.
    pub calls: u32,
    /// The time of the oldest.
    pub since: Option<Timestamp>,
    /// When a backup was restored, if that was within the window. Uses since the backup are lost.
    pub restore_time: Option<Timestamp>,
}

/// The reason why a budget does not allow an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExcessCause {
    /// [`Budget::max_sum`].
    Sum,
    /// [`Budget::max_calls`].
    Calls,
    /// The budget counts as used up after a restore.
    Restore,
    /// The operation was denied, revoked or cancelled by a stop.
    Blocked,
    /// The principal has another over-budget request for the operation.
    OpenRequest,
    /// The operation is [stale](crate::approval::series).
    Stale,
}

/// Why an operation exceeds its budget, for approvers to read.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Excess {
    pub budget: String,
    /// If it is a limit, the three amounts are in its unit.
    pub cause: ExcessCause,
    /// The total so far.
    pub used: Amount,
    /// The maximum total.
    pub max_total: Amount,
    /// The amount of this operation.
    pub amount: Amount,
    /// The time of the oldest use, or of the restore. `None`: nothing is used.
    pub since: Option<Timestamp>,
}

/// The event `BUDGET_USED`: an operation has used a budget.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BudgetUseEvent {
    pub workspace_id: WorkspaceId,
    /// The principal whose budget was charged.
    pub actor: Principal,
    /// The person or agent that it acted for.
    pub on_behalf_of: Option<OnBehalfOf>,
    pub reason: Text,
    pub time: Timestamp,
    pub used: Use,
}

/// A use of a budget. The schema reads its JSON form: see `record_budget_use()`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Use {
    /// A UUIDv7, generated like an approval id and distinct from all of them.
    pub id: Uuid,
    pub budget: String,
    /// As in [`Charge`].
    pub amount: Amount,
    pub action: Action,
    /// A string in the JSON form, because `jsonb` would not keep the bytes that were hashed.
    #[serde(serialize_with = "serialize_context", deserialize_with = "deserialize_context")]
    pub context: Context,
    /// The request hash of the operation, in hex.
    pub request_hash: String,
    /// The idempotency key, if the caller sent one.
    pub key: Option<IdempotencyKey>,
    /// When the use stops counting.
    pub end_time: Timestamp,
    /// SHA-256 (hex) of the policy that allowed it.
    pub policy_digest: String,
    /// As [`Operation::display_digest`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_digest: Option<String>,
    /// When `erase` removed its personal data. No proof covers the time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erase_time: Option<Timestamp>,
}

fn serialize_context<S: Serializer>(context: &Context, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(context.as_str())
}

fn deserialize_context<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Context, D::Error> {
    String::deserialize(deserializer).map(|text| Context::from_canonical(&text))
}

/// An attempt that has used a budget.
#[derive(Clone, Debug)]
pub struct EarlierUse {
    pub time: Timestamp,
    /// As in [`Use::request_hash`].
    pub request_hash: String,
    pub on_behalf_of: Option<OnBehalfOf>,
}

impl From<&BudgetUseEvent> for EarlierUse {
    fn from(event: &BudgetUseEvent) -> Self {
        let request_hash = event.used.request_hash.clone();
        Self { time: event.time, request_hash, on_behalf_of: event.on_behalf_of.clone() }
    }
}

impl BudgetUseEvent {
    /// The name of its type in the database and in its leaf.
    pub const TYPE_NAME: &str = "BUDGET_USED";

    /// The operation, for its title. After `erase`, its hash is not the recorded one.
    pub fn operation(&self) -> Operation {
        let operation = Operation::new(
            self.workspace_id.clone(),
            self.used.action.clone(),
            self.used.context.clone(),
            self.actor.clone(),
            self.on_behalf_of.clone(),
        );
        Operation {
            display_digest: self.used.display_digest.as_deref().map(Into::into),
            ..operation
        }
    }

    /// The length of the context and the reason, in bytes.
    pub fn text_bytes(&self) -> usize {
        self.used.context.as_str().len() + self.reason.as_str().len()
    }
}

impl Usage {
    /// Counts a use that is newer than all others.
    pub fn add(&mut self, event: &BudgetUseEvent) {
        self.sum = &self.sum + &event.used.amount;
        self.calls += 1;
        self.since.get_or_insert(event.time);
    }
}

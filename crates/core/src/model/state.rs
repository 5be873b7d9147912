//! States, decisions and results. Their names are stored and signed, so they must never change.

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantArray};

use crate::model::{UnknownName, unknown_name};

/// The state of an approval. The first two are open, all others final.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    EnumString,
    IntoStaticStr,
    VariantArray,
)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
#[strum(parse_err_ty = UnknownName, parse_err_fn = unknown_name)]
pub enum State {
    /// Waiting for approvers.
    Pending,
    /// Approved and not yet consumed.
    Approved,
    /// Denied by an approver.
    Denied,
    /// Consumed, once, by its operation.
    Consumed,
    /// The time ran out while the approval was undecided or unused.
    Expired,
    /// Withdrawn by its requester, undecided or unused.
    Withdrawn,
    /// Revoked while undecided or unused.
    Revoked,
    /// Cancelled while undecided or unused. The approval records the cause.
    Cancelled,
}

impl State {
    /// Every value, in the order of the API.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The name in the API and in the database.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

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

/// An approver's decision.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    EnumString,
    IntoStaticStr,
    VariantArray,
)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
#[strum(parse_err_ty = UnknownName, parse_err_fn = unknown_name)]
pub enum Decision {
    /// The operation may run once.
    Approve,
    /// The operation must not run.
    Deny,
}

impl Decision {
    /// Every value, in the order of the API.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The name in the API and in the database.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The result of an operation that consumed its approval.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    EnumString,
    IntoStaticStr,
    VariantArray,
)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
#[strum(parse_err_ty = UnknownName, parse_err_fn = unknown_name)]
pub enum OperationResult {
    /// The operation completed.
    Succeeded,
    /// The operation failed.
    Failed,
    /// The caller does not know.
    Unknown,
}

impl OperationResult {
    /// Every value, in the order of the API.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The name in the API and in the database.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stored_names_are_stable() {
        let states = Vec::from_iter(State::ALL.iter().map(|state| state.as_str()));
        let expected = "PENDING APPROVED DENIED CONSUMED EXPIRED WITHDRAWN REVOKED CANCELLED";
        assert_eq!(states.join(" "), expected);
        assert_eq!(json!(State::ALL), json!(states));
        assert_eq!(json!(Decision::ALL), json!(["APPROVE", "DENY"]));
        assert_eq!(json!(OperationResult::ALL), json!(["SUCCEEDED", "FAILED", "UNKNOWN"]));
        assert_eq!("PENDING".parse::<State>(), Ok(State::Pending));
        assert!("Pending".parse::<State>().is_err());
    }
}

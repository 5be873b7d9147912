//! How far a request has come, and when a message about it has become untrue.

use std::str::FromStr;

use crate::model::{
    UnknownName,
    approval::ApprovalStatus,
    state::{OperationResult, State},
};

/// An approval's state, or its operation's result once that is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    State(State),
    Result(OperationResult),
}

impl Stage {
    pub const PENDING: Self = Self::State(State::Pending);

    pub fn of(status: &ApprovalStatus) -> Self {
        status.result.map_or(Self::State(status.state), Self::Result)
    }

    /// The name of the state or the result in the database.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::State(state) => state.as_str(),
            Self::Result(result) => result.as_str(),
        }
    }

    /// Whether people who last read `shown` must be told of this stage.
    ///
    /// An approval that is used successfully needs no message, because people expect that.
    pub fn needs_follow_up(self, shown: Self) -> bool {
        let is_expected =
            matches!(self, Self::State(State::Consumed) | Self::Result(OperationResult::Succeeded))
                && matches!(shown, Self::State(State::Approved | State::Consumed));
        self != shown && self != Self::PENDING && !is_expected
    }
}

impl FromStr for Stage {
    type Err = UnknownName;

    fn from_str(name: &str) -> Result<Self, UnknownName> {
        name.parse().map(Self::State).or_else(|_| name.parse().map(Self::Result))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follow_up_is_due_when_the_last_message_has_become_untrue() {
        for (shown, now, is_due) in [
            ("PENDING", "PENDING", false),
            ("PENDING", "APPROVED", true),
            ("PENDING", "WITHDRAWN", true),
            ("PENDING", "SUCCEEDED", true),
            ("APPROVED", "CONSUMED", false),
            ("APPROVED", "SUCCEEDED", false),
            ("APPROVED", "EXPIRED", true),
            ("APPROVED", "REVOKED", true),
            ("APPROVED", "WITHDRAWN", true),
            ("APPROVED", "FAILED", true),
            ("CONSUMED", "SUCCEEDED", false),
            ("CONSUMED", "UNKNOWN", true),
            ("UNKNOWN", "SUCCEEDED", true),
            ("DENIED", "DENIED", false),
        ] {
            let stage: Stage = now.parse().unwrap();
            assert_eq!(stage.as_str(), now);
            assert_eq!(stage.needs_follow_up(shown.parse().unwrap()), is_due, "{shown}, {now}");
        }
    }
}

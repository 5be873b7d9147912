//! The sets of records that statistics count and lists select. Both use [`Category::includes`], so
//! a figure and its list cannot disagree.

use jiff::Timestamp;
use strum::{EnumString, IntoStaticStr, VariantArray};

use crate::model::{
    UnknownName,
    approval::Approval,
    cancellation::CancelCause,
    state::{OperationResult, State},
    unknown_name,
};

/// The parts of an approval that determine its categories.
#[derive(Clone, Copy, Debug)]
pub struct Status {
    pub state: State,
    /// When it reached its quorum, or was denied.
    pub decide_time: Option<Timestamp>,
    pub result: Option<OperationResult>,
    /// Whether a restore or a failover has cancelled it, and may have lost the record of its use.
    pub is_cancelled_by_restore: bool,
}

impl Status {
    pub fn of(approval: &Approval) -> Self {
        let status = &approval.status;
        Self {
            state: status.state,
            decide_time: status.decide_time,
            result: status.result,
            is_cancelled_by_restore: approval.cancellation() == Some(CancelCause::Restore),
        }
    }
}

/// A set of records. Categories overlap, but each request has exactly one of the
/// [`OUTCOMES`](Self::OUTCOMES).
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
#[strum(parse_err_ty = UnknownName, parse_err_fn = unknown_name)]
pub enum Category {
    /// Every request, but no budget use.
    Requests,
    /// Approved or denied.
    Decided,
    /// Reached its quorum, whatever happened afterwards.
    Approved,
    Denied,
    ExpiredUndecided,
    WithdrawnUndecided,
    /// Cancelled or revoked before a decision.
    CancelledUndecided,
    Pending,
    Used,
    /// Approved, and then expired, withdrawn, revoked or cancelled, except by a restore.
    NeverUsed,
    /// Used, and reported as successful.
    Succeeded,
    /// Used, and reported as failed.
    Failed,
    /// Used, and reported with an unknown result. Or approved, and then cancelled by a restore.
    Unknown,
    /// Used, and no result was reported.
    Unreported,
    /// Allowed by a budget, without a request.
    Allowed,
}

impl Category {
    pub const ALL: &[Self] = Self::VARIANTS;

    /// These add up to [`Self::Requests`].
    pub const OUTCOMES: [Self; 6] = [
        Self::Approved,
        Self::Denied,
        Self::ExpiredUndecided,
        Self::WithdrawnUndecided,
        Self::CancelledUndecided,
        Self::Pending,
    ];

    /// The name on the command line: `never-used`.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The states that its approvals can have. Empty only for [`Self::Allowed`].
    pub fn states(self) -> &'static [State] {
        use State::{Approved, Cancelled, Consumed, Denied, Expired, Pending, Revoked, Withdrawn};

        match self {
            Self::Requests => State::ALL,
            Self::Decided => &[Approved, Denied, Consumed, Expired, Withdrawn, Revoked, Cancelled],
            Self::Approved => &[Approved, Consumed, Expired, Withdrawn, Revoked, Cancelled],
            Self::Denied => &[Denied],
            Self::ExpiredUndecided => &[Expired],
            Self::WithdrawnUndecided => &[Withdrawn],
            Self::CancelledUndecided => &[Revoked, Cancelled],
            Self::Pending => &[Pending],
            Self::Used | Self::Succeeded | Self::Failed | Self::Unreported => &[Consumed],
            Self::Unknown => &[Consumed, Cancelled],
            Self::NeverUsed => &[Expired, Withdrawn, Revoked, Cancelled],
            Self::Allowed => &[],
        }
    }

    /// Whether a record belongs to it. A budget use has no status.
    pub fn includes(self, status: Option<Status>) -> bool {
        let Some(Status { state, decide_time, result, is_cancelled_by_restore }) = status else {
            return self == Self::Allowed;
        };

        self.states().contains(&state)
            && match self {
                Self::Decided | Self::Approved => decide_time.is_some(),
                Self::NeverUsed => decide_time.is_some() && !is_cancelled_by_restore,
                Self::ExpiredUndecided | Self::WithdrawnUndecided | Self::CancelledUndecided => {
                    decide_time.is_none()
                }
                Self::Succeeded => result == Some(OperationResult::Succeeded),
                Self::Unreported => result.is_none(),
                Self::Failed => result == Some(OperationResult::Failed),
                Self::Unknown if is_cancelled_by_restore => decide_time.is_some(),
                Self::Unknown => result == Some(OperationResult::Unknown),
                Self::Requests | Self::Denied | Self::Pending | Self::Used | Self::Allowed => true,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn categories(status: Option<Status>) -> String {
        let included = Category::ALL.iter().filter(|category| category.includes(status));
        included.map(|category| category.as_str()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_request_has_one_outcome() {
        for (state, is_decided, expected) in [
            (State::Pending, false, "requests pending"),
            (State::Approved, true, "requests decided approved"),
            (State::Consumed, true, "requests decided approved used unreported"),
            (State::Denied, true, "requests decided denied"),
            (State::Expired, true, "requests decided approved never-used"),
            (State::Withdrawn, true, "requests decided approved never-used"),
            (State::Revoked, true, "requests decided approved never-used"),
            (State::Cancelled, true, "requests decided approved never-used"),
            (State::Expired, false, "requests expired-undecided"),
            (State::Withdrawn, false, "requests withdrawn-undecided"),
            (State::Revoked, false, "requests cancelled-undecided"),
            (State::Cancelled, false, "requests cancelled-undecided"),
        ] {
            let decide_time = is_decided.then_some(Timestamp::UNIX_EPOCH);
            let status =
                Some(Status { state, decide_time, result: None, is_cancelled_by_restore: false });

            assert_eq!(categories(status), expected);
            assert_eq!(Category::OUTCOMES.iter().filter(|one| one.includes(status)).count(), 1);
        }
    }

    #[test]
    fn result_adds_a_category() {
        for (result, expected) in [
            (OperationResult::Succeeded, "requests decided approved used succeeded"),
            (OperationResult::Failed, "requests decided approved used failed"),
            (OperationResult::Unknown, "requests decided approved used unknown"),
        ] {
            let decide_time = Some(Timestamp::UNIX_EPOCH);
            let status = Status {
                state: State::Consumed,
                decide_time,
                result: Some(result),
                is_cancelled_by_restore: false,
            };

            assert_eq!(categories(Some(status)), expected);
        }
    }

    #[test]
    fn approval_that_a_restore_cancelled_may_have_been_used() {
        for (decide_time, expected) in [
            (Some(Timestamp::UNIX_EPOCH), "requests decided approved unknown"),
            (None, "requests cancelled-undecided"),
        ] {
            let state = State::Cancelled;
            let status = Status { state, decide_time, result: None, is_cancelled_by_restore: true };

            assert_eq!(categories(Some(status)), expected);
        }
    }

    #[test]
    fn budget_use_is_no_request() {
        assert_eq!(categories(None), "allowed");
    }
}

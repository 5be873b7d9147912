//! How an approval reached its final state.

use approval_api::names::{Principal, Text};
use jiff::Timestamp;
use uuid::Uuid;

use super::{Approval, State};

/// How an approval was closed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Closing {
    pub time: Timestamp,
    /// The principal that closed it, or `None` for the authority itself.
    pub by: Option<Principal>,
    /// That principal's reason.
    pub reason: Option<Text>,
    /// The stop that cancelled it. A cancelled approval without one was cancelled by a restore.
    pub stop_id: Option<Uuid>,
}

impl Approval {
    /// The actor, time and reason of its closing. None while it is open.
    pub fn closing(&self) -> Option<Closing> {
        match self.state() {
            State::Pending | State::Approved => None,
            State::Denied => self.status.verdicts.last().map(|denial| Closing {
                time: denial.time,
                by: Some(denial.approver.clone()),
                reason: Some(denial.reason.clone()),
                stop_id: None,
            }),
            State::Consumed => self.status.consumption.as_ref().map(|consumption| Closing {
                time: consumption.time,
                by: Some(consumption.by.clone()),
                reason: None,
                stop_id: None,
            }),
            State::Expired | State::Withdrawn | State::Revoked | State::Cancelled => {
                self.status.closing.as_deref().cloned()
            }
        }
    }

    /// The stop that cancelled it.
    pub fn stop_id(&self) -> Option<Uuid> {
        self.status.closing.as_ref()?.stop_id
    }

    /// Whether it was approved, and then revoked or cancelled.
    pub fn has_lost_approval(&self) -> bool {
        matches!(self.state(), State::Revoked | State::Cancelled)
            && self.status.decide_time.is_some()
    }
}

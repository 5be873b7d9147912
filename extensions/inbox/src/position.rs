//! The order of the pending requests.

use std::{cmp::Reverse, fmt};

use approval_core::approval::{Approval, ApprovalView};
use approval_policy::severity::Severity;
use approval_service::extension::auth::Caller;
use jiff::Timestamp;
use uuid::Uuid;

/// A request's sort key. It still marks a place in the list after the request has left it.
///
/// High severity comes first, then the person's own requests, then those that expire first. A
/// requester can name anybody as its owner, so that does not outrank severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    is_severe: Reverse<bool>,
    is_own: Reverse<bool>,
    expire_time: Timestamp,
    id: Reverse<Uuid>,
}

impl Position {
    pub(crate) fn of(approval: &Approval, caller: &Caller) -> Self {
        let request = &approval.request;
        Self {
            is_severe: Reverse(caller.policy().severity(request) == Severity::High),
            is_own: Reverse(caller.is_named(request.operation.on_behalf_of.as_ref())),
            expire_time: approval.status.expire_time,
            id: Reverse(request.id),
        }
    }

    pub(crate) fn with_expire_time(self, expire_time: Timestamp) -> Self {
        Self { expire_time, ..self }
    }

    pub(crate) fn is_severe(self) -> bool {
        self.is_severe.0
    }

    pub(crate) fn id(self) -> Uuid {
        self.id.0
    }

    /// Reads what [`fmt::Display`] has written.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let [is_severe, is_own, microseconds, id] = *text.split('-').collect::<Vec<_>>() else {
            return None;
        };
        Some(Self {
            is_severe: Reverse(is_severe == "1"),
            is_own: Reverse(is_own == "1"),
            expire_time: Timestamp::from_microsecond(microseconds.parse().ok()?).ok()?,
            id: Reverse(Uuid::try_parse(id).ok()?),
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_severe = u8::from(self.is_severe.0);
        let is_own = u8::from(self.is_own.0);
        let microseconds = self.expire_time.as_microsecond();
        write!(f, "{is_severe}-{is_own}-{microseconds}-{}", self.id.0.simple())
    }
}

pub(crate) fn sort_by_urgency(pending: &mut [ApprovalView], caller: &Caller) {
    pending.sort_by_cached_key(|one| Position::of(one, caller));
}

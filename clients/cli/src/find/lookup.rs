//! Asks the server for the few approvals that a reference can mean. The caller still compares each
//! one, because a server before 0.3.0 ignores the filter by id.

use std::time::Duration;

use approval_client::proto::{Approval, ApprovalState, ListApprovalsRequest};
use approval_display::SHORT_ID_DIGITS;
use jiff::Timestamp;

use super::ApprovalRef;
use crate::{authority::Authority, exit::CommandFailure, output::times};

/// How many closed approvals are searched for a workspace, or for less than a short id. In a long
/// history, both would nearly always be ambiguous. This is one full page from the server.
pub(super) const MAX_SEARCHED_APPROVALS: usize = 500;

/// An id starts with its time in milliseconds (RFC 9562, section 5.7).
const TIME_DIGITS: usize = 12;

pub(super) struct PossibleMatches {
    /// Newest first.
    pub(super) approvals: Vec<Approval>,
    /// Whether the server has looked for the id among closed approvals of any age.
    pub(super) is_whole_history: bool,
}

impl Authority {
    /// The approvals in these states that the target may refer to, and possibly others. No states
    /// means all states.
    pub(super) async fn possible_matches(
        &self,
        target: &ApprovalRef,
        states: &[ApprovalState],
    ) -> Result<PossibleMatches, CommandFailure> {
        let in_states = ListApprovalsRequest {
            states: states.iter().map(|state| (*state).into()).collect(),
            ..Default::default()
        };
        let mut requests = requests_by_id(&target.digits, &in_states);

        if !states.is_empty() && states.iter().copied().all(is_open) {
            let workspace_ids = vec![target.text.clone()];
            requests.push(ListApprovalsRequest { workspace_ids, ..in_states });
            let approvals = merge(self.lists(requests, usize::MAX).await?);
            return Ok(PossibleMatches { approvals, is_whole_history: false });
        }

        let mut is_whole_history = false;
        if target.digits.len() >= SHORT_ID_DIGITS {
            let lists = self.lists(requests, MAX_SEARCHED_APPROVALS).await?;
            // A server that ignores the suffix fills the list, unless its history is shorter.
            is_whole_history = lists.iter().all(|list| list.len() < MAX_SEARCHED_APPROVALS);
            let approvals = merge(lists);
            // Without states, only an id can match.
            if states.is_empty() || approvals.iter().any(|one| target.is_part_of(&one.id)) {
                return Ok(PossibleMatches { approvals, is_whole_history });
            }
        }

        let newest = self.list(in_states, None, MAX_SEARCHED_APPROVALS, Duration::MAX).await?;
        Ok(PossibleMatches { approvals: newest.approvals, is_whole_history })
    }

    /// At most `limit` approvals for each request.
    async fn lists(
        &self,
        requests: Vec<ListApprovalsRequest>,
        limit: usize,
    ) -> Result<Vec<Vec<Approval>>, CommandFailure> {
        let mut lists = Vec::new();
        for request in requests {
            lists.push(self.list(request, None, limit, Duration::MAX).await?.approvals);
        }
        Ok(lists)
    }
}

fn is_open(state: ApprovalState) -> bool {
    matches!(state, ApprovalState::Pending | ApprovalState::Approved)
}

/// The lists that have all ids which end or start with these digits.
fn requests_by_id(digits: &str, base: &ListApprovalsRequest) -> Vec<ListApprovalsRequest> {
    if digits.is_empty() {
        return Vec::new();
    }

    let mut requests = vec![ListApprovalsRequest { id_suffix: digits.to_owned(), ..base.clone() }];
    if let Some((start, end)) = period_of_prefix(digits) {
        requests.push(ListApprovalsRequest {
            start_time: Some(times::to_proto(start)),
            end_time: Some(times::to_proto(end)),
            ..base.clone()
        });
    }
    requests
}

/// When the ids that start with these digits were made. `None` if that is after the year 9999.
fn period_of_prefix(digits: &str) -> Option<(Timestamp, Timestamp)> {
    let digits = &digits[..digits.len().min(TIME_DIGITS)];
    let prefix = i64::from_str_radix(digits, 16).ok()?;
    let missing_bits = 4 * (TIME_DIGITS - digits.len());
    let start = Timestamp::from_millisecond(prefix << missing_bits).ok()?;
    let end = Timestamp::from_millisecond((prefix + 1) << missing_bits).ok()?;
    Some((start, end))
}

/// Each approval once, newest first.
fn merge(lists: Vec<Vec<Approval>>) -> Vec<Approval> {
    let mut approvals: Vec<Approval> = lists.into_iter().flatten().collect();
    approvals.sort_by(|left, right| right.id.cmp(&left.id));
    approvals.dedup_by(|left, right| left.id == right.id);
    approvals
}

//! Approvals and budget uses as one list, and the period that such a list covers.

use std::cmp::Reverse;

use approval_api::{
    digest::ContextError,
    escape::Sentence,
    proto::{self, Approval, ApprovalState, BudgetUse, ListApprovalsResponse, Struct},
};
use approval_core::approval::{
    OperationResult, State,
    category::{Category, Status},
};
use jiff::{Timestamp, civil::Date, tz::TimeZone};
use prost_types::Timestamp as ProtoTimestamp;

/// A string that [`parse_time`] cannot read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be a date such as 2026-10-01, or a time such as 2026-10-01T09:00:00+02:00")]
pub struct InvalidTime;

/// One row of a list or an export.
#[derive(Clone, Copy, Debug)]
pub enum HistoryRecord<'a> {
    Approval(&'a Approval),
    BudgetUse(&'a BudgetUse),
}

impl<'a> HistoryRecord<'a> {
    /// The rows of a page, newest first.
    pub fn all(page: &'a ListApprovalsResponse) -> Vec<Self> {
        let approvals = page.approvals.iter().map(Self::Approval);
        let uses = page.budget_uses.iter().map(Self::BudgetUse);
        let mut records: Vec<Self> = approvals.chain(uses).collect();
        records.sort_by_key(|record| Reverse(record.id()));
        records
    }

    pub fn id(self) -> &'a str {
        match self {
            Self::Approval(approval) => &approval.id,
            Self::BudgetUse(used) => &used.id,
        }
    }

    /// Whether statistics count it in a category, if their period starts at `since`. They leave out
    /// an earlier request that ran in the period, which a list has.
    pub fn is_counted(self, category: Category, since: Option<ProtoTimestamp>) -> bool {
        let Self::Approval(approval) = self else { return category.includes(None) };

        timestamp(approval.create_time) >= timestamp(since)
            && status(approval).is_some_and(|status| category.includes(Some(status)))
    }
}

/// `None` if a newer server has sent an unknown state.
fn status(approval: &Approval) -> Option<Status> {
    let state = match approval.state() {
        ApprovalState::Unspecified => return None,
        ApprovalState::Pending => State::Pending,
        ApprovalState::Approved => State::Approved,
        ApprovalState::Denied => State::Denied,
        ApprovalState::Consumed => State::Consumed,
        ApprovalState::Expired => State::Expired,
        ApprovalState::Withdrawn => State::Withdrawn,
        ApprovalState::Revoked => State::Revoked,
        ApprovalState::Cancelled => State::Cancelled,
    };
    let result = match approval.result() {
        proto::OperationResult::Unspecified => None,
        proto::OperationResult::Succeeded => Some(OperationResult::Succeeded),
        proto::OperationResult::Failed => Some(OperationResult::Failed),
        proto::OperationResult::Unknown => Some(OperationResult::Unknown),
    };
    let is_cancelled_by_restore =
        approval.cancellation.iter().any(|it| it.cause() == proto::CancellationCause::Restore);
    Some(Status {
        state,
        decide_time: timestamp(approval.decide_time),
        result,
        is_cancelled_by_restore,
    })
}

fn timestamp(time: Option<ProtoTimestamp>) -> Option<Timestamp> {
    time.and_then(|time| Timestamp::new(time.seconds, time.nanos).ok())
}

/// A context in canonical JSON (RFC 8785), which is not escaped for display. An unset context is
/// `{}`.
///
/// # Errors
///
/// If the authority would not have accepted the context.
pub fn context_json(context: Option<&Struct>) -> Result<String, ContextError> {
    let context = context.map(proto::context::context).transpose()?;
    Ok(context.as_ref().map_or("{}", |context| context.as_str()).to_owned())
}

/// Whether the person, the reason and the context of a budget use were erased.
pub fn is_erased(used: &BudgetUse) -> bool {
    used.request_hash.bytes().all(|digit| digit == b'0')
}

/// Who used a budget: `tokens:backend for sam`. `name` formats a name for use in a sentence.
pub fn budget_user(used: &BudgetUse, name: fn(&str) -> String) -> String {
    match used.on_behalf_of.as_str() {
        "" => name(&used.requested_by),
        person => format!("{} for {}", name(&used.requested_by), name(person)),
    }
}

/// The budget and the amount charged to it: `within the budget refunds, amount 14.99 EUR`.
pub fn budget_share(used: &BudgetUse, name: fn(&str) -> String) -> String {
    let budget = format!("within the budget {}", name(&used.budget));
    match (used.formatted_amount.as_str(), used.amount.as_str()) {
        (_, amount) if used.raw_values => {
            format!("{budget}, amount {}. {}", Sentence(amount), super::notices::RAW_VALUES)
        }
        ("", "0") => budget,
        ("", amount) | (amount, _) => format!("{budget}, amount {}", Sentence(amount)),
    }
}

/// Parses the start or end of a period: a date, which means its midnight in UTC, or a time with an
/// offset (RFC 3339).
///
/// # Errors
///
/// On any other string, including a time without an offset.
pub fn parse_time(text: &str) -> Result<Timestamp, InvalidTime> {
    // `Date` would also accept a time without an offset, and drop it.
    let date = text.parse::<Date>().ok().filter(|date| date.to_string() == text);
    let time = match date {
        Some(date) => date.to_zoned_datetime(TimeZone::UTC).map(|midnight| midnight.timestamp()),
        None => text.parse(),
    };
    time.map_err(|_| InvalidTime)
}

/// A time in UTC, which sorts correctly as text: `2026-10-01 14:05:09`. Empty if it is unset.
pub fn utc(time: Option<ProtoTimestamp>) -> String {
    timestamp(time).map(|time| time.strftime("%F %T").to_string()).unwrap_or_default()
}

/// The warning for a list with a `deleted_until_time`.
pub fn retention_warning(deleted_until: ProtoTimestamp) -> String {
    let time = utc(Some(deleted_until));
    format!("This period is incomplete: retention has deleted records up to {time} UTC.")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// jiff 0.2 rounded such an offset to a second.
    #[test]
    fn fraction_of_an_offset_is_kept() {
        assert_eq!(
            parse_time("2027-01-01T01:00:01+01:00:00.5").unwrap().to_string(),
            "2027-01-01T00:00:00.5Z"
        );
    }

    #[test]
    fn date_is_midnight_in_utc_and_a_time_needs_an_offset() {
        let parsed = |text| parse_time(text).map(|time| time.to_string()).ok();
        assert_eq!(parsed("2026-10-01").as_deref(), Some("2026-10-01T00:00:00Z"));
        assert_eq!(parsed("2026-10-01T09:00:00+02:00").as_deref(), Some("2026-10-01T07:00:00Z"));
        for text in ["2026-10-01T09:00", "2026-10", "2026-02-30", "yesterday", ""] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }
}

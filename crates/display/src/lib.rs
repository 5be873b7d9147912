//! The display strings for an approval, shared by the inbox page, the terminal and notifications.
//!
//! Each of these adds its own layout and time format, so every sentence is defined only once.
//! Nothing here lays out a context: that is the job of `approval-layout`.

pub use self::{
    actor::{
        ActorName, ERASED_REQUESTER, RowRequester, join_names, requester, requester_with_alias,
        subject, user_or_you, verdict_groups,
    },
    eligibility::ineligible,
    ids::{
        SHORT_ID_DIGITS, confirmation_code, identifiers, namespace, short_id, suggested_command,
    },
    outcome::{allows_retry, cooldown_end, result, result_heading, was_stopped, why_cancelled},
    quorum::progress,
    request::{reasons, title_line, title_names_user},
    status::{
        LATE_SECONDS, StatusLine, approvals, approvers, follow_up, is_approved_by,
        late_report_time, lifting, outcome_word, shortfall, state, state_alone, state_with_expiry,
        state_word,
    },
    stops::{
        MATCHES_NOBODY, MAX_COUNTED_APPROVALS, MISTYPED_REASON, NOT_CHECKED, StopScope,
        UNREGISTERED_NOTE, past_stop_impact, stop_impact, stop_warning, stopped_requester,
    },
    time::{deadline, format_duration, time_left},
};

mod actor;
pub mod context;
pub mod difference;
mod eligibility;
pub mod export;
pub mod groups;
mod ids;
pub mod json;
pub mod notices;
mod outcome;
pub mod questions;
pub mod quorum;
pub mod record;
mod request;
pub mod scan;
pub mod shorten;
pub mod stats;
mod status;
pub mod stop_input;
mod stops;
pub mod summary;
mod time;
pub mod workspace_names;

/// The header in which the page tells `approvalctl login` what its token cannot approve, or, with
/// a 404, why it cannot get one.
pub const LOGIN_WARNING_HEADER: &str = "approval-warning";

/// Stands for a context that was erased.
pub const ERASED: &str = "erased";

/// Starts a text with a capital letter, and leaves the rest as it is.
pub fn capitalised(text: &str) -> String {
    let mut text = text.to_owned();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

//! A client for Slack's Web API, and what the app's messages and dialogs agree on.
//!
//! Sources such as `apis/web-api/rate-limits` are paths under <https://docs.slack.dev>.

mod client;
mod member;
mod review;

pub use client::{ApiError, ApiUrl, WebApi, loggable_code};
pub use member::{Member, Team};
pub use review::{REVIEW_ACTION_ID, ReviewTarget};

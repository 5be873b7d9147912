//! The rules of the approval authority, as pure functions: no async runtime, no network, no files
//! and no clock. Callers pass in the stored state and the time, and get back answers and changes.
//!
//! | module | content |
//! |---|---|
//! | [`approval`] | the rules that change approvals, for commands and deadlines. [`approval::batch::apply_steps`] is the entry |
//! | `model` | the plain types below those rules, which [`approval`] re-exports |
//! | [`stats`] | counts of requests and times to a decision, per day and per action |
//! | [`traffic`] | counts of the requests that proxies ask about |
//! | [`duration`] | the parser for durations such as `90d`, in files and on command lines |
//! | [`error`] | the errors that callers get |
//!
//! The feature `test-util` adds the examples that the service's tests share.

pub mod approval;
pub mod duration;
pub mod error;
mod model;
pub mod stats;
#[cfg(any(test, feature = "test-util"))]
pub mod test_util;
pub mod traffic;

//! The rules of the approval authority, as pure functions: no async runtime, no network, no files
//! and no clock. Callers pass in the stored state and the time, and get back answers and changes.
//!
//! | module | content |
//! |---|---|
//! | [`approval`] | what a command or the time does to approvals. [`approval::batch::decide`] is the entry |
//! | `model` | the plain types below those rules, which [`approval`] re-exports |
//! | [`policy`] | actions, people, roles and routes, and the policy file |
//! | [`evidence`] | proofs that nobody has changed an event: leaves, trees, checkpoints, receipts |
//! | [`stats`] | counts of requests and times to a decision, per day and per action |
//! | [`parse`] | TOML documents and durations as people write them |
//! | [`error`] | the errors that callers get |
//!
//! The feature `test-util` adds the examples and generators that the service's tests share.

pub mod approval;
pub mod error;
pub mod evidence;
mod model;
pub mod parse;
pub mod policy;
pub mod stats;
#[cfg(any(test, feature = "test-util"))]
pub mod test_util;

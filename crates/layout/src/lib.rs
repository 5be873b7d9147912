//! Lays out one request in full: the parameters as lines, the diff, and the comparison with an
//! earlier request.
//!
//! A requester can make that take megabytes of memory and a large part of a second. So only a
//! request's own page, `/review`, Slack's dialog, `show` and the prompt of `approve` use this
//! crate, which `scripts/check-architecture` checks. Lists and messages use
//! [`approval_display::summary`].

pub mod block;
pub mod comparison;
mod diff;
mod highlight;
mod key_paths;
mod outline;
pub mod parameters;
pub mod question;
pub mod routine;
mod tree;
mod yaml_line;

//! `pending`, `list`, `watch` and `stats`: the commands that read many approvals.

mod export;
mod json_export;
pub(crate) mod list;
pub(crate) mod stats;
pub(crate) mod watch;

//! The rows of the inbox, of a group and of the history.

pub(crate) mod budget_use;
pub(crate) mod flags;
pub(crate) mod paging;
pub(crate) mod questions;
pub(crate) mod queue;
pub(crate) mod row;

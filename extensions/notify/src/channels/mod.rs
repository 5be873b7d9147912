//! The channels that people read, and the format of each.

pub(crate) mod email;
pub(crate) mod ntfy;
pub(crate) mod slack;
pub(crate) mod slack_app;
pub(crate) mod teams;

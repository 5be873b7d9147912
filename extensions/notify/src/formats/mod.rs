//! The content of notifications (`message`, `escape`), and their format for each kind of receiver.

pub(crate) mod email;
mod escape;
pub(crate) mod message;
pub(crate) mod ntfy;
pub(crate) mod slack;
pub(crate) mod slack_app;
pub(crate) mod teams;
pub(crate) mod webhook;

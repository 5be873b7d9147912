//! What a notification says (`message`, `escape`), and how each kind of receiver gets it.

pub(crate) mod email;
mod escape;
pub(crate) mod message;
pub(crate) mod ntfy;
pub(crate) mod slack;
pub(crate) mod teams;
pub(crate) mod webhook;

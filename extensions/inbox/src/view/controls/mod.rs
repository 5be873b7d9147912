//! The buttons and forms with which a person acts on an approval.

pub(crate) mod buttons;
pub(crate) mod change;
pub(crate) mod decision;
pub(crate) mod draft;

//! What lists and a request's page both show of an approval.

pub(crate) mod card;
pub(super) mod colour;
pub(crate) mod notices;
pub(crate) mod quotation;
pub(crate) mod rejected;
pub(crate) mod status;

//! The parts that several pages show.

pub(super) mod approvers;
pub(super) mod budget_use;
pub(super) mod buttons;
pub(super) mod card;
pub(super) mod change;
pub(super) mod chart;
mod colour;
pub(super) mod decision;
pub(super) mod details;
pub(super) mod http_request;
pub(super) mod layout;
pub(super) mod notices;
pub(super) mod overview;
pub(super) mod parameters;
pub(super) mod queue;
mod quorum;
pub(super) mod quotation;
pub(super) mod row;
pub(super) mod status;
pub(super) mod text;

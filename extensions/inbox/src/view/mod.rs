//! The parts that several pages show.

pub(super) mod approval;
pub(super) mod chart;
pub(super) mod controls;
pub(super) mod layout;
pub(super) mod list;
pub(super) mod request;
pub(super) mod stops;
pub(super) mod text;

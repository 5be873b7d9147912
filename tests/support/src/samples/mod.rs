//! Sample operations, with the policies that gate them.

pub mod budgets;
pub mod history;
pub mod orders;
pub mod reviews;
pub mod series;

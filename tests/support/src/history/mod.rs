//! Records the calls of a run and its outcome in the database, and checks the record against the
//! guarantees.

pub mod check;
pub mod client;
pub mod outcome;
pub mod record;

//! Fail closed: no error, timeout or unknown value allows anything.

mod database_outages;
mod invalid_requests;
mod late_answers;
mod random_requests;
mod reach_of_stops;
pub mod stops;
pub mod timeouts;

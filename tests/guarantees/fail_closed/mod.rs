//! Fail closed: no error, timeout or unknown value allows anything.

mod all_tenants;
mod cancelled_calls;
mod corp;
mod database_locks;
mod database_outages;
mod invalid_requests;
mod late_answers;
mod many_stops;
mod random_requests;
mod reach_of_stops;
mod stop_cache;
mod stop_permissions;
mod stop_responses;
mod stops;
mod stops_of_ancestors;
pub mod timeouts;

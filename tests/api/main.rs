//! The service as its callers see it: the RPCs, their streams and permissions, and the policy.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

mod error_messages;
mod extensions;
mod many_stops;
mod permissions;
mod plain_http;
mod policy;
mod secrets;
mod streams;
mod tenants;

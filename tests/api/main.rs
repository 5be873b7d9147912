//! The service as its callers see it: credentials, permissions, the policy, evidence and limits.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

mod abuse;
mod admission;
mod credentials;
mod error_messages;
mod evidence;
mod extensions;
mod many_stops;
mod permissions;
mod plain_http;
mod policy;
mod secrets;
mod streams;
mod tenants;

//! The service as its callers see it: credentials, permissions, the policy, evidence and limits.

mod abuse;
mod admission;
mod credentials;
mod error_messages;
mod evidence;
mod extensions;
mod many_stops;
mod permissions;
mod plain_http;
mod platform;
mod policy;
mod secrets;
mod streams;

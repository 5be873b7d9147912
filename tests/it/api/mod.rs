//! The service as its callers see it: credentials, permissions, the policy, evidence and limits.

pub mod abuse;
pub mod credentials;
pub mod evidence;
mod extensions;
pub mod permissions;
pub mod plain_http;
pub mod platform;
pub mod policy;

//! The service under attack: forged and stolen credentials, altered evidence, and floods of calls.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

mod abuse;
mod admission;
mod credentials;
mod evidence;

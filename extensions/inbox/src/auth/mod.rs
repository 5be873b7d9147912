//! Signing in, sessions, and the checks that every request passes.

pub mod login;
pub mod oidc;
pub mod passkeys;
pub(super) mod request_checks;
pub(super) mod session;
pub(super) mod token_response;

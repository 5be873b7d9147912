//! Signing in, sessions, and the checks that every request passes.

pub(super) mod callback;
mod cookies;
pub(super) mod current_user;
pub(super) mod links;
pub mod login;
pub(super) mod no_access;
pub mod oidc;
pub mod one_time_link;
pub mod passkeys;
mod pending_login;
pub(super) mod problems;
mod reloads;
pub(super) mod request_checks;
pub(super) mod session;
pub(super) mod terminal;
pub(super) mod token_response;

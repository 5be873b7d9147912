//! Decisions that the approver's own passkey has signed, so that an auditor need not trust the
//! server.
//!
//! - Each decision is a [`Statement`]. Those of one prompt are the leaves of a Merkle tree, and the
//!   WebAuthn challenge contains its root: see [`StatementGroup`].
//! - A verdict stores its own statement, the path to the root, and the authenticator's response.
//!   The other statements are salted, so the path does not disclose them.
//! - Receipts and audits [verify] each signature, compare its statement with the verdict, and look
//!   up its key in a [`PasskeyList`].

pub(super) mod audit;
mod keys;
mod statement;
pub(super) mod verdicts;

pub use audit::Requirements;
pub use keys::{Passkey, PasskeyList, p256_key, rsa_key};
pub use statement::{Statement, StatementGroup, verify};

/// The authenticator of people who sign in to the inbox page with a passkey. Its principals have no
/// credential for the API.
pub const PASSKEYS: &str = "passkeys";

#[cfg(test)]
mod tests;

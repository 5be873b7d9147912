//! Tamper evidence for events: leaves, the tree over them, signed checkpoints and receipts. Like
//! the core, this crate has no async runtime, no I/O and no clock.
//!
//! - Each event has a [`leaf`]: a document with its complete content. Its hash is stored together
//!   with the event.
//! - The hashes of a log are the leaves of a [`tree`], in the order of their revisions.
//! - Once a second, the server signs the tree's [`checkpoint`], its size and root.
//! - A [`receipt`] holds the leaves of one approval, and proofs that they are included in a signed
//!   checkpoint.
//! - A verdict can also have the signature of the approver's own [`passkey`].
//!
//! An event without a leaf has the hash of an empty leaf in the tree. So the leaf of revision 1 is
//! always the first one.

pub mod audit;
pub mod change_leaf;
pub mod checkpoint;
pub mod counts;
pub mod leaf;
pub mod note;
pub mod passkey;
pub mod receipt;
mod receipt_text;
pub mod replay;
pub mod seal;
pub mod tables;
pub mod tree;
pub mod tree_check;
pub mod use_leaf;

/// Why verification failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// The evidence was changed after it was signed.
    #[error("altered: {0}")]
    Altered(String),
    /// An audit found an unsigned verdict or an unknown budget. It is forged, or older than the
    /// policy that requires the signature.
    #[error("{0}")]
    Unconfirmed(String),
    /// The evidence proves nothing, such as a checkpoint that no trusted key has signed.
    #[error("cannot verify: {0}")]
    CannotVerify(String),
}

/// The name of a log in its signed checkpoints.
pub fn origin(key: &str, namespace: &str, epoch: uuid::Uuid) -> String {
    format!("{key}/{namespace}/{epoch}")
}

#[cfg(test)]
mod tests;

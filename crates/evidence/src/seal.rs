//! The salt and the leaf hash that are stored with each new event.

use approval_core::approval::{Entry, NewEntry};
use uuid::Uuid;

use super::{
    change_leaf,
    leaf::{PlainLeaf, Salt, Texts},
    tree::Hash,
    use_leaf,
};

/// Why events cannot be sealed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    #[error("cannot generate random numbers")]
    NoRandomness,
    #[error("cannot serialize the leaf of an event")]
    Serialization,
}

/// Seeds the generator of the salts, so that the first [`Seal::all`] doesn't do that under a log's
/// lock. It takes about 50 ms in a build that ignores `.cargo/config.toml`, as
/// `cargo install --git` does.
///
/// # Errors
///
/// If the system has no randomness.
pub fn seed_generator() -> Result<(), SealError> {
    fill_random(&mut [0])
}

fn fill_random(bytes: &mut [u8]) -> Result<(), SealError> {
    aws_lc_rs::rand::fill(bytes).map_err(|_| SealError::NoRandomness)
}

/// What is stored with a new event.
#[derive(Clone, Copy, Debug)]
pub struct Seal {
    /// The salt of its private part.
    pub salt: Salt,
    /// The hash of its leaf.
    pub leaf_hash: Hash,
}

impl Seal {
    /// The seals of the events that one transaction writes.
    ///
    /// # Errors
    ///
    /// If the system has no randomness for the salts, or a leaf cannot be serialized.
    pub fn all<'a>(
        entries: impl ExactSizeIterator<Item = &'a NewEntry>,
        batch_id: Uuid,
    ) -> Result<Vec<Self>, SealError> {
        let mut salts = vec![[0; 32]; entries.len()];
        fill_random(salts.as_flattened_mut())?;

        let seals: Option<Vec<Self>> =
            entries.zip(salts).map(|(entry, salt)| Self::of(entry, batch_id, salt)).collect();
        seals.ok_or(SealError::Serialization)
    }

    fn of(entry: &NewEntry, batch_id: Uuid, salt: Salt) -> Option<Self> {
        let texts = match entry {
            Entry::Approval(event) => Texts::of(event, batch_id, &salt).ok()?,
            Entry::BudgetUsed(_) => {
                use_leaf::texts(&PlainLeaf::of(entry, batch_id), Some(salt), None)?
            }
            Entry::Workspace(_) | Entry::Stop(_) => {
                change_leaf::texts(&PlainLeaf::of(entry, batch_id), Some(salt), None)?
            }
        };
        Some(Self { salt, leaf_hash: texts.hash() })
    }
}

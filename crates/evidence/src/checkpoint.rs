//! Checkpoints of a log's tree, as in C2SP tlog-checkpoint, and inclusion proofs, as in C2SP
//! tlog-proof.

use std::fmt;

use base64::{Engine, prelude::BASE64_STANDARD};
use uuid::Uuid;

use super::{
    VerifyError,
    note::{self, PublicKey},
    tree::{Hash, root_from_proof},
};

/// The first line of a proof.
const PROOF_HEADER: &str = "c2sp.org/tlog-proof@v1";

/// The size and the root of a log's tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// Identifies the log: the key name, the namespace and the epoch, separated by slashes.
    pub origin: String,
    /// The number of leaves, which is the revision of the last one.
    pub size: u64,
    pub root: Hash,
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n{}\n{}", self.origin, self.size, BASE64_STANDARD.encode(self.root))
    }
}

impl Checkpoint {
    /// Parses a checkpoint signed by one of the keys. A key is valid only for logs that carry its
    /// name, so a test system's key proves nothing about other systems.
    ///
    /// # Errors
    ///
    /// If the checkpoint is malformed, or its signature or its content does not match.
    pub fn verify(note: &str, keys: &[PublicKey]) -> Result<Self, VerifyError> {
        let origin = note.lines().next().unwrap_or_default();
        let name = origin.rsplitn(3, '/').nth(2);
        let keys = keys.iter().filter(|key| Some(key.name()) == name);
        let text = note::verify(note, &keys.cloned().collect::<Vec<_>>())?;
        Self::parse(text)
            .ok_or_else(|| VerifyError::Altered("a checkpoint is malformed".to_owned()))
    }

    /// Parses a checkpoint without verifying its signature, such as one that this server has
    /// stored.
    pub fn of_note(note: &str) -> Option<Self> {
        let (text, _) = note.split_once("\n\n")?;
        Self::parse(&format!("{text}\n"))
    }

    /// The namespace and the epoch in the origin.
    pub fn history(&self) -> Option<(&str, Uuid)> {
        let mut parts = self.origin.rsplit('/');
        let epoch = parts.next()?.parse().ok()?;
        Some((parts.next()?, epoch))
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let origin = lines.next()?;
        let size = lines.next()?;
        let root = lines.next()?;
        let root = BASE64_STANDARD.decode(root).ok()?.try_into().ok()?;
        let checkpoint = Self { origin: origin.to_owned(), size: size.parse().ok()?, root };
        (checkpoint.to_string() == text).then_some(checkpoint)
    }
}

/// A proof that a leaf is in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InclusionProof {
    /// The position of the leaf, from 0.
    pub index: u64,
    /// The hash of each sibling, from the leaf to the root.
    pub path: Vec<Hash>,
    /// The signed checkpoint.
    pub checkpoint: String,
}

impl fmt::Display for InclusionProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{PROOF_HEADER}\nindex {}", self.index)?;
        for hash in &self.path {
            writeln!(f, "{}", BASE64_STANDARD.encode(hash))?;
        }
        write!(f, "\n{}", self.checkpoint)
    }
}

impl InclusionProof {
    /// Parses a proof. Returns `None` unless it has exactly the [`Display`](fmt::Display) format.
    pub fn parse(text: &str) -> Option<Self> {
        let (proof, checkpoint) = text.split_once("\n\n")?;
        let mut lines = proof.lines().skip(1);
        let index = lines.next()?.strip_prefix("index ")?.parse().ok()?;
        let path = lines.map(|line| BASE64_STANDARD.decode(line).ok()?.try_into().ok());
        let proof =
            Self { index, path: path.collect::<Option<_>>()?, checkpoint: checkpoint.to_owned() };
        (proof.to_string() == text).then_some(proof)
    }

    /// Verifies that the leaf is included in a checkpoint signed by one of the keys, and returns
    /// that checkpoint.
    ///
    /// # Errors
    ///
    /// If the checkpoint is malformed, or its signature or its content does not match.
    pub fn verify(&self, leaf: Hash, keys: &[PublicKey]) -> Result<Checkpoint, VerifyError> {
        let checkpoint = Checkpoint::verify(&self.checkpoint, keys)?;
        if root_from_proof(leaf, self.index, checkpoint.size, &self.path) == Some(checkpoint.root) {
            return Ok(checkpoint);
        }
        let revision = self.index.saturating_add(1);
        Err(VerifyError::Altered(format!(
            "the event is not the one at revision {revision} of {}",
            checkpoint.origin
        )))
    }
}

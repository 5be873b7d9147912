//! `[evidence]`: the proofs of events.

use std::path::{Path, PathBuf};

use approval_api::text_file;
use approval_evidence::note::PrivateKey;
use serde::Deserialize;

use super::ConfigError;

/// `[evidence]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EvidenceConfig {
    /// The private key that signs the checkpoints of the logs.
    pub key_file: PathBuf,
    /// Where the server remembers the latest checkpoints, to notice a restored database. `None`:
    /// [`Self::DEFAULT_CHECKPOINT_FILE`] beside the key.
    checkpoint_file: Option<PathBuf>,
}

impl EvidenceConfig {
    /// This file's name does not depend on the key's name. Otherwise a new key would start with an
    /// empty file, and accept a restored database.
    pub const DEFAULT_CHECKPOINT_FILE: &str = "evidence.checkpoints";

    /// Resolves the paths relative to `dir`.
    pub(super) fn resolve_paths(self, dir: &Path) -> Self {
        let checkpoint_file = self.checkpoint_file.map(|file| dir.join(file));
        Self { key_file: dir.join(self.key_file), checkpoint_file }
    }

    /// Reads the key that signs checkpoints from `key_file`.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or holds no private key.
    pub fn private_key(&self) -> Result<PrivateKey, ConfigError> {
        let name = self.key_file.display();
        let text = text_file::read(&self.key_file)
            .map_err(|error| format!("{name} cannot be read: {error}"))
            .map_err(ConfigError)?;
        PrivateKey::parse(&text).map_err(|why| format!("{name} {why}")).map_err(ConfigError)
    }

    pub fn checkpoint_file(&self) -> PathBuf {
        self.checkpoint_file
            .clone()
            .unwrap_or_else(|| self.key_file.with_file_name(Self::DEFAULT_CHECKPOINT_FILE))
    }
}

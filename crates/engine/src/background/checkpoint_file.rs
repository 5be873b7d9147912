//! The last signed checkpoints, in a file outside the database. If a log does not extend its
//! checkpoint, the database was restored from a backup.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
    slice,
};

use approval_api::names::Namespace;
use approval_core::evidence::{checkpoint::Checkpoint, note::PublicKey, origin, tree::Hash};
use approval_store::{
    Store, StoreError,
    evidence::trees::{Tree, TreeRoot},
};
use uuid::Uuid;

/// Why the file of the last checkpoints cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CheckpointFileError(pub(super) String);

/// A signed checkpoint: the log's epoch, size and root hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SavedCheckpoint {
    epoch: Uuid,
    size: i64,
    root: Hash,
}

/// The last checkpoint of each history, by namespace. The newest history is the last.
#[derive(Debug)]
pub(super) struct CheckpointFile {
    file: PathBuf,
    /// The temporary file for atomic writes. Servers can share `file`, so each uses its own name
    /// here.
    temp_file: PathBuf,
    checkpoints: BTreeMap<Namespace, Vec<SavedCheckpoint>>,
}

impl CheckpointFile {
    /// Reads the file. If there is none, it is created, so that a wrong path is noticed at startup.
    pub(super) fn open(file: &Path) -> Result<Self, String> {
        let checkpoints = read(file)?;
        let temp_file = file.with_extension(format!("new-{}", Uuid::new_v4()));
        let checkpoints = Self { file: file.to_owned(), temp_file, checkpoints };
        checkpoints.save()?;
        Ok(checkpoints)
    }

    /// Writes the file atomically.
    pub(super) fn save(&self) -> Result<(), String> {
        let mut text = String::new();
        for (namespace, seen) in &self.checkpoints {
            for SavedCheckpoint { epoch, size, root } in seen {
                // Writing to a string cannot fail.
                let _ = writeln!(text, "{namespace} {epoch} {size} {}", hex::encode(root));
            }
        }
        let write = || {
            let mut file = fs::File::create(&self.temp_file)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&self.temp_file, &self.file)
        };
        write().map_err(|error| format!("cannot be written: {error}"))
    }

    /// The last signed checkpoint of a tree.
    pub(super) fn last(&self, tree: &Tree) -> Option<TreeRoot> {
        let seen = self.checkpoints.get(&tree.namespace)?.last()?;
        (seen.epoch == tree.epoch).then_some(TreeRoot { size: seen.size, root: seen.root })
    }

    /// Whether a tree extends the saved checkpoint of its log.
    pub(super) async fn is_extended(&self, store: &Store, tree: &Tree) -> Result<bool, StoreError> {
        let Some(seen) = self.checkpoints.get(&tree.namespace) else { return Ok(true) };
        match seen.iter().rposition(|seen| seen.epoch == tree.epoch) {
            // `migrate --new-history` has run.
            None => Ok(true),
            Some(index)
                if index + 1 < seen.len() || tree.size.min(tree.newest) < seen[index].size =>
            {
                Ok(false)
            }
            // The usual case, which needs no read.
            Some(index) if signed(tree) == Some(seen[index]) => Ok(true),
            Some(index) => {
                let size = seen[index].size.cast_unsigned();
                Ok(store.root_at(tree, size).await? == seen[index].root)
            }
        }
    }

    pub(super) fn has(&self, namespace: &Namespace) -> bool {
        self.checkpoints.contains_key(namespace)
    }

    /// The namespaces with a checkpoint.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = &Namespace> {
        self.checkpoints.keys()
    }

    /// Remembers the checkpoint of a tree, if this key has signed it and it is newer than the last
    /// one. Returns whether it was saved.
    pub(super) fn remember(&mut self, tree: &Tree, key: &PublicKey) -> bool {
        let (Some(seen), Some((_, note))) = (signed(tree), &tree.signed) else { return false };
        if self.last(tree).is_some_and(|last| seen.size <= last.size) {
            return false;
        }
        let name = origin(key.name(), tree.namespace.as_str(), tree.epoch);
        let checkpoint = Checkpoint::verify(note, slice::from_ref(key));
        if !checkpoint.is_ok_and(|checkpoint| checkpoint.origin == name) {
            return false;
        }
        let checkpoints = self.checkpoints.entry(tree.namespace.clone()).or_default();
        match checkpoints.last_mut() {
            Some(last) if last.epoch == seen.epoch => *last = seen,
            Some(_) | None => checkpoints.push(seen),
        }
        true
    }
}

/// The namespaces that have a checkpoint in a file. A missing file has none.
///
/// # Errors
///
/// If the file exists, but is unreadable or malformed.
pub fn namespaces_in(file: &Path) -> Result<BTreeSet<Namespace>, CheckpointFileError> {
    Ok(read(file).map_err(CheckpointFileError)?.into_keys().collect())
}

/// The histories in the text of a checkpoint file. Other text has none.
pub fn epochs_in(text: &str) -> BTreeSet<Uuid> {
    text.lines().filter_map(parse).map(|(_, checkpoint)| checkpoint.epoch).collect()
}

fn read(file: &Path) -> Result<BTreeMap<Namespace, Vec<SavedCheckpoint>>, String> {
    let text = match fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| format!("cannot be read: {error}"))?,
    };
    let mut checkpoints: BTreeMap<Namespace, Vec<SavedCheckpoint>> = BTreeMap::new();
    for line in text.lines() {
        let (namespace, seen) = parse(line).ok_or("has a line that is not a checkpoint")?;
        checkpoints.entry(namespace).or_default().push(seen);
    }
    Ok(checkpoints)
}

fn signed(tree: &Tree) -> Option<SavedCheckpoint> {
    let Checkpoint { size, root, .. } = Checkpoint::of_note(&tree.signed.as_ref()?.1)?;
    Some(SavedCheckpoint { epoch: tree.epoch, size: size.cast_signed(), root })
}

fn parse(line: &str) -> Option<(Namespace, SavedCheckpoint)> {
    let mut words = line.split(' ');
    let namespace = Namespace::parse(words.next()?).ok()?;
    let epoch = words.next()?.parse().ok()?;
    let size = words.next()?.parse().ok()?;
    let root = hex::decode(words.next()?).ok()?.try_into().ok()?;
    Some((namespace, SavedCheckpoint { epoch, size, root }))
}

//! The last signed checkpoints, in a file outside the database. If a log does not extend its
//! checkpoint, the database was restored from a backup.
//!
//! New checkpoints are appended, one per line, so a torn write cannot damage an earlier one. When
//! the file has doubled, a compacted copy replaces it atomically. Servers can share the file, so
//! they lock it for each write.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs::{self, File, TryLockError},
    io::{self, ErrorKind, Write},
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    slice,
};

use approval_api::names::Namespace;
use approval_evidence::{checkpoint::Checkpoint, note::PublicKey, origin, tree::Hash};
use approval_store::{
    Store, StoreError,
    evidence::trees::{Consistency, Tree, TreeRoot},
};
use uuid::Uuid;

/// A smaller file is not worth compacting.
const MIN_COMPACTION_BYTES: u64 = 64 * 1024;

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
type Checkpoints = BTreeMap<Namespace, Vec<SavedCheckpoint>>;

/// The default has no path, so it cannot be saved.
#[derive(Debug, Default)]
pub(super) struct CheckpointFile {
    path: PathBuf,
    checkpoints: Checkpoints,
    /// The namespaces whose checkpoints are newer than the file's.
    unsaved: BTreeSet<Namespace>,
    /// The file's size after this server last compacted it.
    compacted_bytes: u64,
}

impl CheckpointFile {
    /// Reads the file. It is also written, so that a wrong path is noticed at startup.
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        let mut file = Self {
            path: path.to_owned(),
            checkpoints: read(path)?,
            unsaved: BTreeSet::new(),
            compacted_bytes: 0,
        };
        let written = file.try_lock().and_then(|locked| match locked {
            Some(locked) => file.compact(locked),
            None => Ok(()),
        });
        written.map_err(|error| format!("cannot be written: {error}"))?;
        Ok(file)
    }

    /// Writes the new checkpoints. If that fails, the next call does. The error is
    /// [`ErrorKind::WouldBlock`] if another process has locked the file.
    pub(super) fn save(&mut self) -> io::Result<()> {
        if self.unsaved.is_empty() {
            return Ok(());
        }

        let Some(mut locked) = self.try_lock()? else {
            return Err(io::Error::new(ErrorKind::WouldBlock, "another process holds its lock"));
        };
        let length = locked.metadata()?.len();
        let mut last_byte = [0];
        if length > 0 {
            locked.read_exact_at(&mut last_byte, length - 1)?;
        }

        // Appending to a torn line would make the new checkpoint unreadable.
        if last_byte != *b"\n" || length > MIN_COMPACTION_BYTES.max(2 * self.compacted_bytes) {
            self.compact(locked)?;
        } else {
            let new = self.unsaved.iter().filter_map(|log| self.checkpoints.get_key_value(log));
            locked.write_all(to_lines(new).as_bytes())?;
            locked.sync_data()?;
        }
        self.unsaved.clear();
        Ok(())
    }

    /// Opens the file for appending. `None` if another server holds its lock or just replaced it.
    fn try_lock(&self) -> io::Result<Option<File>> {
        let file = File::options().read(true).append(true).create(true).open(&self.path)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(error),
        }
        let is_current = file.metadata()?.ino() == fs::metadata(&self.path)?.ino();
        Ok(is_current.then_some(file))
    }

    /// Replaces the file with the last checkpoint of each history, from all servers.
    fn compact(&mut self, _locked: File) -> io::Result<()> {
        let mut merged = read(&self.path).map_err(io::Error::other)?;
        for (namespace, histories) in &self.checkpoints {
            for checkpoint in histories {
                insert(&mut merged, namespace.clone(), *checkpoint);
            }
        }
        let text = to_lines(merged.iter());
        let temp_path = self.path.with_added_extension("new");
        let mut temp = File::create(&temp_path)?;
        temp.write_all(text.as_bytes())?;
        temp.sync_all()?;
        fs::rename(&temp_path, &self.path)?;
        // A crash that undid the rename would also lose everything that is appended from now on.
        File::open(self.path.with_file_name("."))?.sync_all()?;
        self.compacted_bytes = text.len() as u64;
        Ok(())
    }

    /// The last signed checkpoint of a tree.
    pub(super) fn last(&self, tree: &Tree) -> Option<TreeRoot> {
        let seen = self.checkpoints.get(&tree.namespace)?.last()?;
        (seen.epoch == tree.epoch).then_some(TreeRoot { size: seen.size, root: seen.root })
    }

    /// A tree that does not extend the saved checkpoint of its log, if there is one.
    pub(super) async fn first_diverged<'a>(
        &self,
        store: &Store,
        trees: &'a [Tree],
    ) -> Result<Option<&'a Tree>, StoreError> {
        let mut to_compare = Vec::new();
        for tree in trees {
            match self.compare(tree) {
                Consistency::Extends => {}
                Consistency::Diverged => return Ok(Some(tree)),
                Consistency::ExtendsIf(earlier) => to_compare.push((tree, earlier)),
            }
        }
        store.first_diverged_tree(&to_compare).await
    }

    /// Compares a tree with the saved checkpoint of its log.
    pub(super) fn compare(&self, tree: &Tree) -> Consistency {
        let seen = self.checkpoints.get(&tree.namespace).map_or(&[][..], Vec::as_slice);
        // The epoch is unknown after `migrate --new-history`.
        let Some(index) = seen.iter().rposition(|seen| seen.epoch == tree.epoch) else {
            return Consistency::Extends;
        };
        let SavedCheckpoint { size, root, .. } = seen[index];
        if index + 1 < seen.len() || tree.size.min(tree.newest) < size {
            Consistency::Diverged
        } else if signed(tree) == Some(seen[index]) {
            Consistency::Extends
        } else {
            Consistency::ExtendsIf(TreeRoot { size, root })
        }
    }

    pub(super) fn has(&self, namespace: &Namespace) -> bool {
        self.checkpoints.contains_key(namespace)
    }

    /// The newest known history of a log, and the size of its last checkpoint.
    pub(super) fn newest(&self, namespace: &Namespace) -> Option<(Uuid, i64)> {
        let checkpoint = self.checkpoints.get(namespace)?.last()?;
        Some((checkpoint.epoch, checkpoint.size))
    }

    /// The namespaces with a checkpoint.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = &Namespace> {
        self.checkpoints.keys()
    }

    /// Remembers the checkpoint of a tree, if this key has signed it and it is newer than the last.
    pub(super) fn remember_published(&mut self, tree: &Tree, key: &PublicKey) {
        let (Some(seen), Some((_, note))) = (signed(tree), &tree.signed) else { return };
        if self.last(tree).is_some_and(|last| seen.size <= last.size) {
            return;
        }
        let name = origin(key.name(), tree.namespace.as_str(), tree.epoch);
        let checkpoint = Checkpoint::verify(note, slice::from_ref(key));
        if checkpoint.is_ok_and(|checkpoint| checkpoint.origin == name) {
            self.remember(tree, TreeRoot { size: seen.size, root: seen.root });
        }
    }

    /// Remembers a root that is known to be signed.
    pub(super) fn remember(&mut self, tree: &Tree, TreeRoot { size, root }: TreeRoot) {
        let checkpoint = SavedCheckpoint { epoch: tree.epoch, size, root };
        insert(&mut self.checkpoints, tree.namespace.clone(), checkpoint);
        self.unsaved.insert(tree.namespace.clone());
    }
}

/// Keeps the largest checkpoint of each history, because a slower server may append an older one.
fn insert(checkpoints: &mut Checkpoints, namespace: Namespace, new: SavedCheckpoint) {
    let histories = checkpoints.entry(namespace).or_default();
    match histories.iter_mut().find(|known| known.epoch == new.epoch) {
        Some(known) if known.size < new.size => *known = new,
        Some(_) => {}
        None => histories.push(new),
    }
}

fn to_lines<'a>(logs: impl Iterator<Item = (&'a Namespace, &'a Vec<SavedCheckpoint>)>) -> String {
    let mut text = String::new();
    for (namespace, histories) in logs {
        for SavedCheckpoint { epoch, size, root } in histories {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{namespace} {epoch} {size} {}", hex::encode(root));
        }
    }
    text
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

fn read(file: &Path) -> Result<Checkpoints, String> {
    let text = match fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| format!("cannot be read: {error}"))?,
    };
    let mut checkpoints = Checkpoints::new();
    for line in text.split_inclusive('\n') {
        match parse(line.trim_end()) {
            Some((namespace, seen)) => insert(&mut checkpoints, namespace, seen),
            // A torn append. The first line is never appended, so it cannot be torn.
            None if !line.ends_with('\n') && !checkpoints.is_empty() => {}
            None => return Err("has a line that is not a checkpoint".to_owned()),
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(name: &str) -> Tree {
        let namespace = Namespace::parse(name).unwrap();
        Tree { namespace, epoch: Uuid::nil(), size: 0, signed: None, newest: 0 }
    }

    fn save(file: &mut CheckpointFile, name: &str, size: i64) {
        file.remember(&tree(name), TreeRoot { size, root: [7; 32] });
        file.save().unwrap();
    }

    fn saved_size(path: &Path, name: &str) -> i64 {
        read(path).unwrap()[&tree(name).namespace][0].size
    }

    #[test]
    fn torn_append_loses_neither_earlier_nor_later_checkpoints() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("checkpoints");
        let mut file = CheckpointFile::open(&path).unwrap();
        save(&mut file, "acme", 900);
        let before = fs::read(&path).unwrap();
        save(&mut file, "acme", 1000);
        let after = fs::read(&path).unwrap();
        assert!(after.starts_with(&before), "it appends");
        for length in before.len()..after.len() - 1 {
            fs::write(&path, &after[..length]).unwrap();
            assert_eq!(saved_size(&path, "acme"), 900);
        }
        save(&mut file, "other", 1);
        assert_eq!([saved_size(&path, "acme"), saved_size(&path, "other")], [1000, 1]);

        for damaged in [before[..50].to_vec(), [&before[..], &b"acme\n"[..], &before[..]].concat()]
        {
            fs::write(&path, damaged).unwrap();
            assert!(CheckpointFile::open(&path).is_err());
        }
    }

    #[test]
    fn compaction_keeps_the_largest_checkpoints_of_all_servers() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("checkpoints");
        let [mut fast, mut slow] = [(); 2].map(|()| CheckpointFile::open(&path).unwrap());
        save(&mut fast, "acme", 9);
        save(&mut slow, "acme", 5);
        fs::write(&path, fs::read(&path).unwrap().repeat(1_000)).unwrap();
        save(&mut slow, "other", 1);
        assert_eq!(fs::read_to_string(&path).unwrap().lines().count(), 2);
        assert_eq!(saved_size(&path, "acme"), 9);

        let locked = slow.try_lock().unwrap();
        fast.checkpoints.values_mut().flatten().for_each(|checkpoint| checkpoint.size = 10);
        fast.unsaved.insert(Namespace::parse("acme").unwrap());
        assert_eq!(fast.save().unwrap_err().kind(), ErrorKind::WouldBlock);
        assert_eq!(saved_size(&path, "acme"), 9);
        drop(locked);
        fast.save().unwrap();
        assert_eq!(saved_size(&path, "acme"), 10);
    }
}

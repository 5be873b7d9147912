//! The last signed heads, in a file outside the database. If a log does not extend its head, the
//! database was restored from a backup.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
    slice,
};

use approval_api::names::Namespace;
use approval_core::evidence::{checkpoint::Checkpoint, note::PublicKey, origin, tree::Hash};
use uuid::Uuid;

use crate::store::{
    Store, StoreError,
    evidence::trees::{Grown, Tree},
};

/// A head that was signed: the history of the log, its size and its root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Seen {
    epoch: Uuid,
    size: i64,
    root: Hash,
}

/// The last head of each history, by namespace. The newest history is the last.
#[derive(Debug)]
pub(super) struct CheckpointFile {
    file: PathBuf,
    /// The file before it is complete. Servers can share `file`, so each has a name of its own for
    /// this one.
    incomplete: PathBuf,
    heads: BTreeMap<Namespace, Vec<Seen>>,
}

impl CheckpointFile {
    /// Reads the file. If there is none, it is created, so that a wrong path is noticed at start.
    pub(super) fn open(file: &Path) -> Result<Self, String> {
        let heads = read(file)?;
        let incomplete = file.with_extension(format!("new-{}", Uuid::new_v4()));
        let heads = Self { file: file.to_owned(), incomplete, heads };
        heads.save()?;
        Ok(heads)
    }

    /// Writes the file. A crash leaves the old one or the new one.
    pub(super) fn save(&self) -> Result<(), String> {
        let write = || {
            let mut file = fs::File::create(&self.incomplete)?;
            for (namespace, seen) in &self.heads {
                for Seen { epoch, size, root } in seen {
                    writeln!(file, "{namespace} {epoch} {size} {}", hex::encode(root))?;
                }
            }
            file.sync_all()?;
            fs::rename(&self.incomplete, &self.file)
        };
        write().map_err(|error| format!("cannot be written: {error}"))
    }

    /// The last signed head of a tree.
    pub(super) fn last(&self, tree: &Tree) -> Option<Grown> {
        let seen = self.heads.get(&tree.namespace)?.last()?;
        (seen.epoch == tree.epoch).then_some(Grown { size: seen.size, root: seen.root })
    }

    /// Whether a tree extends the head that was seen of its log.
    pub(super) async fn is_extended(&self, store: &Store, tree: &Tree) -> Result<bool, StoreError> {
        let Some(seen) = self.heads.get(&tree.namespace) else { return Ok(true) };
        match seen.iter().rposition(|seen| seen.epoch == tree.epoch) {
            // `migrate --new-history` has run.
            None => Ok(true),
            Some(place)
                if place + 1 < seen.len() || tree.size.min(tree.newest) < seen[place].size =>
            {
                Ok(false)
            }
            // The usual case, which needs no read.
            Some(place) if signed(tree) == Some(seen[place]) => Ok(true),
            Some(place) => {
                let size = seen[place].size.cast_unsigned();
                Ok(store.root_at(tree, size).await? == seen[place].root)
            }
        }
    }

    /// The namespaces with a head.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = &Namespace> {
        self.heads.keys()
    }

    /// Remembers the head of a tree, if this key has signed it and it is newer than the last one.
    /// Returns whether it is.
    pub(super) fn remember(&mut self, tree: &Tree, key: &PublicKey) -> bool {
        let (Some(seen), Some((_, note))) = (signed(tree), &tree.signed) else { return false };
        if self.last(tree).is_some_and(|last| seen.size <= last.size) {
            return false;
        }
        let name = origin(key.name(), tree.namespace.as_str(), tree.epoch);
        let head = Checkpoint::verify(note, slice::from_ref(key));
        if !head.is_ok_and(|head| head.origin == name) {
            return false;
        }
        let heads = self.heads.entry(tree.namespace.clone()).or_default();
        match heads.last_mut() {
            Some(last) if last.epoch == seen.epoch => *last = seen,
            Some(_) | None => heads.push(seen),
        }
        true
    }
}

/// The namespaces that have a head in a file. A missing file has none.
pub fn namespaces_in(file: &Path) -> Result<BTreeSet<Namespace>, String> {
    Ok(read(file)?.into_keys().collect())
}

fn read(file: &Path) -> Result<BTreeMap<Namespace, Vec<Seen>>, String> {
    let text = match fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| format!("cannot be read: {error}"))?,
    };
    let mut heads: BTreeMap<Namespace, Vec<Seen>> = BTreeMap::new();
    for line in text.lines() {
        let (namespace, seen) = parse(line).ok_or("has a line that is no head")?;
        heads.entry(namespace).or_default().push(seen);
    }
    Ok(heads)
}

fn signed(tree: &Tree) -> Option<Seen> {
    let Checkpoint { size, root, .. } = Checkpoint::of_note(&tree.signed.as_ref()?.1)?;
    Some(Seen { epoch: tree.epoch, size: size.cast_signed(), root })
}

fn parse(line: &str) -> Option<(Namespace, Seen)> {
    let mut words = line.split(' ');
    let namespace = Namespace::parse(words.next()?).ok()?;
    let (epoch, size) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    let root = hex::decode(words.next()?).ok()?.try_into().ok()?;
    Some((namespace, Seen { epoch, size, root }))
}

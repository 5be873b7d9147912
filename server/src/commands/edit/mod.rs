//! Replaces an installation's files atomically, after the new content has been checked.

use std::{
    fs::{self, File, Metadata},
    io::{self, Write},
    os::unix::fs::{MetadataExt, fchown},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use tempfile::NamedTempFile;

pub(super) mod toml_text;

/// A change to a file that is ready to be applied.
pub(super) struct Edit {
    path: PathBuf,
    /// The new content, with the old file's mode and owner. `None` if it is the same.
    new_file: Option<NamedTempFile>,
}

impl Edit {
    pub(super) fn new(path: &Path, change: impl FnOnce(&str) -> Result<String>) -> Result<Self> {
        let prepare = || -> Result<Self> {
            // A symbolic link stays one.
            let path = fs::canonicalize(path)?;
            let old = fs::read_to_string(&path)?;
            let metadata = fs::metadata(&path)?;
            let mut new = change(&old)?;
            if new.is_empty() {
                // An empty file counts as truncated.
                new.push('\n');
            }
            if new == old {
                return Ok(Self { path, new_file: None });
            }
            let file = private_file_beside(&path, &new, &metadata)?;
            file.as_file().set_permissions(metadata.permissions())?;
            Ok(Self { path, new_file: Some(file) })
        };
        prepare().with_context(|| format!("cannot change {}", path.display()))
    }

    /// A new private file with the owner of `like`, who must be able to back it up after a `sudo`.
    pub(super) fn secret(path: &Path, secret: &str, like: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let file = private_file_beside(&path, &format!("{secret}\n"), &fs::metadata(like)?)?;
        Ok(Self { path, new_file: Some(file) })
    }
}

fn private_file_beside(path: &Path, text: &str, owner: &Metadata) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    fchown(file.as_file(), Some(owner.uid()), Some(owner.gid()))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    Ok(file)
}

pub(super) fn apply(edits: Vec<Edit>) -> Result<()> {
    for Edit { path, new_file } in edits {
        let Some(file) = new_file else { continue };
        file.persist(&path).with_context(|| format!("cannot replace {}", path.display()))?;
        // A removed person must not return after a power failure.
        File::open(path.parent().unwrap_or(&path))?.sync_all()?;
        print_line!("Updated {}.", path.display());
    }
    Ok(())
}

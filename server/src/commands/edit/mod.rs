//! Replaces an installation's files atomically, after the new content has been checked, and only if
//! nobody else has changed them meanwhile.

use std::{
    fs::{self, File, Metadata},
    io::{self, Read, Write},
    os::{
        fd::AsFd,
        unix::fs::{MetadataExt, fchown},
    },
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use approval_api::text_file;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use tempfile::NamedTempFile;

pub(super) mod toml_text;

pub(super) const CHANGED_MEANWHILE: &str = "it was changed meanwhile; run this command again";

/// A change to a file that is ready to be applied.
pub(super) struct Edit {
    path: PathBuf,
    /// The new content, with the old file's mode and owner. `None` if it is the same.
    new_file: Option<NamedTempFile>,
    /// The content that the change is based on. `None` if it replaces any.
    old_text: Option<String>,
}

impl Edit {
    pub(super) fn new(path: &Path, change: impl FnOnce(&str) -> Result<String>) -> Result<Self> {
        Self::prepare(path, change).with_context(|| format!("cannot change {}", path.display()))
    }

    fn prepare(path: &Path, change: impl FnOnce(&str) -> Result<String>) -> Result<Self> {
        // A symbolic link stays one.
        let path = fs::canonicalize(path)?;
        let old = text_file::read(&path)?;
        let metadata = fs::metadata(&path)?;
        let mut new = change(&old)?;
        if new.is_empty() {
            // An empty file counts as truncated.
            new.push('\n');
        }
        if new == old {
            return Ok(Self { path, new_file: None, old_text: None });
        }
        let file = private_file_beside(&path, &new, &metadata)?;
        file.as_file().set_permissions(metadata.permissions())?;
        Ok(Self { path, new_file: Some(file), old_text: Some(old) })
    }

    /// A new private file with the owner of `like`, who must be able to back it up after a `sudo`.
    pub(super) fn secret(path: &Path, secret: &str, like: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let file = private_file_beside(&path, &format!("{secret}\n"), &fs::metadata(like)?)?;
        Ok(Self { path, new_file: Some(file), old_text: None })
    }

    /// Locks the file against [`append_to_stdout`], and checks that it is as it was read.
    fn lock_unchanged(&self) -> Result<Option<File>> {
        let Some(old_text) = &self.old_text else { return Ok(None) };
        let file = File::open(&self.path)?;
        file.lock()?;
        ensure!(text_file::read(&self.path)? == *old_text, CHANGED_MEANWHILE);
        Ok(Some(file))
    }
}

fn private_file_beside(path: &Path, text: &str, owner: &Metadata) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    fchown(file.as_file(), Some(owner.uid()), Some(owner.gid()))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    Ok(file)
}

/// Replaces a file with its text in UTF-8. The caller must hold the file's lock.
pub(super) fn convert_to_utf8(path: &Path) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    let metadata = fs::metadata(&path)?;
    let file = private_file_beside(&path, &text_file::read(&path)?, &metadata)?;
    file.as_file().set_permissions(metadata.permissions())?;
    file.persist(&path).map_err(|failure| failure.error)?;
    File::open(path.parent().unwrap_or(&path))?.sync_all()
}

/// Replaces no file if any of them has changed since it was read.
pub(super) fn apply(edits: Vec<Edit>) -> Result<()> {
    LockedEdits::new(edits)?.apply()
}

/// Edits whose files are locked, and have not changed since they were read.
pub(super) struct LockedEdits {
    edits: Vec<Edit>,
    _locks: Vec<File>,
}

impl LockedEdits {
    pub(super) fn new(edits: Vec<Edit>) -> Result<Self> {
        let mut locks = Vec::new();
        for edit in &edits {
            let not_changed =
                || format!("no file was replaced, because of {}", edit.path.display());
            locks.extend(edit.lock_unchanged().with_context(not_changed)?);
        }
        Ok(Self { edits, _locks: locks })
    }

    pub(super) fn apply(self) -> Result<()> {
        for Edit { path, new_file, .. } in self.edits {
            let Some(file) = new_file else { continue };
            file.persist(&path).with_context(|| format!("cannot replace {}", path.display()))?;
            // A removed person must not return after a power failure.
            File::open(path.parent().unwrap_or(&path))?.sync_all()?;
            print_line!("Updated {}.", path.display());
        }
        Ok(())
    }
}

/// Prints a line that the shell may append to a file which [`apply`] replaces. The shell opened it
/// before this program started, so it may have been replaced already, and the line would be lost.
pub(super) fn append_to_stdout(line: &str) -> Result<()> {
    let appended = appended_file()?;
    if let Some(file) = &appended {
        file.lock()?;
    }
    print_line!("{line}");
    if let Some(file) = &appended {
        let is_replaced = file.metadata()?.nlink() == 0;
        file.unlock()?;
        ensure!(!is_replaced, "the entry is lost, because its file was replaced meanwhile");
    }
    Ok(())
}

/// Whether the shell appends the output to a file in UTF-16. `false` if that file is unreadable.
pub(super) fn stdout_appends_to_utf16() -> Result<bool> {
    if appended_file()?.is_none() {
        return Ok(false);
    }
    // The shell has opened the file only for writing.
    let mut start = [0; 2];
    let read = File::open("/proc/self/fd/1").and_then(|mut file| file.read_exact(&mut start));
    Ok(read.is_ok() && text_file::is_utf16(&start))
}

/// Standard output, if it is a file that was opened with `>>`.
fn appended_file() -> Result<Option<File>> {
    let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let flags = OFlag::from_bits_truncate(fcntl(&file, FcntlArg::F_GETFL)?);
    let is_appending = flags.contains(OFlag::O_APPEND) && file.metadata()?.is_file();
    Ok(is_appending.then_some(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_file_is_replaced_if_one_has_changed_since_it_was_read() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["policy.toml", "tokens.toml"].map(|name| dir.path().join(name));
        let edits = files.each_ref().map(|file| {
            fs::write(file, "old\n").unwrap();
            Edit::new(file, |_| Ok("edited\n".to_owned())).unwrap()
        });
        fs::write(&files[1], "old\nappended\n").unwrap();
        let why = format!("{:#}", apply(edits.into()).unwrap_err());
        assert!(why.contains("tokens.toml: it was changed meanwhile"), "{why}");
        let texts = files.map(|file| fs::read_to_string(file).unwrap());
        assert_eq!(texts, ["old\n", "old\nappended\n"]);
    }
}

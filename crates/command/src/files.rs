//! Reads hand-written files, and writes private ones.

use std::{
    fmt::Display,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use approval_api::text_file;
use tempfile::NamedTempFile;

/// All errors in the files, one per line: `FILE: line N: message`.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct FileErrors(pub Vec<String>);

/// Reads and parses a file.
///
/// # Errors
///
/// The error lists all problems in it.
pub fn read<T, E: Display>(
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, Vec<E>>,
) -> Result<T, FileErrors> {
    let name = path.display();
    let text = text_file::read(path)
        .map_err(|error| FileErrors(vec![format!("{name}: cannot be read: {error}")]))?;
    parse(&text).map_err(|errors| {
        FileErrors(errors.iter().map(|error| format!("{name}: {error}")).collect())
    })
}

/// Reads the files that `file` names. A relative path starts at its directory.
///
/// # Errors
///
/// If the file cannot be read.
pub fn named_by(file: &Path) -> impl Fn(&str) -> io::Result<Vec<u8>> {
    move |name: &str| fs::read(path_beside(file, name))
}

/// The path of a file that `file` names.
pub fn path_beside(file: &Path, name: &str) -> PathBuf {
    file.parent().unwrap_or(file).join(name)
}

/// Writes `text` and a newline to a file that only this user can read. Readers never see partial
/// contents, and the file is on disk when this returns.
///
/// # Errors
///
/// If the file cannot be created or written.
pub fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let directory = path.with_file_name(".");
    // The temporary file gets an unused name, and the mode 0600.
    let mut file = NamedTempFile::new_in(&directory)?;
    writeln!(file, "{text}")?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn private_file_replaces_only_the_file_of_its_name() {
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("evidence.key");
        let other = directory.path().join("evidence.new");
        fs::write(&key, "old").unwrap();
        fs::write(&other, "another key").unwrap();
        write_private(&key, "new").unwrap();
        assert_eq!(fs::read_to_string(&key).unwrap(), "new\n");
        assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_to_string(&other).unwrap(), "another key");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 2);
    }
}

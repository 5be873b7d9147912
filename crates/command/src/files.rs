//! Reads hand-written files, and writes private ones.

use std::{
    fmt::Display,
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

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
    let text = fs::read_to_string(path)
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
/// contents.
///
/// # Errors
///
/// If the file cannot be created or written.
pub fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("new");
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&new)?;
    file.set_permissions(fs::Permissions::from_mode(0o600))?;
    writeln!(file, "{text}")?;
    fs::rename(new, path)
}

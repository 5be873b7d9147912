//! Lists the SQL in `migrations/`, for `schema::migration_files` to embed.
//!
//! A migration is a file such as `V2__tickets.sql`, or a directory such as `V1__schema` with parts
//! such as `01_versions.sql`. Any other entry fails the build, because it would never be applied.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

const DIRECTORY: &str = "../../migrations";

/// The entries of that directory that are not migrations.
const OTHER_ENTRIES: [&str; 2] = ["grants.sql", "revert"];

fn main() -> io::Result<()> {
    println!("cargo:rerun-if-changed={DIRECTORY}");

    let mut migrations = Vec::new();
    for entry in sorted_entries(&fs::canonicalize(DIRECTORY)?)? {
        if !OTHER_ENTRIES.contains(&file_name(&entry)) {
            migrations.push(migration(&entry)?);
        }
    }

    migrations.sort();
    if !migrations.iter().map(|(version, _)| *version).eq((1..).take(migrations.len())) {
        return Err(io::Error::other("migrations must be numbered 1, 2, 3 and so on, once each"));
    }

    let expressions: Vec<String> = migrations.into_iter().map(|(_, source)| source).collect();
    let output = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default()).join("migrations.rs");
    fs::write(output, format!("vec![{}]", expressions.join(", ")))
}

/// A migration's version, and the Rust expression that constructs it.
fn migration(entry: &Path) -> io::Result<(u32, String)> {
    let name = file_name(entry);
    let stem = if entry.is_dir() { Some(name) } else { name.strip_suffix(".sql") };
    let Some((version, subject)) = stem.and_then(parse_migration_name) else {
        return Err(misnamed(entry, "V2__tickets.sql"));
    };

    let expression = if entry.is_dir() {
        format!("Migration::in_parts({version}, {subject:?}, &[{}])", parts(entry)?.join(", "))
    } else {
        format!("Migration::new({version}, {subject:?}, include_str!({entry:?}))")
    };
    Ok((version, expression))
}

/// For each part in a migration's directory, the Rust expression for its name and its SQL.
fn parts(directory: &Path) -> io::Result<Vec<String>> {
    let mut parts = Vec::new();
    for part in sorted_entries(directory)? {
        let name = file_name(&part);
        if !is_part_name(name) || part.is_dir() {
            return Err(misnamed(&part, "01_versions.sql"));
        }
        parts.push(format!("({name:?}, include_str!({part:?}))"));
    }
    Ok(parts)
}

/// Splits `V2__tickets` into 2 and `tickets`.
fn parse_migration_name(name: &str) -> Option<(u32, &str)> {
    let (version, subject) = name.strip_prefix('V')?.split_once("__")?;
    let version = version.parse().ok()?;
    is_identifier(subject).then_some((version, subject))
}

/// Requires two digits, so that the order of the names is the order of the numbers.
fn is_part_name(name: &str) -> bool {
    let Some((number, subject)) = name.strip_suffix(".sql").and_then(|stem| stem.split_once('_'))
    else {
        return false;
    };
    number.len() == 2 && number.bytes().all(|byte| byte.is_ascii_digit()) && is_identifier(subject)
}

fn is_identifier(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Leaves out hidden files, such as an editor's swap files.
fn sorted_entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = file_name(&path);
        if !name.starts_with('.') || name.ends_with(".sql") {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn misnamed(path: &Path, example: &str) -> io::Error {
    let path = path.display();
    io::Error::other(format!("{path} would never be applied; name it like {example}, or remove it"))
}

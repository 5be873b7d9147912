//! The environment variables that concern PostgreSQL's programs.

use std::{env, ffi::OsString, path::PathBuf};

/// The names of the variables that PostgreSQL's own tools read.
pub fn libpq_variables() -> impl Iterator<Item = OsString> {
    env::vars_os().map(|(name, _)| name).filter(|name| name.as_encoded_bytes().starts_with(b"PG"))
}

/// The directories that may hold PostgreSQL's binaries: `PG_BIN` and the PATH.
pub fn postgres_search_paths() -> (Option<PathBuf>, Vec<PathBuf>) {
    let path = env::var_os("PATH").map(|path| env::split_paths(&path).collect());
    (env::var_os("PG_BIN").map(PathBuf::from), path.unwrap_or_default())
}

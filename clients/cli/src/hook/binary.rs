//! The binary that a hook's command starts with.

use std::{env, io};

use approval_command::{Program, shell};

use crate::environment;

pub(super) const BINARY_NAME: &str = Program::Ctl.name();

/// Whether a command runs `hook` of this binary, or of another copy of it.
pub(super) fn runs_hook(command: &str, binary: &str) -> bool {
    let Some((first, _)) = command.split_once(" hook ") else { return false };
    let path = match first.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) {
        Some(quoted) => quoted,
        None if first.contains(' ') => return false,
        None => first,
    };
    let name = path.rsplit('/').next().unwrap_or(path);
    first == binary || name.starts_with(BINARY_NAME)
}

/// This binary's absolute path, quoted, because an editor may start the agent with another `PATH`.
/// A link in `PATH` is preferred: it stays valid when a package manager upgrades its target.
pub(super) fn binary() -> io::Result<String> {
    let real = env::current_exe()?.canonicalize()?;
    let mut links = environment::search_path().into_iter().map(|path| path.join(BINARY_NAME));
    let link =
        links.find(|link| link.is_absolute() && link.canonicalize().is_ok_and(|to| to == real));
    let path = link.unwrap_or(real).into_os_string().into_string();
    Ok(shell::quote(&path.map_err(|_| io::Error::other("the binary's path is not UTF-8"))?))
}

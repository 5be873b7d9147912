//! The operating system user, and environment variables that have no command-line option. All
//! differences between Linux and macOS are here.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

use etcetera::{BaseStrategy, base_strategy::Xdg};
use nix::{sys::signal::Signal, unistd};

/// The command that opens a URL in the user's browser.
pub(crate) const URL_OPENER: &str = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };

/// Whether [`is_ignored`] works on this system.
pub(crate) const DETECTS_IGNORED_SIGNALS: bool = cfg!(target_os = "linux");

const TOKEN_VARIABLE: &str = "APPROVAL_AUTHORITY_TOKEN";

/// The variables with our credential. A gated program must not inherit them, or it could request
/// and consume approvals.
pub(crate) const CREDENTIAL_VARIABLES: [&str; 2] =
    [TOKEN_VARIABLE, "APPROVAL_AUTHORITY_TOKEN_FILE"];

/// A person's token. It is not an argument, because other users can read a process's arguments.
pub(crate) fn token() -> Option<String> {
    env::var(TOKEN_VARIABLE).ok().filter(|token| !token.is_empty())
}

/// The variable with a person's credential, if there is one.
pub(crate) fn credential_variable() -> Option<&'static str> {
    CREDENTIAL_VARIABLES.into_iter().find(|name| is_set(name))
}

/// Whether this computer has a display for a browser. Over SSH, `xdg-open` would start one in the
/// terminal.
pub(crate) fn has_display() -> bool {
    cfg!(target_os = "macos") || is_set("DISPLAY") || is_set("WAYLAND_DISPLAY")
}

/// Whether this is a CI job. Some runners give it a terminal, but nobody types there.
pub(crate) fn is_ci() -> bool {
    is_set("CI")
}

fn is_set(name: &str) -> bool {
    env::var_os(name).is_some_and(|value| !value.is_empty())
}

/// The directory that a variable names, unless it is unset or empty.
pub(crate) fn directory(variable: &str) -> Option<PathBuf> {
    env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// The directories in `PATH`.
pub(crate) fn search_path() -> Vec<PathBuf> {
    env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect()
}

/// The root of the nearest Git repository or worktree.
pub(crate) fn git_root(directory: &Path) -> Option<&Path> {
    directory.ancestors().find(|path| path.join(".git").exists())
}

/// The directory for the last login, and the hooks' sessions and key. It follows the XDG Base
/// Directory Specification, also on macOS, as `gh` does. `None`: the user has no home.
pub(crate) fn state_dir() -> Option<PathBuf> {
    Some(Xdg::new().ok()?.state_dir()?.join("approval-authority"))
}

/// Whether this process ignores a signal, as under `nohup`. Always false on macOS, where only
/// unsafe code can find out.
pub(crate) fn is_ignored(signal: Signal) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal as i32 - 1)) != 0)
}

/// The machine's name.
pub(crate) fn host_name() -> String {
    let name = unistd::gethostname().map(|name| name.to_string_lossy().into_owned());
    name.unwrap_or_else(|_| "an unknown machine".to_owned())
}

/// The operating system user's name. Ignores `$USER`, which an agent can set.
pub(crate) fn system_user() -> io::Result<String> {
    let id = unistd::getuid();
    // Containers can run as a user without a name.
    Ok(unistd::User::from_uid(id)?.map_or_else(|| id.to_string(), |user| user.name))
}

//! The two programs under test.

use std::path::{Path, PathBuf};

use tokio::process::Command;

/// The path of `approval-authority`.
pub const SERVER: &str = env!("CARGO_BIN_EXE_approval-authority");

/// The arguments that end the stops of a restore.
pub const RESUME_RESTORE: &[&str] = &["force-resume", "--restore", "--reason", "a test"];

/// The path of `approvalctl`.
///
/// Cargo only names the binaries of the package under test, so this one is found next to the
/// server. `cargo test --workspace` builds it.
pub fn ctl() -> PathBuf {
    let path = Path::new(SERVER).with_file_name("approvalctl");
    assert!(path.exists(), "{} is missing: run the tests with --workspace", path.display());
    path
}

/// Runs `approvalctl` without a log, and kills it when dropped.
pub fn approvalctl() -> Command {
    let mut command = Command::new(ctl());
    command.kill_on_drop(true).env("RUST_LOG", "off");
    command
}

/// The directory that holds both programs, for the `PATH` of a shell.
pub fn directory() -> PathBuf {
    ctl().parent().expect("a directory").to_owned()
}

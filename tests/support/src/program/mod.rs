//! The two programs under test.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use tokio::process::Command;

use crate::server::program;

mod dev;
mod person;
mod programs;
mod terminal;

pub use self::{
    dev::Dev,
    person::{Person, Token},
    programs::Programs,
    terminal::Terminal,
};

/// The arguments that end the stops of a restore.
pub const RESUME_RESTORE: &[&str] = &["force-resume", "--restore", "--reason", "a test"];

/// The path of `approval-authority`. Cargo and nextest name it to a running test.
pub fn server_path() -> String {
    env::var("CARGO_BIN_EXE_approval-authority").unwrap()
}

/// A directory in Cargo's target directory, for logs and records that outlast a test.
pub fn scratch_directory() -> PathBuf {
    let path = Path::new(&server_path()).ancestors().nth(2).unwrap().join("tmp");
    fs::create_dir_all(&path).unwrap();
    path
}

/// The path of `approvalctl`.
///
/// Cargo only names the binaries of the package under test, so this one is found next to the
/// server. `cargo test --workspace` builds it.
pub fn ctl() -> PathBuf {
    let path = Path::new(&server_path()).with_file_name("approvalctl");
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
    ctl().parent().unwrap().to_owned()
}

#[derive(Debug)]
pub struct CommandOutput {
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

/// `approvalctl`, without the environment variables of this test run.
pub fn bare(arguments: &[&str]) -> Command {
    isolated(approvalctl(), arguments)
}

/// `approval-authority`, without the environment variables of this test run.
pub fn bare_server(arguments: &[&str]) -> Command {
    isolated(program(), arguments)
}

pub fn isolated(mut command: Command, arguments: &[&str]) -> Command {
    for name in ["NO_COLOR", "CLICOLOR", "CLICOLOR_FORCE", "CI", "DISPLAY", "WAYLAND_DISPLAY"] {
        command.env_remove(name);
    }
    for name in ["SERVER", "NAMESPACE", "TOKEN", "TOKEN_FILE", "CA"] {
        command.env_remove(format!("APPROVAL_AUTHORITY_{name}"));
    }
    // The developer may be logged in, and has a time zone.
    command.env("XDG_STATE_HOME", "/nowhere").env("TZ", "UTC").env("TERM", "xterm-256color");
    command.args(arguments);
    command
}

pub async fn run(command: Command) -> CommandOutput {
    run_with(command, Stdio::null()).await
}

pub async fn run_with(mut command: Command, input: impl Into<Stdio>) -> CommandOutput {
    let done = command.stdin(input).output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    CommandOutput { code: done.status.code(), out: text(done.stdout), err: text(done.stderr) }
}

/// The errors of a `serve` that refuses to start.
pub async fn refuses(dir: &std::path::Path) -> String {
    let mut command = program();
    command.arg("serve").arg("--config").arg(dir.join("approval-authority.toml"));
    let output = command.stderr(Stdio::piped()).output().await.unwrap();
    assert_eq!(output.status.code(), Some(1));
    String::from_utf8(output.stderr).unwrap()
}

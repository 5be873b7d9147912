//! One small server: `init`, the private PostgreSQL, and the guide in
//! `docs/tutorials/small-team.md`.

use std::{
    fs,
    net::SocketAddr,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use tempfile::TempDir;
use test_support::{
    harness::Caller,
    program::{CommandOutput, bare, bare_server, run},
    server::start,
};
use tokio::process::{Child, Command};

mod backups;
mod full_disk;
mod gate_an_api;
mod guide;
mod init;
mod people;
mod private_database;
mod removals;
mod sessions;
mod shell;

const URL: &str = "https://approvals.example.com";

/// A home directory that only its owner can enter, as root's is.
fn private_home() -> TempDir {
    let home = tempfile::tempdir().unwrap();
    fs::set_permissions(home.path(), PermissionsExt::from_mode(0o700)).unwrap();
    home
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// A directory for `init`.
struct Installation {
    dir: PathBuf,
    _home: TempDir,
}

impl Installation {
    fn empty() -> Self {
        let home = private_home();
        let dir = home.path().join("approvals");
        fs::create_dir(&dir).unwrap();
        Self { dir, _home: home }
    }

    /// An installation after `init` for alice and bob, with more arguments.
    async fn new(arguments: &[&str]) -> Self {
        let installation = Self::empty();
        let output = installation.init(arguments).await;
        assert_eq!(output.code, Some(0), "{output:?}");
        installation
    }

    async fn init(&self, arguments: &[&str]) -> CommandOutput {
        let mut command = self.command(&["init", URL, "--approver", "alice", "--approver", "bob"]);
        command.args(arguments);
        run(command).await
    }

    /// A command in the directory. A server listens on any free ports.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = bare_server(arguments);
        for listener in ["SERVER", "ADMIN", "INBOX"] {
            command.env(format!("APPROVAL_AUTHORITY_{listener}__LISTEN"), "127.0.0.1:0");
        }
        command.current_dir(&self.dir);
        command
    }

    async fn run(&self, arguments: &[&str]) -> CommandOutput {
        run(self.command(arguments)).await
    }

    /// Runs `approvalctl` in the directory.
    async fn ctl(&self, arguments: &[&str]) -> CommandOutput {
        let mut command = bare(arguments);
        command.current_dir(&self.dir);
        run(command).await
    }

    async fn serve(&self) -> (Child, SocketAddr) {
        start(self.command(&["serve"])).await
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.join(file)).expect(file)
    }

    async fn caller(&self, address: SocketAddr, subject: &str) -> Caller {
        Caller::with_token(address, self.read(&format!("{subject}.token")).trim()).await
    }

    fn files(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.dir).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string());
        let mut names: Vec<String> = names.map(|name| name.unwrap()).collect();
        names.sort();
        names
    }
}

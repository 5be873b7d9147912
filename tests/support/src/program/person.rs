//! Somebody who runs `approvalctl`.

use std::{net::SocketAddr, os::unix::fs::PermissionsExt, path::PathBuf};

use nix::pty::Winsize;
use tempfile::TempDir;
use tokio::process::Command;

use crate::program::{CommandOutput, Terminal, bare, run};

/// A file with a token, which can be replaced.
pub struct Token(TempDir);

impl Token {
    /// The token of one of the harness's subjects, or an unknown one.
    pub fn of(subject: &str) -> Self {
        Self::new(&format!("{subject}-token-for-tests"))
    }

    pub fn new(text: &str) -> Self {
        let token = Self(tempfile::tempdir().unwrap());
        token.replace(text);
        token
    }

    pub fn replace(&self, text: &str) {
        let new = self.0.path().join("new");
        std::fs::write(&new, text).unwrap();
        std::fs::set_permissions(&new, PermissionsExt::from_mode(0o600)).unwrap();
        std::fs::rename(new, self.path()).unwrap();
    }

    pub fn path(&self) -> PathBuf {
        self.0.path().join("token")
    }
}

/// A CLI user, interactive or scripted.
pub struct Person {
    server: SocketAddr,
    pub token: Token,
}

impl Person {
    /// One of the harness's subjects.
    pub fn of(subject: &str, server: SocketAddr) -> Self {
        Self { server, token: Token::of(subject) }
    }

    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = bare(arguments);
        command.arg("--server").arg(self.server.to_string());
        command.arg("--token-file").arg(self.token.path());
        command
    }

    /// Starts `approvalctl run` for the deletion of a workspace, and waits until it is held. Its
    /// command prints the line `ran`.
    pub async fn starts_pipeline(&self, workspace: &str) -> Terminal {
        let mut command = self.command(&["run", "--wait", "30m", workspace, "delete_workspace"]);
        command.args(["--", "echo", "ran"]).kill_on_drop(true);
        let mut terminal = Terminal::start(command);
        terminal.shows("waiting: ").await;
        terminal
    }

    /// Runs `approvalctl` without a terminal.
    pub async fn runs(&self, arguments: &[&str]) -> CommandOutput {
        run(self.command(arguments)).await
    }

    /// Starts `approvalctl` on a terminal of its own.
    pub fn types(&self, arguments: &[&str]) -> Terminal {
        Terminal::start(self.command(arguments))
    }

    /// Starts `approvalctl` on a terminal with `rows` rows of 80 columns.
    pub fn types_within(&self, rows: u16, arguments: &[&str]) -> Terminal {
        let size = Winsize { ws_row: rows, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
        Terminal::of_size(Some(&size), self.command(arguments))
    }
}

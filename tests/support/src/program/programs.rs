//! Both programs of any build, such as an earlier release.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use tempfile::TempDir;
use tokio::process::Command;

use super::{isolated, run};
use crate::{
    poll::eventually,
    server::{Process, write_deployment},
};

/// The directory that has `approval-authority` and `approvalctl`.
pub struct Programs(pub PathBuf);

impl Programs {
    /// Runs one of them without a log, and kills it when dropped.
    pub fn command(&self, name: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.0.join(name));
        command.kill_on_drop(true).env("RUST_LOG", "off");
        isolated(command, arguments)
    }

    /// `approvalctl`, for a command that calls a server.
    pub fn ctl(&self, server: SocketAddr, token_file: &Path, arguments: &[&str]) -> Command {
        let mut command = self.command("approvalctl", arguments);
        command.arg("--server").arg(server.to_string()).arg("--token-file").arg(token_file);
        command
    }

    /// Repeats `migrate` until it succeeds, as the runbook says.
    pub async fn migrate(&self, owner_url: &str) {
        let dir = TempDir::new().unwrap();
        let config = write_deployment(dir.path(), owner_url, "");
        eventually("`migrate` succeeds", async || {
            let mut command = self.command("approval-authority", &["migrate", "--config"]);
            command.arg(&config);
            let output = run(command).await;
            println!("{output:?}");
            output.code == Some(0)
        })
        .await;
    }

    /// Runs `serve` with the tests' policy and tokens, and waits until it listens.
    pub async fn serve(&self, url: &str, address: SocketAddr) -> Process {
        let dir = TempDir::new().unwrap();
        write_deployment(dir.path(), url, "");
        let mut command = self.command("approval-authority", &[]);
        command.env("APPROVAL_AUTHORITY_SERVER__LISTEN", address.to_string());
        Process::run(dir, command).await
    }
}

//! Servers as processes of their own, which can be signalled and have a log.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    sync::mpsc,
};

use super::{policy_text, tokens_text};
use crate::{harness::Caller, processes::send_signal};

/// A server in its own process, which is killed on drop.
pub struct Process {
    pub address: SocketAddr,
    pub child: Child,
    dir: TempDir,
    log: mpsc::UnboundedReceiver<String>,
}

impl Process {
    /// `serve` on a deployment that the test has written.
    pub async fn of(dir: TempDir) -> Self {
        Self::run(dir, program()).await
    }

    /// Like [`Self::of`], with another `approval-authority` or another environment.
    pub async fn run(dir: TempDir, mut command: Command) -> Self {
        let config = dir.path().join("approval-authority.toml");
        command.env("RUST_LOG", "approval=info").stderr(Stdio::piped());
        command.arg("serve").arg("--config").arg(config);
        let (mut child, address) = start(command).await;
        let log = log_of(&mut child);
        Self { address, child, dir, log }
    }

    /// Replaces one of the deployment's files.
    pub fn write(&self, file: &str, text: &str) {
        std::fs::write(self.file(file), text).unwrap();
    }

    /// One of the deployment's files.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The unread log lines, up to and including the first that contains these words.
    pub async fn logs(&mut self, words: &str) -> Vec<String> {
        until(&mut self.log, words).await
    }

    pub async fn caller(&self, subject: &str) -> Caller {
        Caller::new(self.address, subject).await
    }

    /// The address of the admin listener. It is logged once, at startup.
    pub async fn admin(&mut self) -> SocketAddr {
        admin_of(&mut self.log).await
    }

    /// The process's resident memory.
    pub fn resident_kib(&self) -> i64 {
        self.memory_kib("VmRSS:")
    }

    /// The process's peak resident memory.
    pub fn peak_kib(&self) -> i64 {
        self.memory_kib("VmHWM:")
    }

    fn memory_kib(&self, key: &str) -> i64 {
        let pid = self.child.id().unwrap();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let line = status.lines().find(|line| line.starts_with(key)).unwrap();
        line.split_whitespace().nth(1).and_then(|kib| kib.parse().ok()).unwrap()
    }

    /// Stops it gracefully, and returns the rest of its log.
    pub async fn stop(mut self) -> Vec<String> {
        self.signal(nix::sys::signal::Signal::SIGTERM);
        let ended = tokio::time::timeout(Duration::from_secs(30), self.child.wait()).await;
        assert!(ended.unwrap().unwrap().success());
        let mut log = Vec::new();
        while let Some(line) = self.log.recv().await {
            log.push(line);
        }
        log
    }

    pub fn signal(&self, signal: nix::sys::signal::Signal) {
        send_signal(&self.child, signal);
    }
}

/// The program under test.
pub fn program() -> Command {
    let mut command = Command::new(crate::program::server_path());
    command.kill_on_drop(true).env("RUST_LOG", "off");
    command
}

pub(super) fn program_with_max_memory(mib: u64) -> Command {
    let mut command = Command::new("sh");
    command.arg("-c").arg(format!("ulimit -d {} && exec \"$@\"", mib * 1024)).arg("sh");
    command.arg(crate::program::server_path()).kill_on_drop(true);
    // Each thread takes some of it, and a large machine has many.
    command.env("TOKIO_WORKER_THREADS", "2");
    command
}

/// Runs one of the owner's commands, which must succeed. Returns its output.
pub async fn run_as_owner(owner_url: &str, arguments: &[&str]) -> String {
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), owner_url, "");
    let output = program().current_dir(dir.path()).args(arguments).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Starts a server and waits until it says where it listens.
pub async fn start(mut command: Command) -> (Child, SocketAddr) {
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    loop {
        let line = lines.next_line().await.unwrap().expect("it listens before it ends");
        if let Some(address) = line.strip_prefix("listening on ") {
            // Discard further output, so that the process never blocks on the pipe.
            tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
            return (child, address.parse().unwrap());
        }
    }
}

/// Buffers a process's log lines until the test reads them.
pub fn log_of(child: &mut Child) -> mpsc::UnboundedReceiver<String> {
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let (sender, log) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok(Some(line)) = lines.next_line().await {
            // Read to the end, so that the process never blocks on the pipe.
            let _ = sender.send(line);
        }
    });
    log
}

/// Reads the admin listener's address from the startup log.
pub async fn admin_of(log: &mut mpsc::UnboundedReceiver<String>) -> SocketAddr {
    let lines = until(log, "readiness on http://").await;
    let (_, address) = lines.last().and_then(|line| line.split_once("http://")).unwrap();
    // In a JSON log, more fields follow.
    let address = address.split('"').next().expect("the first part");
    address.trim().parse().unwrap()
}

/// The lines of a log up to one with these words, which is the last of them.
pub async fn until(log: &mut mpsc::UnboundedReceiver<String>, words: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    while !lines.last().is_some_and(|line| line.contains(words)) {
        let line = tokio::time::timeout(Duration::from_secs(90), log.recv()).await;
        let line = line.ok().flatten();
        lines.push(line.unwrap_or_else(|| panic!("no {words:?} in {lines:#?}")));
    }
    lines
}

/// Writes the files of a deployment. Returns the path of the configuration.
pub fn write_deployment(dir: &Path, url: &str, more: &str) -> PathBuf {
    std::fs::write(dir.join("tokens.toml"), tokens_text()).unwrap();
    std::fs::write(dir.join("policy.toml"), policy_text()).unwrap();
    let url = toml::Value::from(url);
    let config = format!(
        r#"
[server]
listen = "127.0.0.1:0"
[admin]
listen = "127.0.0.1:0"
[database]
url = {url}
[auth.tokens]
file = "tokens.toml"
[policy]
file = "policy.toml"
{more}
"#
    );
    let file = dir.join("approval-authority.toml");
    std::fs::write(&file, config).unwrap();
    file
}

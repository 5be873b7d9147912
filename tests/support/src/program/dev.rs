//! `approval-authority dev`, as a process.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
};

use crate::{harness::Caller, processes::send_signal, server::program};

/// A running `dev`.
pub struct Dev {
    pub address: SocketAddr,
    /// The command's output.
    pub output: String,
    pub dir: PathBuf,
    pub child: Child,
    pub remove: bool,
}

impl Dev {
    pub async fn start_fresh() -> Self {
        Self::start_in(&Self::new_dir()).await
    }

    /// An empty directory for `dev`.
    pub fn new_dir() -> PathBuf {
        tempfile::Builder::new().prefix("aa-dev-").tempdir().unwrap().keep()
    }

    /// Removes the directory at the end.
    pub async fn start_in(dir: &Path) -> Self {
        Self::start_with(dir, &[]).await
    }

    /// The same with more arguments.
    pub async fn start_with(dir: &Path, arguments: &[&str]) -> Self {
        let mut dev = Self::start(dir, arguments).await;
        dev.remove = true;
        dev
    }

    pub async fn start(dir: &Path, arguments: &[&str]) -> Self {
        let mut command = program();
        command.args(["dev", "--listen", "127.0.0.1:0", "--data-dir"]).arg(dir).args(arguments);
        // A developer's shell can have it, for another database.
        command.env("PGPORT", "6543");
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut output = String::new();
        while let Some(line) = lines.next_line().await.unwrap() {
            output.push_str(&line);
            output.push('\n');
            if line.starts_with("Ctrl-C") {
                break;
            }
        }
        let address = output.lines().find_map(|line| line.strip_prefix("listening on "));
        let address = address.and_then(|address| address.parse().ok()).unwrap();
        Self { address, output, child, dir: dir.to_owned(), remove: false }
    }

    /// The line that it asks people to paste.
    pub fn environment(&self) -> String {
        self.output.lines().find(|line| line.starts_with(". ")).unwrap().to_owned()
    }

    /// A caller with the token that `dev` has stored.
    pub async fn caller(&self, subject: &str) -> Caller {
        let token = std::fs::read_to_string(self.dir.join(format!("{subject}.token")));
        Caller::with_token(self.address, token.unwrap().trim()).await
    }

    pub fn postgres(&self) -> i32 {
        let pid = self.dir.join("postgres/data/postmaster.pid");
        let pid = std::fs::read_to_string(pid).unwrap();
        pid.lines().next().and_then(|line| line.parse().ok()).unwrap()
    }

    pub async fn signal_and_wait(&mut self, signal: Signal) -> Option<i32> {
        send_signal(&self.child, signal);
        self.child.wait().await.unwrap().code()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        if !self.remove {
            return;
        }
        // Dropping it stops its PostgreSQL and then removes the directory.
        let postgres = self.dir.join("postgres/data/postmaster.pid");
        if let Some(pid) = self.child.id() {
            // After SIGTERM, it would wait for the test's connections, which this thread drives.
            let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        }
        let until = Instant::now() + Duration::from_secs(20);
        while postgres.exists() && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(20));
        }
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

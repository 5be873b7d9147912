//! `approvalctl proxy`, as a process.

use std::{net::SocketAddr, process::Stdio};

use nix::sys::signal::Signal;
use tempfile::TempDir;
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    process::{Child, Command},
    sync::mpsc,
};

use crate::{
    processes::send_signal,
    program::approvalctl,
    raw_http::{Answer, send},
    server::{log_of, start},
};

/// A running proxy, with the token of `backend`.
pub struct ReverseProxy {
    pub address: SocketAddr,
    pub child: Child,
    /// A directory with the file `token`.
    pub dir: TempDir,
    pub log: mpsc::UnboundedReceiver<String>,
}

impl ReverseProxy {
    /// Starts a proxy for the backend `api`, and the user `agent`.
    pub async fn start(authority: SocketAddr, backend: SocketAddr) -> Self {
        Self::with(authority, &["--to", &format!("http://{backend}"), "--user", "agent"]).await
    }

    pub async fn with(authority: SocketAddr, arguments: &[&str]) -> Self {
        Self::run(approvalctl(), authority, arguments).await
    }

    pub async fn run(mut command: Command, authority: SocketAddr, arguments: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let token = dir.path().join("token");
        std::fs::write(&token, "backend-token-for-tests").unwrap();
        command.args(["proxy", "--server", &authority.to_string(), "--token-file"]).arg(token);
        if !arguments.contains(&"--backend") {
            command.args(["--backend", "api"]);
        }
        if !arguments.contains(&"--listen") {
            command.args(["--listen", "127.0.0.1:0"]);
        }
        command.args(arguments).env("RUST_LOG", "approval=info").stderr(Stdio::piped());
        let (mut child, address) = start(command).await;
        Self { address, log: log_of(&mut child), child, dir }
    }

    pub async fn send(&self, line: &str, headers: &[(&str, &str)], body: &str) -> Answer {
        send(self.address, line, headers, body).await
    }

    /// Sends these bytes, and leaves the connection open.
    pub async fn open(&self, request: &str) -> TcpStream {
        let mut connection = TcpStream::connect(self.address).await.unwrap();
        connection.write_all(request.as_bytes()).await.unwrap();
        connection
    }

    pub fn signal(&self, signal: Signal) {
        send_signal(&self.child, signal);
    }
}

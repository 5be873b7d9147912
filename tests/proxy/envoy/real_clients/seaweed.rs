//! A real S3 server: SeaweedFS.

use std::{fs, net::SocketAddr, process::Stdio};

use tempfile::TempDir;
use test_support::{
    port::free_port,
    tool::{listening, tool},
};
use tokio::process::{Child, Command};

pub const CREDENTIALS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "agent"), ("AWS_SECRET_ACCESS_KEY", "agent-secret")];

/// A SeaweedFS server. It is killed when it is dropped.
pub struct Seaweed {
    pub address: SocketAddr,
    /// The server's Unix sockets, which it leaves in `/tmp` when it is killed.
    sockets: Vec<String>,
    _child: Child,
    _dir: TempDir,
}

impl Seaweed {
    pub async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new(tool("weed"));
        let options = "server -dir . -ip 127.0.0.1 -ip.bind 127.0.0.1 -s3 -s3.port.iceberg 0 \
                       -master.peers none -master.volumeSizeLimitMB 32 -volume.max 100 \
                       -volume.minFreeSpace 0";
        command.args(options.split_whitespace()).envs(CREDENTIALS).current_dir(dir.path());
        let mut sockets = Vec::new();
        let [.., port] = ["master", "volume", "filer", "s3"].map(|service| {
            let http = free_port();
            let grpc = free_port();
            command.arg(format!("-{service}.port={http}"));
            command.arg(format!("-{service}.port.grpc={grpc}"));
            sockets.push(format!("/tmp/seaweedfs-{service}-{http}.sock"));
            sockets.push(format!("/tmp/seaweedfs-{service}-grpc-{grpc}.sock"));
            http
        });
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let child = listening(command.stdout(Stdio::null()).stderr(Stdio::null()), address).await;
        Self { address, sockets, _child: child, _dir: dir }
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        for socket in &self.sockets {
            // Not every service makes both.
            let _ = fs::remove_file(socket);
        }
    }
}

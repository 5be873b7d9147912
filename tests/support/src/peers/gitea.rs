//! A real Gitea with one user, and the environment for its clients.

use std::{net::SocketAddr, path::Path, process::Stdio};

use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::{
    port::unused_address,
    tool::{listening, tool},
};

/// A Gitea server with the user `agent` and the password `agent-password`. Dropping this value
/// kills the server.
pub struct Gitea {
    pub address: SocketAddr,
    /// An access token of the user, with all scopes.
    pub token: String,
    _child: Child,
    _dir: TempDir,
}

impl Gitea {
    /// `public`: the address of the proxy in front of it, for the URLs that Gitea returns.
    pub async fn start(public: SocketAddr) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let address = unused_address();
        let port = address.port();
        let config = format!(
            "I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
            [server]
            HTTP_ADDR = 127.0.0.1
            HTTP_PORT = {port}
            ROOT_URL = http://{public}/
            DISABLE_SSH = true
            [database]
            DB_TYPE = sqlite3
            [security]
            INSTALL_LOCK = true
            PASSWORD_HASH_ALGO = pbkdf2_v1
            [log]
            LEVEL = Error\n"
        );
        std::fs::write(dir.path().join("app.ini"), config).unwrap();
        run(dir.path(), "migrate").await;
        let create = "admin user create --username agent --password agent-password \
                      --email agent@example.com --must-change-password=false --access-token";
        let created = run(dir.path(), create).await;
        let token = created.split_whitespace().last().unwrap().to_owned();
        let child = listening(command(dir.path(), "web").stdout(Stdio::null()), address).await;
        Self { address, token, _child: child, _dir: dir }
    }
}

fn command(dir: &Path, arguments: &str) -> Command {
    let mut command = Command::new(tool("gitea"));
    command.arg("--work-path").arg(dir).arg("--config").arg(dir.join("app.ini"));
    command.args(arguments.split_whitespace()).env("HOME", dir);
    command
}

async fn run(dir: &Path, arguments: &str) -> String {
    let output = command(dir, arguments).output().await.unwrap();
    assert!(output.status.success(), "{arguments}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

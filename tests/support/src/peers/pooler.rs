//! PgBouncer in front of a database.

use std::{net::SocketAddr, os::unix::fs::PermissionsExt, process::Stdio};

use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::{
    database::{Database, connect},
    port::unused_host,
    tool::listening,
};

/// The settings of the production guide.
pub const TRANSACTION_POOLING: &str = "pool_mode = transaction\nmax_prepared_statements = 100";

pub struct Pooler {
    address: SocketAddr,
    settings: String,
    dir: TempDir,
    _child: Child,
}

impl Pooler {
    pub async fn new(program: &str, database: &Database, settings: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let address = unused_host();
        let users = dir.path().join("users");
        let settings = format!(
            "[pgbouncer]\nlisten_addr = {}\nlisten_port = {}\nunix_socket_dir =\n\
             auth_type = trust\nauth_file = {}\nadmin_users = authority\n{settings}\n",
            address.ip(),
            address.port(),
            users.display(),
        );
        std::fs::write(&users, "\"service\" \"\"\n\"authority\" \"\"\n").unwrap();
        std::fs::write(dir.path().join("config"), config(&[database], &settings)).unwrap();
        // PgBouncer refuses to run as root, and PostgreSQL's socket is for its own user.
        let readable = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(dir.path(), readable).unwrap();
        let mut command = Command::new(program);
        command.arg(dir.path().join("config")).stderr(Stdio::null());
        if nix::unistd::geteuid().is_root() {
            command.args(["--user", "postgres"]);
        }
        let child = listening(&mut command, address).await;
        Self { address, settings, dir, _child: child }
    }

    pub fn url(&self, database: &Database) -> String {
        self.url_of("service", &database.name)
    }

    /// Sends later transactions to other clusters, and keeps the connections of its clients. With
    /// several clusters, its new sessions alternate between them.
    pub async fn redirect(&self, databases: &[&Database]) {
        std::fs::write(self.dir.path().join("config"), config(databases, &self.settings)).unwrap();
        let console = connect(&self.url_of("authority", "pgbouncer")).await;
        for command in ["RELOAD", "RECONNECT", "WAIT_CLOSE"] {
            console.batch_execute(command).await.expect(command);
        }
    }

    pub fn url_of(&self, user: &str, database: &str) -> String {
        let host = self.address.ip();
        let port = self.address.port();
        format!("host={host} port={port} user={user} dbname={database}")
    }
}

fn config(databases: &[&Database], settings: &str) -> String {
    let sockets = databases.iter().map(|one| one.url.split('\'').nth(1).unwrap());
    let hosts = Vec::from_iter(sockets).join(",");
    format!("[databases]\n{} = host={hosts}\n{settings}", databases[0].name)
}

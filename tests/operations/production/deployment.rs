//! The parts that start and watch the service: `health` for containers, and notifications for
//! service managers.

use std::{
    net::SocketAddr, os::unix::net::UnixDatagram, path::Path, process::Stdio, time::Duration,
};

use approval_client::proto::Outcome;
use nix::sys::signal::Signal;
use tempfile::TempDir;
use test_support::{
    database::Database,
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, id},
    port::unused_address,
    processes::send_signal,
    server::{admin_of, log_of, program, start, until, write_deployment},
};
use tokio::{net::TcpListener, time::timeout};

/// The exit code and the output of `health`, for an admin listener at this address.
async fn health(config: &Path, admin: SocketAddr) -> (Option<i32>, String) {
    let mut command = program();
    command.arg("health").arg("--timeout").arg("1").arg("--config").arg(config);
    command.env("APPROVAL_AUTHORITY_ADMIN__LISTEN", admin.to_string());
    // Containers often inherit a proxy, which `health` must ignore. Nothing listens on this one.
    command.envs(["HTTP_PROXY", "ALL_PROXY"].map(|name| (name, "http://127.0.0.1:1")));
    command.env_remove("NO_PROXY").env_remove("no_proxy");
    let output = command.output().await.unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[tokio::test]
async fn health_succeeds_while_the_server_is_ready() {
    let Fixture { server: mut process, .. } = Fixture::spawn().await;
    let config = process.file("approval-authority.toml");
    let admin = process.admin().await;
    // It answers a little before it is ready.
    let ready = async { while health(&config, admin).await != (Some(0), String::new()) {} };
    timeout(Duration::from_secs(60), ready).await.unwrap();

    process.child.kill().await.unwrap();
    let (code, printed) = health(&config, admin).await;
    assert_eq!(code, Some(1), "nobody is there");
    assert!(printed.contains(&admin.to_string()), "{printed}");
}

#[tokio::test]
async fn health_fails_before_the_server_has_reached_its_database() {
    let dir = tempfile::tempdir().unwrap();
    let config = write_deployment(dir.path(), "postgres://u@127.0.0.1:1/d", "");
    let mut command = program();
    command.env("RUST_LOG", "info").arg("serve").arg("--config").arg(&config);
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    let admin = admin_of(&mut log_of(&mut child)).await;
    let (code, printed) = health(&config, admin).await;
    assert_eq!(code, Some(1));
    assert!(printed.contains("is not ready: starting"), "{printed}");
}

#[tokio::test]
async fn health_fails_after_its_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let config = write_deployment(dir.path(), "postgres://h/d", "");
    let (code, printed) = health(&config, silent.local_addr().unwrap()).await;
    assert_eq!(code, Some(1));
    assert!(printed.contains("within 1 s"), "{printed}");
}

struct ServiceManager(tokio::net::UnixDatagram);

impl ServiceManager {
    fn at(socket: &Path) -> Self {
        let socket = UnixDatagram::bind(socket).unwrap();
        socket.set_nonblocking(true).unwrap();
        Self(tokio::net::UnixDatagram::from_std(socket).unwrap())
    }

    async fn next_notification(&self) -> String {
        let mut message = [0; 256];
        let received =
            tokio::time::timeout(Duration::from_secs(30), self.0.recv(&mut message)).await;
        let length = received.unwrap().unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    }

    fn has_no_notification(&self) -> bool {
        self.0.try_recv(&mut [0; 256]).is_err()
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_service_manager_is_notified_of_start_and_stop() {
    let database = Database::new().await;
    let dir = tempfile::tempdir().unwrap();
    // Not there yet.
    let later = database.url.must_replace("dbname=", "dbname=ready_");
    let config = write_deployment(dir.path(), &later, "");
    let manager = ServiceManager::at(&dir.path().join("notify"));
    let mut command = program();
    let listen = unused_address();
    command.env("APPROVAL_AUTHORITY_ADMIN__LISTEN", listen.to_string());
    command.env("RUST_LOG", "warn").env("NOTIFY_SOCKET", dir.path().join("notify"));
    command.arg("serve").arg("--config").arg(&config);
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    until(&mut log_of(&mut child), "the database is failing").await;
    assert!(manager.has_no_notification(), "it has no database");
    let name = later.rsplit('=').next().unwrap();
    let old = database.url.rsplit('=').next().unwrap();
    let admin =
        test_support::database::connect(&database.owner_url.must_replace(old, "postgres")).await;
    let create = format!("CREATE DATABASE {name} TEMPLATE {old}");
    admin.batch_execute(&create).await.unwrap();
    assert_eq!(manager.next_notification().await, "READY=1\n");
    assert_eq!(health(&config, listen).await, (Some(0), String::new()), "it answers");

    send_signal(&child, Signal::SIGTERM);
    assert_eq!(manager.next_notification().await, "STOPPING=1\n");
    let exited = tokio::time::timeout(Duration::from_secs(15), child.wait()).await;
    assert_eq!(exited.expect("within the grace").unwrap().code(), Some(0));
}

/// A copy of `deploy/compose`.
fn compose_dir() -> TempDir {
    let dir = Path::new(env!("CARGO_WORKSPACE_DIR")).join("deploy/compose/.");
    let copy = tempfile::tempdir().unwrap();
    let copied = std::process::Command::new("cp").arg("-r").arg(dir).arg(copy.path()).status();
    assert!(copied.unwrap().success());
    copy
}

#[tokio::test]
async fn the_compose_deployment_works_with_its_tokens() {
    let database = Database::new().await;
    let dir = compose_dir();
    let _ = std::fs::remove_dir_all(dir.path().join("secrets"));
    let _ = std::fs::remove_file(dir.path().join("config/tokens.toml"));
    let make = || std::process::Command::new(dir.path().join("make-secrets")).output();
    let made = make().unwrap();
    assert!(made.status.success(), "{made:?}");
    assert!(!make().unwrap().status.success(), "what is in use stays");
    let made = String::from_utf8(made.stdout).unwrap();
    let token = |name: &str| {
        let line = made.lines().find_map(|line| line.strip_prefix(&format!("export {name}=")));
        line.unwrap().to_owned()
    };
    let url = dir.path().join("url");
    std::fs::write(&url, &database.url).unwrap();
    let mut command = program();
    command.arg("serve").current_dir(dir.path().join("config"));
    let variable = "APPROVAL_AUTHORITY_DATABASE__URL_FILE";
    assert!(include_str!("../../../deploy/compose.yaml").contains(variable));
    command.env(variable, url).env("APPROVAL_AUTHORITY_SERVER__LISTEN", "127.0.0.1:0");
    command.env("APPROVAL_AUTHORITY_ADMIN__LISTEN", "127.0.0.1:0");
    let variable = "APPROVAL_AUTHORITY_PROXY__REDACTION_KEY_FILE";
    assert!(include_str!("../../../deploy/compose.yaml").contains(variable));
    command.env(variable, dir.path().join("secrets/redaction_key"));
    let (_child, address) = start(command).await;
    let backend = Caller::with_token(address, &token("BACKEND")).await;
    let held = backend.require("w1", "delete_workspace").await;
    assert_eq!(held.outcome(), Outcome::Pending);
    Caller::with_token(address, &token("PERSON")).await.approve(&id(&held)).await;
    assert_eq!(backend.require("w1", "delete_workspace").await.outcome(), Outcome::Approved);

    let owner = std::fs::read_to_string(dir.path().join("secrets/owner_url")).unwrap();
    let roles = std::fs::read_to_string(dir.path().join("secrets/roles.sql")).unwrap();
    let password = owner.split([':', '@']).nth(2).unwrap();
    assert!(roles.contains(&format!("ROLE owner LOGIN PASSWORD '{password}'")));
}

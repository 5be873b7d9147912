//! `serve` and the owner's commands with `database.data_dir`.

use std::{fs, process::Stdio};

use approval_client::proto::Outcome;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use test_support::{database::connect, harness::id, processes::send_signal, server::start};
use tokio::process::Child;
use tokio_postgres::Client;

use super::{Installation, mode};

const PID_FILE: &str = "postgres/data/postmaster.pid";

impl Installation {
    pub(super) async fn connect_as_owner(&self) -> Client {
        let socket = self.dir.join("postgres/socket");
        connect(&format!("host='{}' user=authority dbname=approvals", socket.display())).await
    }

    fn postgres_pid(&self) -> Pid {
        let file = self.read(PID_FILE);
        Pid::from_raw(file.lines().next().and_then(|line| line.parse().ok()).unwrap())
    }
}

pub(super) async fn terminate(mut server: Child) {
    send_signal(&server, Signal::SIGTERM);
    assert_eq!(server.wait().await.unwrap().code(), Some(0));
}

#[tokio::test]
async fn serve_is_durable_restricted_and_exits_with_its_postgres() {
    let installation = Installation::new(&[]).await;
    let mut command = installation.command(&["serve"]);
    command.stderr(Stdio::piped());
    let (server, address) = start(command).await;
    let held = installation.caller(address, "backend").await.require("w1", "deploy").await;
    assert_eq!(mode(&installation.dir.join("postgres")), 0o700);

    let owner = installation.connect_as_owner().await;
    let logins = "SELECT string_agg(DISTINCT usename, ',') FROM pg_stat_activity
        WHERE application_name LIKE 'approval%' AND usename <> 'authority'";
    assert_eq!(owner.query_one(logins, &[]).await.unwrap().get::<_, &str>(0), "service");
    for setting in ["fsync", "full_page_writes"] {
        owner.batch_execute(&format!("ALTER SYSTEM SET {setting} = off")).await.unwrap();
    }
    let second = installation.run(&["serve"]).await;
    assert!(second.err.contains("another server is using"), "{second:?}");

    kill(installation.postgres_pid(), Signal::SIGKILL).unwrap();
    let ended = server.wait_with_output().await.unwrap();
    assert_eq!(ended.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&ended.stderr).contains("has exited"), "{ended:?}");

    let (_server, address) = installation.serve().await;
    let again = installation.caller(address, "backend").await.require("w1", "deploy").await;
    assert_eq!(id(&again), id(&held));
    let weakened = "SELECT name FROM pg_settings
        WHERE name IN ('fsync', 'full_page_writes') AND setting <> 'on'";
    let owner = installation.connect_as_owner().await;
    assert_eq!(owner.query(weakened, &[]).await.unwrap().len(), 0);
}

#[tokio::test]
#[ignore = "slow"]
async fn serve_ends_a_postgres_that_does_not_shut_down() {
    let installation = Installation::new(&[]).await;
    let (server, address) = installation.serve().await;
    let held = installation.caller(address, "backend").await.require("w1", "deploy").await;
    // A fast shutdown waits for the checkpointer.
    let checkpointer = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'";
    let row = installation.connect_as_owner().await.query_one(checkpointer, &[]).await;
    kill(Pid::from_raw(row.unwrap().get(0)), Signal::SIGSTOP).unwrap();
    terminate(server).await;
    assert!(installation.read("postgres/postgres.log").contains("immediate shutdown"));

    let (_server, address) = installation.serve().await;
    let again = installation.caller(address, "backend").await.require("w1", "deploy").await;
    assert_eq!(id(&again), id(&held));
}

/// This happens when somebody pastes `serve &` and `invite` together.
#[tokio::test]
#[ignore = "slow"]
async fn owners_commands_work_before_beside_and_after_serve() {
    let installation = Installation::new(&[]).await;
    let invite = async || {
        let output = installation.run(&["passkeys", "invite", "alice"]).await;
        assert_eq!(output.code, Some(0), "{output:?}");
    };
    let ((), (server, _), ()) = tokio::join!(invite(), installation.serve(), invite());
    let postgres = installation.postgres_pid();
    invite().await;
    assert_eq!(installation.postgres_pid(), postgres, "it uses the server's PostgreSQL");

    terminate(server).await;
    invite().await;
    assert!(!installation.dir.join(PID_FILE).exists(), "it stops the PostgreSQL that it started");
}

#[tokio::test]
async fn serve_does_not_take_over_another_directory() {
    let installation = Installation::new(&[]).await;
    let data_dir = installation.dir.join("postgres");
    let other = installation.dir.join("other");
    fs::create_dir(&other).unwrap();
    let before = mode(&other);

    std::os::unix::fs::symlink(&other, &data_dir).unwrap();
    if nix::unistd::geteuid().is_root() {
        let refused = installation.run(&["serve"]).await;
        assert!(refused.err.contains("symbolic link"), "{refused:?}");
    }

    fs::write(other.join("notes.txt"), "").unwrap();
    fs::remove_file(&data_dir).unwrap();
    fs::rename(&other, &data_dir).unwrap();
    let refused = installation.run(&["serve"]).await;
    assert!(refused.err.contains("contains other files"), "{refused:?}");
    assert_eq!(mode(&data_dir), before);
}

#[tokio::test]
#[ignore = "slow"]
async fn serve_refuses_data_that_it_cannot_use_and_keeps_it() {
    let installation = Installation::new(&[]).await;
    let (server, _) = installation.serve().await;
    let edit = "UPDATE approval_authority.schema_history SET checksum = '1'";
    installation.connect_as_owner().await.batch_execute(edit).await.unwrap();
    terminate(server).await;
    let refused = installation.run(&["serve"]).await;
    assert!(refused.err.contains("cannot migrate"), "{refused:?}");
    let status = installation.run(&["migrate", "--status"]).await;
    assert!(status.out.starts_with("changed"), "only dev drops a database: {status:?}");

    fs::write(installation.dir.join("postgres/data/PG_VERSION"), "12\n").unwrap();
    let refused = installation.run(&["serve"]).await;
    assert_eq!(refused.code, Some(1));
    assert!(refused.err.contains("contains data from PostgreSQL 12"), "{refused:?}");
    assert!(refused.err.contains("postgres away, and restore"), "{refused:?}");
}

/// After a logout, writes to the terminal of `serve &` fail.
#[tokio::test]
#[ignore = "slow"]
async fn serve_works_when_its_log_cannot_be_written() {
    let installation = Installation::new(&[]).await;
    let mut command = installation.command(&["serve"]);
    command.env("RUST_LOG", "info").stderr(fs::File::create("/dev/full").unwrap());
    let (_server, address) = start(command).await;
    let backend = installation.caller(address, "backend").await;
    assert_eq!(backend.require("w1", "deploy").await.outcome(), Outcome::Pending);
}

//! PostgreSQL ends the session of a frozen process if it holds up others.

use std::{fs, process::Stdio};

use approval_store::postgres::{Cluster, Keep};
use nix::sys::signal::Signal;
use test_support::{
    database::{Database, cluster_dir, deploy, installation},
    port::unused_host,
    processes::send_signal,
    server::{ServerBuilder, program, write_deployment},
};

use super::upgrades::migrate;

const TAKE_MIGRATION_LOCK: &str = "BEGIN; SELECT pg_advisory_xact_lock(1835624306)";

pub(super) const ADVISORY_LOCKS: &str = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";

#[tokio::test]
#[ignore = "waits for half a minute"]
async fn frozen_migrate_loses_its_lock() {
    let database = Database::empty().await;
    let holder = database.connect().await;
    holder.batch_execute(TAKE_MIGRATION_LOCK).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), &database.owner_url, "");
    let mut frozen =
        program().arg("migrate").current_dir(dir.path()).stderr(Stdio::null()).spawn().unwrap();
    database.until_a_lock_is_waited_for().await;
    send_signal(&frozen, Signal::SIGSTOP);
    holder.batch_execute("ROLLBACK").await.unwrap();

    let (second, ()) =
        tokio::join!(migrate(&database.owner_url, &[]), database.until_none(ADVISORY_LOCKS));
    assert_eq!(second.code, Some(0), "{second:?}");
    send_signal(&frozen, Signal::SIGCONT);
    assert!(!frozen.wait().await.unwrap().success());
}

#[tokio::test]
#[ignore = "waits for half a minute"]
async fn frozen_listener_loses_its_session_once_its_socket_is_full() {
    let host = unused_host().ip();
    let dir = cluster_dir();
    let listen = format!("listen_addresses={host}");
    let cluster = Cluster::start(&installation(), &dir, &[&listen], Keep::Nothing).await.unwrap();
    let database = Database::of(&cluster, "approvals");
    deploy(&cluster, "approvals").await;
    let trust = "local all all trust\nhost all service 127.0.0.0/8 trust";
    fs::write(dir.join("data/pg_hba.conf"), trust).unwrap();
    database.execute("SELECT pg_reload_conf()").await;
    let url = format!("host={host} user=service dbname=approvals");
    let frozen = ServerBuilder::new(&url).spawn().await;
    let healthy = ServerBuilder::new(&url).spawn().await;
    let listeners = "SELECT count(*) FROM pg_stat_activity JOIN pg_locks USING (pid)
        WHERE locktype = 'advisory' AND state = 'idle' AND query ~ 'LISTEN|ping'";
    database.until_count(listeners, 2..).await;

    frozen.signal(Signal::SIGSTOP);
    let send_35_megabytes =
        "SELECT count(pg_notify('approval_authority_log', n || repeat('x', 7000)))
        FROM generate_series(1, 5000) AS n";
    database.execute(send_35_megabytes).await;
    database.until_count(ADVISORY_LOCKS, 1..=1).await;
    database.until_none("SELECT count(*) WHERE pg_notification_queue_usage() > 0").await;

    frozen.signal(Signal::SIGCONT);
    database.until_count(listeners, 2..).await;
    let log = healthy.stop().await;
    assert!(!log.iter().any(|line| line.contains("listening connection")), "{log:#?}");
}

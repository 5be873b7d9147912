//! Runs the recipes of the guide.

use std::fs;

use approval_client::proto::{Outcome, WatchApprovalsRequest};
use approval_store::postgres::{Cluster, Keep};
use test_support::{
    database::{Database, cluster_dir, connect, installation},
    documents::section,
    harness::request,
    poll::eventually,
    program::RESUME_RESTORE,
    server::{ServerBuilder, run_as_owner},
    watch,
};
use tokio::process::Command;

/// The code blocks below a heading.
fn blocks(heading: &str) -> Vec<String> {
    let section = section(heading);
    let blocks = section.split("```").skip(1).step_by(2);
    blocks.map(|block| block.split_once('\n').unwrap().1.to_owned()).collect()
}

/// A cluster with the roles and the empty database of the production guide.
async fn new_cluster() -> Cluster {
    let settings = ["wal_level=logical", "wal_retrieve_retry_interval=100ms"];
    let cluster =
        Cluster::start(&installation(), &cluster_dir(), &settings, Keep::Nothing).await.unwrap();
    let administrator = connect(&cluster.url("postgres")).await;
    let setup = &blocks("From nothing to two servers")[1];
    for statement in setup.lines().filter(|line| line.ends_with(';')) {
        administrator.batch_execute(statement).await.expect(statement);
    }
    cluster
}

#[tokio::test]
#[ignore = "slow"]
async fn logins_are_rotated_without_a_restart() {
    let cluster = new_cluster().await;
    let url = |login: &str| cluster.url_as(login, "approvals");
    let database = Database::of(&cluster, "approvals");
    let administrator = database.connect().await;
    for heading in ["Limit the connections", "Rotate logins and CAs"] {
        administrator.batch_execute(&blocks(heading)[0]).await.unwrap();
    }
    let guide = section("Rotate logins and CAs");
    let options = guide.split('`').find(|code| code.starts_with("options=")).unwrap();
    let owner_url = format!("{} {options}", url("owner_2"));
    run_as_owner(&owner_url, &["migrate", "--new-history"]).await;
    run_as_owner(&owner_url, RESUME_RESTORE).await;
    administrator.batch_execute("DROP ROLE owner_2").await.expect("it owns nothing");

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("url").display().to_string();
    fs::write(&file, url("approvals_server")).unwrap();
    let settings = ["DATABASE__URL_FILE", "DATABASE__NOTIFY_URL_FILE"].map(|key| (key, &file[..]));
    let server = ServerBuilder::new("").settings(&settings).spawn().await;
    fs::write(&file, url("server_2")).unwrap();
    administrator.batch_execute("ALTER ROLE approvals_server NOLOGIN").await.unwrap();
    let terminate = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
        WHERE usename = 'approvals_server'";
    let listeners = "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
        WHERE locktype = 'advisory' AND mode = 'ShareLock' AND usename = 'server_2'";
    eventually("the listener has reconnected with the new login", async || {
        database.count(terminate).await == 0 && database.count(listeners).await > 0
    })
    .await;
    let backend = server.caller("backend").await;
    eventually("calls succeed again", async || {
        backend.ask(request("w1", "delete_workspace")).await.is_ok()
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn logical_replication_keeps_records_and_cursors_but_no_open_request() {
    let old = new_cluster().await;
    let new = new_cluster().await;
    let [_, copy, switch] = &blocks("Upgrade to a new major version")[..] else {
        panic!("3 blocks")
    };
    let run = async |script: &str| {
        let path = format!("{}:{}", installation().bin().display(), std::env::var("PATH").unwrap());
        let mut bash = Command::new("bash");
        bash.args(["-eo", "pipefail", "-c", script]).env("PATH", path).kill_on_drop(true);
        bash.env("old", old.url("approvals").replace('\'', "")).env("new", new.url("approvals"));
        let output = bash.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    run_as_owner(&old.url_as("approvals_owner", "approvals"), &["migrate"]).await;
    let server = ServerBuilder::new(&old.url_as("approvals_server", "approvals")).start().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    for workspace in ["used", "unused"] {
        alice.approve(&backend.require_pending_id(workspace, "delete_workspace").await).await;
    }
    let mut stream = alice.watch(WatchApprovalsRequest::default()).await.unwrap();
    let after_cursor = watch::next(&mut stream).await.cursor;
    drop(stream);

    run(copy).await;
    assert_eq!(backend.require("used", "delete_workspace").await.outcome(), Outcome::Approved);
    server.drain().await;
    run(switch).await;

    let owner_url = new.url_as("approvals_owner", "approvals");
    run_as_owner(&owner_url, &["migrate", "--moved"]).await;
    run_as_owner(&owner_url, &["migrate", "--status"]).await;
    let server = ServerBuilder::new(&new.url_as("approvals_server", "approvals")).spawn().await;
    let backend = server.caller("backend").await;
    assert_eq!(backend.require("used", "delete_workspace").await.outcome(), Outcome::Pending);
    assert_eq!(backend.require("unused", "delete_workspace").await.outcome(), Outcome::Pending);
    let resume = WatchApprovalsRequest { after_cursor, ..Default::default() };
    watch::events(&server.caller("alice").await, resume, 3).await;
}

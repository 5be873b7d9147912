//! Another application has filled PostgreSQL's notification queue.

use std::path::Path;

use approval_client::proto::WatchStart;
use approval_store::postgres::{Cluster, Installation, Keep};
use test_support::{
    database::{Database, cluster_dir, connect, deploy},
    poll::eventually,
    pooler::{Pooler, TRANSACTION_POOLING},
    program::{refuses, run},
    server::{ServerBuilder, program, write_deployment},
    tool::tool,
    watch,
};
use tokio_postgres::{Client, error::SqlState};

use super::{frozen_sessions::ADVISORY_LOCKS, upgrades::migrate};

struct FullQueue {
    database: Database,
    /// A session that listens, and stays in a transaction.
    _culprit: Client,
    _cluster: Cluster,
}

impl FullQueue {
    async fn new() -> Self {
        // Before PostgreSQL 17, the queue always has 8 GB.
        let bin = Path::new(&tool("postgres-conda")).parent().map(Path::to_owned);
        let installation = Installation::find(bin, &[]).unwrap();
        let settings = ["max_notify_queue_pages=64"];
        let cluster =
            Cluster::start(&installation, &cluster_dir(), &settings, Keep::Nothing).await.unwrap();
        deploy(&cluster, "approvals").await;
        let culprit = connect(&cluster.url("postgres")).await;
        culprit.batch_execute("LISTEN other").await.unwrap();
        culprit.batch_execute("BEGIN").await.unwrap();
        let fill =
            "SELECT pg_notify('other', n || repeat('x', 7000)) FROM generate_series(1, 100) AS n";
        let error = connect(&cluster.url("postgres")).await.batch_execute(fill).await.unwrap_err();
        assert_eq!(error.code(), Some(&SqlState::PROGRAM_LIMIT_EXCEEDED));
        Self { database: Database::of(&cluster, "approvals"), _culprit: culprit, _cluster: cluster }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL 17 or newer"]
async fn server_starts_warns_polls_and_holds_the_server_lock() {
    let FullQueue { database, .. } = &FullQueue::new().await;
    let mut server = ServerBuilder::new(&database.url).spawn().await;
    server.logs("notification queue is full").await;
    database.until_count(ADVISORY_LOCKS, 1..).await;
    let refused = migrate(&database.owner_url, &["--new-history"]).await;
    assert!(refused.err.contains("stop the servers first"), "{refused:?}");

    let other = ServerBuilder::new(&database.url).spawn().await;
    let backend = other.caller("backend").await;
    let viewer = server.caller("viewer").await;
    let mut stream = viewer.watch(watch::from(WatchStart::Oldest)).await.unwrap();
    for workspace in ["w1", "w2"] {
        backend.require(workspace, "delete_workspace").await;
        eventually("the event arrives", async || {
            watch::event(&watch::next(&mut stream).await).is_some()
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL 17 or newer, and PgBouncer"]
async fn pooler_is_still_detected() {
    let FullQueue { database, .. } = &FullQueue::new().await;
    let pooler = Pooler::new(&tool("pgbouncer-new"), database, TRANSACTION_POOLING).await;
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), &pooler.url(database), "");
    let why = refuses(dir.path()).await;
    assert!(why.contains("set database.notify_url"), "{why}");

    write_deployment(dir.path(), &pooler.url_of("authority", &database.name), "");
    let mut command = program();
    command.args(["migrate", "--new-history"]).current_dir(dir.path());
    command.env("APPROVAL_AUTHORITY_DATABASE__NOTIFY_URL", &database.url);
    let refused = run(command).await;
    assert!(refused.err.contains("bypasses the pooler"), "{refused:?}");

    let direct = [("DATABASE__NOTIFY_URL", database.url.as_str())];
    let mut server = ServerBuilder::new(&pooler.url(database)).settings(&direct).spawn().await;
    server.logs("the pooler does not keep session settings").await;
}

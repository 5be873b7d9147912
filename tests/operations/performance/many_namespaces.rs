//! With thousands of namespaces, background jobs follow wake-ups and seldom visit every log.

use approval_api::names::Namespace;
use test_support::{
    database::Database,
    evidence::{CONFIG, new_key},
    harness::request,
    notify::Endpoint,
    poll::eventually,
    receiver::Receiver,
    requests::in_namespace,
    server::{Process, ServerBuilder, write_deployment},
};

/// Enough for the longest time between two sweeps.
const INSERT_LOGS: &str = "INSERT INTO approval_authority.logs (namespace, epoch)
    SELECT 'idle-' || n, gen_random_uuid() FROM generate_series(1, 5000) AS n";

const DISCONNECT_LISTENERS: &str = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
    WHERE datname = current_database() AND (query LIKE 'LISTEN%' OR query LIKE 'SELECT /* ping()%')";

/// Appends an event as a server does that dies before it sends the wake-up.
async fn append_without_wake_up(database: &Database, namespace: &str) {
    let append = "INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, actor, event_time, batch_id)
        VALUES ($1, 1, 'WORKSPACE_DELETED', 'w1', 'tokens:admin', clock_timestamp(), gen_random_uuid())";
    database.connect().await.execute(append, &[&namespace]).await.unwrap();
}

/// Whether the signer, and whether the notifier, has reached the end of a log.
async fn is_done(database: &Database, namespace: &str) -> [bool; 2] {
    let name = Namespace::parse(namespace).unwrap();
    let tree = database.store().trees(Some(&name)).await.unwrap().remove(0);
    let delivered = format!(
        "SELECT coalesce(max(revision), 0) FROM approval_authority.endpoint_cursors
        WHERE namespace = '{namespace}'"
    );
    [tree.signed_size(), database.count(&delivered).await].map(|reached| reached == tree.newest)
}

async fn until_done(database: &Database, namespace: &str) {
    eventually("the signer and the notifier have read the log", async || {
        is_done(database, namespace).await == [true; 2]
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn signer_and_notifier_follow_wake_ups_and_sweep_for_lost_ones() {
    let database = Database::new().await;
    let owner = database.connect().await;
    owner.batch_execute(INSERT_LOGS).await.unwrap();
    // As if the endpoint had followed all logs from the beginning.
    let follow =
        "INSERT INTO approval_authority.endpoints VALUES ('audit', gen_random_uuid(), '-infinity', now());
        INSERT INTO approval_authority.endpoint_cursors VALUES ('audit', '*', 0, 0)";
    owner.batch_execute(follow).await.unwrap();
    let receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), &database.url, &format!("{}{}", CONFIG, endpoint.config));
    new_key(dir.path()).await;
    let _server = Process::of(dir).await;
    // The wake-ups come from another server, which neither signs nor notifies.
    let other = ServerBuilder::new(&database.url).spawn().await;
    let backend = other.caller("backend").await;

    // A sweep can fall into an attempt, but not into all of them.
    for attempt in 1..=5 {
        let silent = format!("idle-{attempt}");
        append_without_wake_up(&database, &silent).await;
        let call = request(&format!("w{attempt}"), "delete_workspace");
        let call = in_namespace("acme", call);
        backend.require_pending(call).await;
        until_done(&database, "acme").await;
        if is_done(&database, &silent).await == [false; 2] {
            // Wake-ups may be lost while a server reconnects, so it sweeps afterwards.
            assert!(database.count(DISCONNECT_LISTENERS).await > 0);
            return until_done(&database, &silent).await;
        }
    }
    panic!("a job visits every log in each round");
}

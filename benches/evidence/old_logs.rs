//! The memory and the connections of `audit` on an old installation: `make bench ARGS="-- audit"`.
//!
//! The events have no leaves of their own, so all hashes of a level are equal, and the bench can
//! write a large tree in seconds.

use std::{process::Stdio, time::Duration};

use approval_evidence::{
    checkpoint::Checkpoint,
    note::PrivateKey,
    origin,
    tree::{TILE_WIDTH, leaf_hash, root_of},
};
use tokio::{process::Command, time::sleep};
use tokio_postgres::Client;
use uuid::Uuid;

use crate::bench::{Bench, builds, resources::peak_kib};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Each row has a number of tenants, the events of each, and how many of those are deleted.
const ROWS: [(usize, usize, usize); 4] =
    [(1, 16, 0), (1, 1 << 21, (1 << 21) - 16), (1, 1 << 17, 0), (30, 16, 0)];

pub async fn compare() {
    let (key, _) = PrivateKey::new("bench", &[7; 32]).unwrap();
    println!(
        "| build | tenants | retained events | deleted events | tiles, KiB | peak, KiB | connections |"
    );
    for (tenants, events, deleted) in ROWS {
        for (name, program) in builds() {
            let mut bench = Bench::start_build(&program).await;
            bench.servers.clear();
            let owner = bench.connect().await;
            for tenant in 0..tenants {
                write_log(&owner, &key, &format!("org-{tenant}"), events, deleted).await;
            }
            let before = sessions(&owner).await;
            let peak = audit(&bench, &key).await;
            let connections = sessions(&owner).await - before;
            let size = "SELECT pg_total_relation_size('approval_authority.tree_tiles') / 1024";
            let tiles = number(&owner, size).await;
            let retained = events - deleted;
            println!(
                "| {name} | {tenants} | {retained} | {deleted} | {tiles} | {peak} | {connections} |"
            );
        }
    }
}

/// `events` must be a power of two.
async fn write_log(
    owner: &Client,
    key: &PrivateKey,
    namespace: &str,
    events: usize,
    deleted: usize,
) {
    let epoch = Uuid::new_v4();
    let mut sql = format!(
        "SET session_replication_role = replica;
        SET search_path = approval_authority;
        INSERT INTO logs (namespace, epoch, floor_revision) VALUES ('{namespace}', '{epoch}', {deleted});
        INSERT INTO workspaces (namespace, id, display_name, revision)
        VALUES ('{namespace}', 'w1', '', {events});
        INSERT INTO events (namespace, revision, type, workspace_id, actor, event_time, batch_id)
        SELECT '{namespace}', n, 'WORKSPACE_MOVED', 'w1', 'tokens:admin', now(), '{epoch}'
        FROM generate_series({deleted} + 1, {events}) AS n;"
    );
    let mut hash = leaf_hash(b"");
    let mut hashes_in_level = events;
    for level in 0..=events.ilog(TILE_WIDTH) {
        let tile = vec![hash; hashes_in_level.min(TILE_WIDTH)];
        let bytes = hex::encode(tile.as_flattened());
        hashes_in_level /= tile.len();
        sql += &format!(
            "INSERT INTO tree_tiles SELECT '{namespace}', '{epoch}', {level}, n - 1, '\\x{bytes}'
            FROM generate_series(1, {hashes_in_level}) AS n;"
        );
        hash = root_of(&tile);
    }
    let origin = origin(key.public().name(), namespace, epoch);
    let note = key.sign(&Checkpoint { origin, size: events as u64, root: hash }.to_string());
    let root = hex::encode(hash);
    sql += &format!(
        "INSERT INTO trees VALUES ('{namespace}', '{epoch}', {events}, '\\x{root}', {events}, '{note}')"
    );
    owner.batch_execute(&sql).await.unwrap();
}

/// Returns the command's peak memory, in KiB.
async fn audit(bench: &Bench, key: &PrivateKey) -> i64 {
    let mut audit = Command::new(&bench.program)
        .args(["audit", "--key", &key.public().to_string(), "--config"])
        .arg(&bench.config)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut peak = 0;
    while audit.try_wait().unwrap().is_none() {
        peak = audit.id().and_then(peak_kib).unwrap_or(peak);
        sleep(POLL_INTERVAL).await;
    }
    let output = audit.wait_with_output().await.unwrap();
    assert_eq!(output.status.code(), Some(3), "not verified with limits: {output:?}");
    peak
}

/// The database's sessions so far. It waits for the others to end, when they are counted at last.
async fn sessions(owner: &Client) -> i64 {
    while number(owner, "SELECT count(*) FROM pg_stat_activity WHERE usename = 'service'").await > 0
    {
        sleep(POLL_INTERVAL).await;
    }
    number(owner, "SELECT sessions FROM pg_stat_database WHERE datname = current_database()").await
}

async fn number(owner: &Client, query: &str) -> i64 {
    owner.query_one(query, &[]).await.unwrap().get(0)
}

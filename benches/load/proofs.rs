//! Measures a cycle's writes on a quiet server with proofs, which signs each call separately.

use std::{path::Path, time::Duration};

use approval_client::proto::Outcome;
use tokio::time::{Instant, interval, sleep};
use tokio_postgres::{Client, types::PgLsn};

use crate::{
    bench::{Bench, CURRENT_BINARY, Deployment, place::Place},
    remote::print_row,
};

/// 258 events, so that even a tile of 256 hashes passes through all its sizes.
const CYCLES: usize = 86;

/// A server signs only once a second, so several take turns to shorten the run.
const SIGNERS: u32 = 8;
const SIGNING_INTERVAL: Duration = Duration::from_secs(1);
const SIGNING_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

const ROWS: [&str; 2] = [
    "KB of write-ahead log, without full-page images",
    "KB of growth of tree_tiles, before a vacuum",
];

pub async fn compare(baseline: &Path) {
    // Each build migrates its own cluster, and sizes don't depend on the machine's load.
    let (new, old) = tokio::join!(measure(Path::new(CURRENT_BINARY)), measure(baseline));
    println!("{:<56} {:>8} {:>8} {:>9}", "a cycle with proofs", "new", "old", "new / old");
    for (index, name) in ROWS.into_iter().enumerate() {
        print_row(name, [new[index], old[index]]);
    }
}

async fn measure(program: &Path) -> [f64; 2] {
    let mut bench = deploy(program).await;
    let place = Place::new(&bench, "proofs", 1, 1).await;
    let client = bench.connect().await;
    client.batch_execute("CREATE EXTENSION pg_walinspect").await.unwrap();
    client.batch_execute("ALTER SYSTEM SET autovacuum = off").await.unwrap();
    client.batch_execute("SELECT pg_reload_conf()").await.unwrap();
    add_signers(&mut bench).await;

    let position = "SELECT pg_current_wal_flush_lsn()";
    let start: PgLsn = client.query_one(position, &[]).await.unwrap().get(0);
    let tiles_before = tile_bytes(&client).await;
    run_signed_cycles(&bench, &place, 0..CYCLES).await;
    let records =
        "SELECT sum(record_size)::bigint FROM pg_get_wal_stats($1, pg_current_wal_flush_lsn())";
    let wal: i64 = client.query_one(records, &[&start]).await.unwrap().get(0);
    let tiles = tile_bytes(&client).await - tiles_before;
    [wal, tiles].map(|bytes| bytes as f64 / 1000.0 / CYCLES as f64)
}

async fn tile_bytes(client: &Client) -> i64 {
    let size = "SELECT pg_total_relation_size('approval_authority.tree_tiles')";
    client.query_one(size, &[]).await.unwrap().get(0)
}

/// Starts a server with proofs, as `init` configures it.
pub async fn deploy(program: &Path) -> Bench {
    Bench::deploy(program, &Deployment::with_proofs()).await
}

/// Replaces the server with several whose signing rounds are spread evenly over each second.
pub async fn add_signers(bench: &mut Bench) {
    let mut starts = interval(SIGNING_INTERVAL + SIGNING_INTERVAL / SIGNERS);
    starts.tick().await;
    bench.restart_server().await;
    for _ in 1..SIGNERS {
        starts.tick().await;
        bench.add_server().await;
    }
}

/// Runs one cycle for each number, and waits for a checkpoint after every call.
pub async fn run_signed_cycles(bench: &Bench, place: &Place, numbers: impl Iterator<Item = usize>) {
    let client = bench.connect().await;
    let backend = bench.caller("backend").await;
    let alice = bench.caller("alice").await;
    for number in numbers {
        let operation = place.operation(number);
        let held = backend.ask_about(&operation).await;
        until_signed(&client, place).await;
        alice.approve(&held).await;
        until_signed(&client, place).await;
        assert_eq!(backend.ask_about(&operation).await.outcome(), Outcome::Approved);
        until_signed(&client, place).await;
    }
}

pub async fn until_signed(client: &Client, place: &Place) {
    let signed = "SELECT FROM approval_authority.trees WHERE namespace = $1 AND signed_size =
        (SELECT max(revision) FROM approval_authority.events WHERE namespace = $1)";
    let deadline = Instant::now() + SIGNING_TIMEOUT;
    while client.query_opt(signed, &[&place.namespace()]).await.unwrap().is_none() {
        assert!(Instant::now() < deadline, "no server has signed the log");
        sleep(POLL_INTERVAL).await;
    }
}

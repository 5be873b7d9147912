//! The disk space and the write-ahead log of an approval, and the cost of an idle server.

use std::{path::Path, time::Duration};

use approval_client::proto::Outcome;
use futures_util::{StreamExt, stream};
use tokio::time::sleep;

use crate::{
    DEFAULT_CALLERS,
    bench::{Bench, CURRENT_BINARY, Deployment, place::Place},
    proofs,
};

const APPROVALS: usize = 20_000;
const IDLE_PERIOD: Duration = Duration::from_secs(20);

pub async fn measure() {
    let mut bench = Bench::start().await;
    let place = Place::new(&bench, "sizing", 1, 1).await;
    let before = database_bytes(&bench).await;
    run_cycles(&bench, &place, 0..APPROVALS).await;
    let bytes = (database_bytes(&bench).await - before) / APPROVALS as i64;
    println!("bytes on disk for a used approval: {bytes}");

    let relay = bench.restart_behind_relay(Duration::ZERO).await;
    let before = relay.statements();
    sleep(IDLE_PERIOD).await;
    let rate = (relay.statements() - before) as f64 / IDLE_PERIOD.as_secs_f64();
    println!("statements in an idle second: {rate:.1}");
    println!("memory of an idle server: {} MiB\n", bench.server_kib() / 1024);
}

/// The write-ahead log of a cycle at 10,000 approvals a day, with proofs and a week's data.
/// PostgreSQL logs a page whole when it first changes after a checkpoint, and at that rate most
/// changes are the first.
pub async fn measure_quiet_wal() {
    const WEEK: usize = 70_000;
    /// The number of cycles in five minutes, which is the default of `checkpoint_timeout`.
    const CYCLES_PER_CHECKPOINT: usize = 35;
    const CHECKPOINTS: usize = 3;
    let mut bench = Bench::deploy(Path::new(CURRENT_BINARY), &Deployment::with_proofs()).await;
    let place = Place::new(&bench, "quiet", 1, 1).await;
    run_cycles(&bench, &place, 0..WEEK).await;
    let client = bench.connect().await;
    proofs::until_signed(&client, &place).await;
    proofs::add_signers(&mut bench).await;
    client.batch_execute("VACUUM ANALYZE").await.unwrap();
    let position = async || -> i64 {
        let written = "SELECT (pg_current_wal_insert_lsn() - '0/0')::bigint";
        client.query_one(written, &[]).await.unwrap().get(0)
    };
    let mut next = WEEK;
    for compression in ["off", "zstd"] {
        let set = format!("ALTER SYSTEM SET wal_compression = {compression}");
        client.batch_execute(&set).await.unwrap();
        client.batch_execute("SELECT pg_reload_conf()").await.unwrap();
        let mut bytes = 0;
        for _ in 0..CHECKPOINTS {
            client.batch_execute("CHECKPOINT").await.unwrap();
            let before = position().await;
            // The workspaces must not be neighbours in the indexes.
            let numbers =
                (0..CYCLES_PER_CHECKPOINT).map(|n| next + 1_000 * n + fastrand::usize(..1_000));
            proofs::run_signed_cycles(&bench, &place, numbers).await;
            bytes += position().await - before;
            next += 1_000 * CYCLES_PER_CHECKPOINT;
        }
        let bytes = bytes / (CHECKPOINTS * CYCLES_PER_CHECKPOINT) as i64;
        println!("bytes of write-ahead log for a quiet cycle, compression {compression}: {bytes}");
    }
}

async fn run_cycles(bench: &Bench, place: &Place, numbers: impl Iterator<Item = usize>) {
    let backend = bench.caller("backend").await;
    let alice = bench.caller("alice").await;
    let cycles = stream::iter(numbers).for_each_concurrent(DEFAULT_CALLERS, async |number| {
        let operation = place.operation(number);
        alice.approve(&backend.ask_about(&operation).await).await;
        assert_eq!(backend.ask_about(&operation).await.outcome(), Outcome::Approved);
    });
    cycles.await;
}

async fn database_bytes(bench: &Bench) -> i64 {
    let size = "SELECT pg_database_size(current_database())";
    bench.connect().await.query_one(size, &[]).await.unwrap().get(0)
}

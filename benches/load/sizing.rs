//! The disk space of an approval, and the cost of an idle server.

use std::time::Duration;

use approval_client::proto::Outcome;
use futures_util::{StreamExt, stream};
use tokio::time::sleep;

use crate::bench::{Bench, place::Place};

const APPROVALS: usize = 20_000;
const IDLE_PERIOD: Duration = Duration::from_secs(20);

pub async fn measure() {
    let mut bench = Bench::start().await;
    let place = Place::new(&bench, "sizing", 1, 1).await;
    let backend = bench.caller("backend").await;
    let alice = bench.caller("alice").await;
    let before = database_bytes(&bench).await;
    let cycles = stream::iter(0..APPROVALS).for_each_concurrent(64, async |number| {
        let operation = place.operation(number);
        alice.approve(&backend.ask_about(&operation).await).await;
        assert_eq!(backend.ask_about(&operation).await.outcome(), Outcome::Approved);
    });
    cycles.await;
    let bytes = (database_bytes(&bench).await - before) / APPROVALS as i64;
    println!("bytes on disk for a used approval: {bytes}");

    let relay = bench.restart_behind_relay(Duration::ZERO).await;
    let before = relay.statements();
    sleep(IDLE_PERIOD).await;
    let rate = (relay.statements() - before) as f64 / IDLE_PERIOD.as_secs_f64();
    println!("statements in an idle second: {rate:.1}");
    println!("memory of an idle server: {} MiB\n", bench.server_kib() / 1024);
}

async fn database_bytes(bench: &Bench) -> i64 {
    let size = "SELECT pg_database_size(current_database())";
    bench.connect().await.query_one(size, &[]).await.unwrap().get(0)
}

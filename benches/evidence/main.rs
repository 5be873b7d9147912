//! Measures what proofs of events cost: creating requests with and without them, the time until an
//! event is below a checkpoint, and an audit. Compare only figures of one run.

#![allow(clippy::unwrap_used)]

use std::time::{Duration, Instant};

use approval_api::names::Namespace;
use approval_evidence::{checkpoint::Checkpoint, note::PrivateKey};
use approval_store::{Store, StoreConfig, evidence::proofs::Auditor};
use jiff::Timestamp;
use tokio::task::JoinHandle;

#[path = "../bench/mod.rs"]
mod bench;
mod old_logs;

use bench::{
    Bench, Server, calls,
    measure::{Figures, head},
    percentile,
    place::Place,
};

const CALLERS: usize = 64;

/// The two servers take turns, so that changes in machine load affect both.
const ROUNDS: usize = 5;

#[tokio::main]
async fn main() {
    if bench::is_selected("audit") {
        old_logs::compare().await;
    }
    if bench::is_selected("evidence") {
        measure_new_events().await;
    }
}

async fn measure_new_events() {
    let mut bench = Bench::start().await;
    let (key, text) = PrivateKey::new("bench", &[7; 32]).unwrap();
    bench.add_server_with_evidence(&text).await;
    let mut shares = Vec::new();
    let mut delays = Vec::new();
    let mut logs = Vec::new();
    println!("{}", head());
    for round in 0..ROUNDS {
        let name = format!("without {round}");
        let (without, log) = create(&bench, &bench.servers[0], &name).await;
        println!("{}", without.line());
        log.delays(&bench).await;
        let name = format!("with {round}");
        let (with, log) = create(&bench, &bench.servers[1], &name).await;
        println!("{}", with.line());
        shares.push(with.per_second / without.per_second);
        logs.push(log.namespace.clone());
        delays.extend(log.delays(&bench).await);
    }
    println!("\ncreate, with evidence: {:.2} of the throughput without it", median(shares));
    let delay = percentile(&mut delays, 99);
    println!("p99 from the event to its checkpoint: {delay:.2?}");

    let config = StoreConfig::new(bench.url.clone(), 2);
    let store = Store::new(&config).unwrap();
    let auditor = Auditor::new(&store);
    let mut events = 0;
    let began = Instant::now();
    for log in &logs {
        let trees = store.trees(Some(log)).await.unwrap();
        let signed = &trees[0].signed.as_ref().unwrap().1;
        let signed = Checkpoint::verify(signed, std::slice::from_ref(key.public())).unwrap();
        let counts = auditor.audit(&trees[0], &[signed], Default::default()).await.unwrap();
        events += counts.unwrap().verified;
    }
    let rate = events as f64 / began.elapsed().as_secs_f64();
    println!("audit: {rate:.0} of {events} events a second");
}

fn median(mut shares: Vec<f64>) -> f64 {
    shares.sort_by(f64::total_cmp);
    shares[shares.len() / 2]
}

/// Creates requests at one server, in a namespace of their own.
async fn create(bench: &Bench, server: &Server, what: &str) -> (Figures, Log) {
    let place = Place::new(bench, what, CALLERS, 1).await;
    let log = Log::follow(bench, place.namespace()).await;
    let mut callers = Vec::new();
    for _ in 0..CALLERS {
        callers.push(bench.caller_of(server, "backend").await);
    }
    (bench.with_costs(calls::create(what, place, callers)).await, log)
}

/// A log whose checkpoints are followed.
struct Log {
    namespace: Namespace,
    heads: JoinHandle<Vec<(Timestamp, i64)>>,
}

impl Log {
    /// Records each checkpoint's size and time, until the size stops changing.
    async fn follow(bench: &Bench, namespace: &str) -> Self {
        let namespace = Namespace::parse(namespace).unwrap();
        let client = bench.connect().await;
        let name = namespace.clone();
        let heads = tokio::spawn(async move {
            let size = "SELECT clock_timestamp(), coalesce(max(signed_size), 0) FROM approval_authority.trees WHERE namespace = $1";
            let size = client.prepare(size).await.unwrap();
            let mut heads: Vec<(Timestamp, i64)> = Vec::new();
            let mut last_change = Instant::now();
            while last_change.elapsed() < Duration::from_secs(4) {
                let row = client.query_one(&size, &[&name.as_str()]).await.unwrap();
                if heads.last().map(|(_, size)| *size) != Some(row.get(1)) {
                    heads.push((row.get(0), row.get(1)));
                    last_change = Instant::now();
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            heads
        });
        Self { namespace, heads }
    }

    /// How long each event waited for a checkpoint. Its time is read before its commit, so this is
    /// a little too much.
    async fn delays(self, bench: &Bench) -> Vec<Duration> {
        let heads = self.heads.await.unwrap();
        let events = "SELECT e.revision, e.event_time FROM approval_authority.events AS e WHERE e.namespace = $1";
        let events = bench.connect().await.query(events, &[&self.namespace.as_str()]).await;
        let delay = |row: &tokio_postgres::Row| {
            let revision: i64 = row.get(0);
            let time: Timestamp = row.get(1);
            let signed = heads.iter().find(|(_, size)| *size >= revision).unwrap();
            Duration::try_from(signed.0.duration_since(time)).unwrap_or_default()
        };
        events.unwrap().iter().map(delay).collect()
    }
}

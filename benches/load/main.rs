//! Compares calls to the authority with the simple gate that it replaces, in the same database.
//! `make bench` runs it. Compare only ratios of one run. `sizing` and `wal` select the disk space,
//! the idle load and the write-ahead log.
//!
//! With `BASELINE=path/to/approval-authority`, it compares this build with another one instead.
//! An argument such as `cycle` or `cycle-256` then selects the work and the number of callers.
//!
//! The server and PostgreSQL are separate processes. The callers share the processor with them.

#![allow(clippy::unwrap_used)]

use std::path::Path;

use approval_client::proto::Outcome;
use serde_json::json;
use tonic::transport::Endpoint;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

#[path = "../bench/mod.rs"]
mod bench;
mod proofs;
mod sizing;

use bench::{
    Bench, CURRENT_BINARY, Caller, Deployment, all_selected, calls, is_selected,
    measure::{Figures, head, measure},
    place::Place,
    simple,
};

const CALLERS: [usize; 4] = [1, 16, 64, 256];

/// Where there is one figure only.
const DEFAULT_CALLERS: usize = 64;

/// Connection counts to try for the simple gate. The fastest is used.
const CONNECTIONS: [usize; 3] = [8, 16, 32];

/// Callers per connection. It is below the limit of 16 concurrent health checks, because a call's
/// slot is released shortly after its response.
const CALLERS_PER_CONNECTION: usize = 12;

/// The number of prepared approvals, which limits the number of calls.
const PREPARED_APPROVALS: usize = 24_000;

/// How often the two builds take turns.
const ROUNDS: usize = 5;

const BUDGET: &str = r#"
[actions.refund]
fields = { n = "number" }
cases = [{ when = "true", allow = true, budget = { name = "refunds", max_calls = 10000, window = "24h" } }]
"#;

#[tokio::main]
async fn main() {
    if let Some(baseline) = bench::path_from_env("BASELINE") {
        return compare(&baseline).await;
    }
    if is_selected("sizing") {
        sizing::measure().await;
    }
    if is_selected("wal") {
        sizing::measure_quiet_wal().await;
    }
    let mut bench = Bench::start().await;
    let mut table = Table::default();
    bench.connect().await.batch_execute(include_str!("../bench/simple.sql")).await.unwrap();
    let on = best_connections(&bench).await;
    println!("{on} connections serve `simple` best\n\n{}", head());
    for callers in CALLERS {
        if is_selected("rpc") {
            table.add(rpc(&bench, callers).await);
        }
        if is_selected("create") {
            table.add(create(&bench, "create", callers, 1).await);
            if callers == DEFAULT_CALLERS {
                table.add(create(&bench, "create, 64 namespaces", callers, 64).await);
            }
            table.add(simple::create(&bench, "simple create", callers, on).await);
        }
        if is_selected("join") {
            table.add(join(&bench, "join", callers).await);
        }
        if is_selected("cycle") {
            table.add(cycle(&bench, "cycle", callers, 1).await);
            if callers == DEFAULT_CALLERS {
                table.add(cycle(&bench, "cycle, 64 namespaces", callers, 64).await);
            }
            table.add(simple::cycle(&bench, "simple cycle", callers, on).await);
        }
        if is_selected("consume") {
            table.add(consume(&bench, callers).await);
        }
    }
    if !all_selected() {
        return;
    }
    let kib = bench.server_kib();
    table.add(simple::insert(&bench, "simple insert").await);
    for servers in [2, 3] {
        bench.add_server().await;
        table.add(create(&bench, &format!("create, {servers} servers"), DEFAULT_CALLERS, 1).await);
        table.add(cycle(&bench, &format!("cycle, {servers} servers"), DEFAULT_CALLERS, 1).await);
    }
    table.finish(kib);
}

/// Measures this build and another one by turns, so that a busy machine slows both. Each has its
/// own database.
async fn compare(baseline: &Path) {
    let mut files = Deployment::default();
    files.policy += BUDGET;
    let ours = Bench::deploy(Path::new(CURRENT_BINARY), &files).await;
    let other = Bench::deploy(baseline, &files).await;
    println!("{}", head());
    let mut ratios = Vec::new();
    let parts = [
        ("create", DEFAULT_CALLERS),
        ("cycle", DEFAULT_CALLERS),
        ("join", DEFAULT_CALLERS),
        ("budget", DEFAULT_CALLERS),
        ("create", 256),
        ("cycle", 256),
        ("create", 1),
        ("cycle", 1),
    ];
    let is_wanted = |(what, count): &(&str, usize)| {
        is_selected(what) || is_selected(&format!("{what}-{count}"))
    };
    for (what, count) in parts.into_iter().filter(is_wanted) {
        let mut turns = Vec::new();
        for turn in 0..ROUNDS {
            let measured = async |bench: &Bench, build: &str| {
                let name = format!("{what} {turn}, {build}");
                let figures = match what {
                    "create" => create(bench, &name, count, 1).await,
                    "join" => bench.with_costs(join(bench, &name, count)).await,
                    "budget" => budget(bench, &name, count).await,
                    _ => cycle(bench, &name, count, 1).await,
                };
                println!("{}", figures.line());
                figures
            };
            turns.push([measured(&ours, "new").await, measured(&other, "old").await]);
        }
        let mut median = |name: &str, value: fn(&Figures) -> f64| {
            let mut all: Vec<f64> =
                turns.iter().map(|[new, old]| value(new) / value(old)).collect();
            all.sort_by(f64::total_cmp);
            ratios.push((format!("{name} of {what}, {count} callers"), all[ROUNDS / 2]));
        };
        median("rate", |figures| figures.per_second);
        median("p50", |figures| figures.p50.as_secs_f64());
        median("database's processor time", |figures| figures.database.cpu.as_secs_f64());
        median("total processor time", |figures| {
            (figures.database.cpu + figures.database.server_cpu).as_secs_f64()
        });
        median("write-ahead log", |figures| figures.database.wal_bytes as f64);
    }
    ratios.push(("memory".to_owned(), ours.server_kib() as f64 / other.server_kib() as f64));
    println!("\nNew / old, medians of {ROUNDS} turns");
    for (name, ratio) in ratios {
        println!("{name:<56} {ratio:>6.2}");
    }
}

/// Callers spread over the servers, sixteen on a connection.
async fn callers(bench: &Bench, subject: &str, count: usize) -> Vec<Caller> {
    let mut connections = Vec::new();
    for number in 0..count.div_ceil(CALLERS_PER_CONNECTION).max(bench.servers.len()) {
        let server = &bench.servers[number % bench.servers.len()];
        connections.push(bench.caller_of(server, subject).await);
    }
    (0..count).map(|number| connections[number % connections.len()].clone()).collect()
}

/// Empty calls, for the speed of the transport.
async fn rpc(bench: &Bench, count: usize) -> Figures {
    let mut connections = Vec::new();
    for _ in 0..count.div_ceil(CALLERS_PER_CONNECTION) {
        let address = format!("http://{}", bench.servers[0].address);
        let endpoint = Endpoint::from_shared(address).unwrap();
        connections.push(HealthClient::new(endpoint.connect().await.unwrap()));
    }
    let callers =
        (0..count).map(|number| connections[number % connections.len()].clone()).collect();
    measure("rpc", callers, usize::MAX, |mut caller, _| async move {
        caller.check(HealthCheckRequest::default()).await.unwrap();
    })
    .await
}

async fn create(bench: &Bench, what: &str, count: usize, namespaces: usize) -> Figures {
    let place = Place::new(bench, what, count, namespaces).await;
    let callers = callers(bench, "backend", count).await;
    bench.with_costs(calls::create(what, place, callers)).await
}

async fn join(bench: &Bench, what: &str, count: usize) -> Figures {
    let place = Place::new(bench, what, count, 1).await;
    calls::join(what, place, callers(bench, "backend", count).await).await
}

/// Identical calls that a budget allows. They move to the next namespace before it is used up.
async fn budget(bench: &Bench, what: &str, count: usize) -> Figures {
    const NAMESPACES: usize = 16;
    const CALLS_PER_NAMESPACE: usize = 10_000;
    let place = Place::new(bench, what, count, NAMESPACES).await;
    let callers = callers(bench, "backend", count).await;
    let measuring =
        measure(what, callers, NAMESPACES * CALLS_PER_NAMESPACE, move |caller, number| {
            let operation = place.operation(number / CALLS_PER_NAMESPACE);
            async move {
                assert_eq!(
                    caller.ask_for("refund", &operation).await.outcome(),
                    Outcome::NotRequired
                );
            }
        });
    bench.with_costs(measuring).await
}

/// A new operation, approved and let through.
async fn cycle(bench: &Bench, what: &str, count: usize, namespaces: usize) -> Figures {
    let place = Place::new(bench, what, count, namespaces).await;
    let backends = callers(bench, "backend", count).await;
    let approvers = callers(bench, "alice", count).await;
    let callers = backends.into_iter().zip(approvers).collect();
    let measuring = measure(what, callers, usize::MAX, move |(backend, alice), number| {
        let operation = place.operation(number);
        async move {
            alice.approve(&backend.ask_about(&operation).await).await;
            assert_eq!(backend.ask_about(&operation).await.outcome(), Outcome::Approved);
        }
    });
    bench.with_costs(measuring).await
}

async fn consume(bench: &Bench, count: usize) -> Figures {
    let place = Place::new(bench, "consume", count, 1).await;
    let callers = callers(bench, "backend", count).await;
    calls::consume(bench, "consume", place, callers, prepared(count)).await
}

/// More than a measurement can consume. A single caller needs fewer.
fn prepared(callers: usize) -> usize {
    if callers == 1 { PREPARED_APPROVALS / 4 } else { PREPARED_APPROVALS }
}

/// The number of connections on which the simple gate is fastest.
async fn best_connections(bench: &Bench) -> usize {
    let mut best = (0.0, CONNECTIONS[0]);
    for connections in CONNECTIONS {
        let figures = simple::create(
            bench,
            &format!("simple on {connections}"),
            DEFAULT_CALLERS,
            connections,
        )
        .await;
        if figures.per_second > best.0 {
            best = (figures.per_second, connections);
        }
    }
    best.1
}

#[derive(Default)]
struct Table {
    rows: Vec<Figures>,
}

impl Table {
    fn add(&mut self, figures: Figures) {
        println!("{}", figures.line());
        self.rows.push(figures);
    }

    fn of(&self, what: &str, callers: usize) -> &Figures {
        let found = self.rows.iter().find(|row| row.what == what && row.callers == callers);
        found.unwrap()
    }

    /// Per second, at the best number of callers.
    fn best(&self, what: &str) -> f64 {
        let rates = self.rows.iter().filter(|row| row.what == what).map(|row| row.per_second);
        rates.fold(0.0, f64::max)
    }

    /// Prints the key ratios, and all results in machine-readable form.
    fn finish(&self, kib: i64) {
        let seconds = |what, callers| self.of(what, callers).p50.as_secs_f64();
        let rate = |what, callers| self.of(what, callers).per_second;
        let many = self.of("create", DEFAULT_CALLERS);
        let ratios = [
            (
                "create / simple, 64 callers",
                rate("create", DEFAULT_CALLERS) / rate("simple create", DEFAULT_CALLERS),
            ),
            (
                "cycle / simple, 64 callers",
                rate("cycle", DEFAULT_CALLERS) / rate("simple cycle", DEFAULT_CALLERS),
            ),
            (
                "create, 64 namespaces / 1",
                rate("create, 64 namespaces", DEFAULT_CALLERS) / rate("create", DEFAULT_CALLERS),
            ),
            (
                "cycle, 64 namespaces / 1",
                rate("cycle, 64 namespaces", DEFAULT_CALLERS) / rate("cycle", DEFAULT_CALLERS),
            ),
            (
                "p50 of create / (rpc + simple insert), 1 caller",
                seconds("create", 1) / (seconds("rpc", 1) + seconds("simple insert", 1)),
            ),
            ("join / rpc", self.best("join") / self.best("rpc")),
            ("p99 / p50 of create, 64 callers", many.p99.as_secs_f64() / many.p50.as_secs_f64()),
            ("server at 256 callers, MiB", kib as f64 / 1024.0),
        ];
        println!();
        for (name, ratio) in ratios {
            println!("{name:<48} {ratio:>6.2}");
        }
        let rows: Vec<_> = self.rows.iter().map(Figures::json).collect();
        let ratios: serde_json::Map<_, _> =
            ratios.into_iter().map(|(name, ratio)| (name.to_owned(), json!(ratio))).collect();
        println!("\n{}", json!({ "rows": rows, "ratios": ratios }));
    }
}

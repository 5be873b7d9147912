//! Compares two builds as they run in production: on several servers, with a distant database.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use approval_client::proto::Outcome;
use tokio::time::sleep;

use crate::{
    bench::{
        Bench,
        measure::{Figures, measure},
        percentile,
        place::Place,
    },
    callers,
};

const ROUND_TRIP: Duration = Duration::from_millis(2);
const CALLERS: usize = 60;
pub const ROUNDS: usize = 3;

pub async fn compare(baseline: &Path) {
    let mut builds = [Bench::start().await, Bench::start_build(baseline).await];
    for bench in &mut builds {
        bench.restart_behind_relay(ROUND_TRIP).await;
    }
    println!("{:<56} {:>8} {:>8} {:>9}", "database 2 ms away", "new", "old", "new / old");
    print_row(
        "a call during a batch, ms",
        [call_during_a_batch(&builds[0]).await, call_during_a_batch(&builds[1]).await],
    );
    for servers in 1..=3 {
        for bench in builds.iter_mut().filter(|bench| bench.servers.len() < servers) {
            bench.add_server().await;
        }
        for tenants in [1, 64] {
            let what = format!("servers: {servers}, tenants: {tenants}");
            let mut rounds = [Vec::new(), Vec::new()];
            for round in 0..ROUNDS {
                for (bench, figures) in builds.iter().zip(&mut rounds) {
                    figures.push(cycle(bench, &format!("{what} {round}"), tenants).await);
                }
            }
            let cpu = medians(&rounds, processor_milliseconds);
            print_row(&format!("processor ms of a cycle; {what}"), cpu);
            let rates = medians(&rounds, |figures| figures.per_second);
            print_row(&format!("cycles a second; {what}"), rates);
        }
    }
}

/// The median of each build's rounds.
pub fn medians(rounds: &[Vec<Figures>; 2], value: fn(&Figures) -> f64) -> [f64; 2] {
    rounds.each_ref().map(|figures| {
        let mut values: Vec<f64> = figures.iter().map(value).collect();
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    })
}

/// Of one call, in the servers and the database together.
pub fn processor_milliseconds(figures: &Figures) -> f64 {
    (figures.database.cpu + figures.database.server_cpu).as_secs_f64() * 1e3
}

pub fn print_row(name: &str, [new, old]: [f64; 2]) {
    println!("{name:<56} {new:>8.2} {old:>8.2} {:>9.2}", new / old);
}

/// Each cycle picks its tenant at random. In rotation, no two callers would meet in one log.
async fn cycle(bench: &Bench, what: &str, tenants: usize) -> Figures {
    let place = Place::new(bench, what, CALLERS, tenants).await;
    let backends = callers(bench, "backend", CALLERS).await;
    let callers = backends.into_iter().zip(callers(bench, "alice", CALLERS).await).collect();
    let measuring = measure(what, callers, usize::MAX, move |(backend, alice), number| {
        let operation = place.operation(number * tenants + fastrand::usize(..tenants));
        async move {
            alice.approve(&backend.ask_about(&operation).await).await;
            assert_eq!(backend.ask_about(&operation).await.outcome(), Outcome::Approved);
        }
    });
    bench.with_costs(measuring).await
}

/// The median latency in milliseconds, if the batch's own caller does not come back.
async fn call_during_a_batch(bench: &Bench) -> f64 {
    let place = Place::new(bench, "during a batch", 2, 1).await;
    let backend = bench.caller("backend").await;
    let mut latencies = Vec::new();
    for number in 0..50 {
        let first = place.operation(2 * number);
        let second = async {
            sleep(ROUND_TRIP).await;
            let start = Instant::now();
            backend.ask_about(&place.operation(2 * number + 1)).await;
            start.elapsed()
        };
        latencies.push(tokio::join!(backend.ask_about(&first), second).1);
        sleep(10 * ROUND_TRIP).await;
    }
    percentile(&mut latencies, 50).as_secs_f64() * 1e3
}

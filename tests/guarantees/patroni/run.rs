//! The run: rounds of failovers, until its time is over. Each round has a database of its own and
//! every kind of fault once. Then the cluster becomes asynchronous, and fails over again.

use std::time::{Duration, Instant};

use fastrand::Rng;
use test_support::{
    harness::BINDINGS, history::check::violations, rng::seeded_rng, server::ServerBuilder,
};
use tokio::sync::watch;

use super::{
    asynchronous::fail_over_asynchronously,
    cluster::Cluster,
    fault::Fault,
    summary::{Summary, pause},
};
use crate::history::{
    run::{POLICY, terms},
    traffic::{Traffic, TrafficConfig},
};

const TRAFFIC: TrafficConfig =
    TrafficConfig { clients: 8, subscribers: 2, calls_of_each: 0, pause: 0..200 };

/// Clients call for so long before the first fault and after the last one.
const QUIET_PERIOD: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "`make failover` runs it"]
async fn failovers_lose_nothing_and_allow_nothing_twice() {
    let minutes = std::env::var("MINUTES").expect("`make failover` sets it");
    let minutes: u64 = minutes.parse().expect("MINUTES is a whole number");
    let mut rng = seeded_rng();
    println!("starting three nodes");
    let cluster = Cluster::start().await;

    let until = Instant::now() + Duration::from_secs(60 * minutes);
    let mut summary = Summary::default();
    for number in 1.. {
        round(&cluster, number, &mut rng, &mut summary).await;
        summary.print();
        if Instant::now() > until || !summary.violations.is_empty() {
            break;
        }
    }

    assert!(summary.violations.is_empty(), "the history breaks the promises");
    assert!(summary.cancelled > 0, "no COMMIT was cancelled, so that fault tested nothing");

    assert_eq!(fail_over_asynchronously(&cluster).await, [""; 0]);
}

async fn round(cluster: &Cluster, number: usize, rng: &mut Rng, summary: &mut Summary) {
    cluster.until_healthy().await;
    let database = format!("round_{number}");
    let url = cluster.deploy(&database).await;
    let policy = format!("{POLICY}{BINDINGS}");
    let servers = [
        ServerBuilder::new(&url).policy(&policy).synchronous_failover().spawn().await,
        ServerBuilder::new(&url).policy(&policy).synchronous_failover().spawn().await,
    ];
    let addresses = servers.iter().map(|server| watch::channel(Some(server.address)).1);
    let addresses: Vec<_> = addresses.collect();

    let traffic = Traffic::start(&addresses, &TRAFFIC, rng).await;
    let mut faults = Fault::ALL.to_vec();
    let mut times = Vec::new();
    while !faults.is_empty() {
        tokio::time::sleep(QUIET_PERIOD).await;
        let fault = faults.swap_remove(rng.usize(0..faults.len()));
        let primary = cluster.until_healthy().await;
        let from = traffic.now();
        summary.cancelled += fault.inject(cluster, primary).await;
        let next = cluster.until_healthy().await;
        println!("{}: {} -> {}", fault.name(), primary.name, next.name);
        // Without this, servers that never recover would pass: they break no guarantee.
        traffic.until_a_write_succeeds().await;
        times.push((fault, from, traffic.now()));
    }
    tokio::time::sleep(QUIET_PERIOD).await;

    let owner = cluster.url("postgres", &database);
    let (history, mut found) = traffic.end(servers, &owner, terms()).await;
    for (fault, from, to) in times {
        summary.pauses.entry(fault).or_default().push(pause(&history.calls, from, to));
    }
    summary.calls += history.calls.len();
    summary.events += history.events.len();
    found.extend(violations(&history));
    summary.violations.extend(found);
}

//! Many calls at a time may delay another tenant at most three times as much as two do.
//!
//! A wait is the server's processor time that passes during the other tenant's call. The call also
//! competes with the flood for the machine's cores, so a flood that keeps them busier makes the
//! wait longer.

use std::{
    iter::zip,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    bench::{builds, is_selected},
    site::{Flood, Probe, Site},
};

/// The name, the flood, its largest number of concurrent calls, and the call that waits.
const ROWS: [(&str, Flood, usize, Probe); 6] = [
    ("inbox", Flood::Inbox, 200, Probe::Inbox),
    ("request", Flood::LargeRequest, 200, Probe::Request),
    ("stop", Flood::StopCheck, 200, Probe::StopPage),
    ("workspaces", Flood::ListWorkspaces, 200, Probe::Request),
    ("plans", Flood::RequirePlan, 200, Probe::Decide),
    ("metrics", Flood::Metrics, 32, Probe::Require),
];

/// How many times each build is measured. Two rounds of the same build often differ by a third.
const ROUNDS: usize = 15;

/// The time for a flood to fill the server's queues.
const WARM_UP: Duration = Duration::from_secs(1);

const MAX_PROBES: usize = 20;

/// No further probe starts after this time.
const MEASURE_DURATION: Duration = Duration::from_secs(3);

const PROBE_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Default)]
struct FloodCounts {
    served: AtomicUsize,
    failed: AtomicUsize,
}

struct Wait {
    mean: Duration,
    /// Whether a probe failed or timed out.
    is_lower_bound: bool,
    flood: Arc<FloodCounts>,
}

/// The waits on one server, beside two concurrent calls and beside many.
struct Round {
    two: Wait,
    many: Wait,
}

pub async fn compare() {
    let mut rows = ROWS.to_vec();
    rows.retain(|(name, ..)| is_selected("floods") || is_selected(name));
    if rows.is_empty() {
        return;
    }

    println!("Medians of {ROUNDS} rounds. A ratio is followed by its range across the rounds.");
    println!("A wait is followed by the flood's served and failed calls in all rounds.\n");
    println!("| flood | build | beside 2 | beside many | many / 2 | many / first build |");
    println!("|---|---|--:|--:|--:|--:|");

    let builds = builds();
    for (name, flood, callers, probe) in rows {
        let mut rounds_by_build: Vec<Vec<Round>> = builds.iter().map(|_| Vec::new()).collect();
        for _ in 0..ROUNDS {
            for ((_, program), rounds) in zip(&builds, &mut rounds_by_build) {
                rounds.push(measure_round(program, flood, callers, probe).await);
            }
        }

        for ((build, _), rounds) in zip(&builds, &rounds_by_build) {
            print_row(name, build, rounds, &rounds_by_build[0]);
        }
    }
}

fn print_row(name: &str, build: &str, rounds: &[Round], first_build: &[Round]) {
    let two = wait_cell(rounds.iter().map(|round| &round.two).collect());
    let many = wait_cell(rounds.iter().map(|round| &round.many).collect());

    let growth = ratio_cell(rounds.iter().map(|round| (&round.many, &round.two)));
    let change = ratio_cell(zip(rounds, first_build).map(|(own, first)| (&own.many, &first.many)));

    println!("| {name} | {build} | {two} | {many} | {growth} | {change} |");
}

/// Formats the median wait, the flood's total calls, and the number of rounds with a failed probe.
fn wait_cell(mut waits: Vec<&Wait>) -> String {
    waits.sort_by_key(|wait| wait.mean);
    let median = waits[ROUNDS / 2].mean;

    let served: usize = waits.iter().map(|wait| wait.flood.served.load(Ordering::Relaxed)).sum();
    let failed: usize = waits.iter().map(|wait| wait.flood.failed.load(Ordering::Relaxed)).sum();

    match waits.iter().filter(|wait| wait.is_lower_bound).count() {
        0 => format!("{median:.1?} ({served}, {failed})"),
        count => format!("over {median:.1?} ({served}, {failed}); probes failed in {count} rounds"),
    }
}

/// Divides each round's wait by its reference, and formats the median and the range of the ratios.
fn ratio_cell<'a>(pairs: impl Iterator<Item = (&'a Wait, &'a Wait)>) -> String {
    let mut ratios: Vec<f64> =
        pairs.map(|(wait, reference)| wait.mean.div_duration_f64(reference.mean)).collect();
    ratios.sort_by(f64::total_cmp);

    let median = ratios[ROUNDS / 2];
    let lowest = ratios[0];
    let highest = ratios[ROUNDS - 1];
    format!("{median:.3} ({lowest:.3} to {highest:.3})")
}

/// A server can stay busy long after a flood, so each round starts its own.
async fn measure_round(program: &Path, flood: Flood, callers: usize, probe: Probe) -> Round {
    let site = Arc::new(Site::start(program).await);
    let mut ids = Vec::new();
    for _ in 0..=2 * MAX_PROBES {
        ids.push(site.quiet_request().await.unwrap());
    }

    site.flood(flood).await.expect("the flood's call is valid");
    site.probe(probe, &ids.pop().unwrap()).await.expect("the probe is valid");

    let two = measure(&site, flood, 2, probe, &ids[..MAX_PROBES]).await;
    let many = measure(&site, flood, callers, probe, &ids[MAX_PROBES..]).await;
    Round { two, many }
}

async fn measure(
    site: &Arc<Site>,
    flood: Flood,
    callers: usize,
    probe: Probe,
    ids: &[String],
) -> Wait {
    let counts = Arc::new(FloodCounts::default());
    let mut tasks = JoinSet::new();
    for _ in 0..callers {
        tasks.spawn(repeat(site.clone(), flood, counts.clone()));
    }
    sleep(WARM_UP).await;

    let start = Instant::now();
    let cpu_before = site.bench.server_cpu();
    let mut probes = 0;
    let mut is_lower_bound = false;
    for id in ids {
        let result = timeout(PROBE_TIMEOUT, site.probe(probe, id)).await;
        is_lower_bound |= !matches!(result, Ok(Ok(())));
        probes += 1;
        if start.elapsed() > MEASURE_DURATION {
            break;
        }
    }
    let mean = (site.bench.server_cpu() - cpu_before) / probes;

    tasks.shutdown().await;
    Wait { mean, is_lower_bound, flood: counts }
}

/// Repeats even a refused call at once, as an attacker would.
async fn repeat(site: Arc<Site>, flood: Flood, counts: Arc<FloodCounts>) {
    loop {
        let count = if site.flood(flood).await.is_ok() { &counts.served } else { &counts.failed };
        count.fetch_add(1, Ordering::Relaxed);
    }
}

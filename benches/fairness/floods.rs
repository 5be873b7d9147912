//! Many calls at a time may delay another tenant at most three times as much as two do.
//!
//! A wait is the server's processor time that passes during the other tenant's call, so it depends
//! little on what else the machine does.

use std::{
    fmt,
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

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = if self.is_lower_bound { "over " } else { "" };
        let served = self.flood.served.load(Ordering::Relaxed);
        let failed = self.flood.failed.load(Ordering::Relaxed);
        write!(f, "{prefix}{:.1?} ({served}, {failed})", self.mean)
    }
}

pub async fn compare() {
    let mut rows = ROWS.to_vec();
    rows.retain(|(name, ..)| is_selected("floods") || is_selected(name));
    if rows.is_empty() {
        return;
    }

    println!("Mean waits, with the flood's served and failed calls in brackets.\n");
    println!("| flood | build | beside 2 | beside many | many / 2 | many / first build |");
    println!("|---|---|--:|--:|--:|--:|");
    for (name, flood, callers, probe) in rows {
        let mut first_build = None;
        for (build, program) in builds() {
            // A server can stay busy long after a flood, so each row has its own.
            let site = Arc::new(Site::start(&program).await);
            let mut ids = Vec::new();
            for _ in 0..=2 * MAX_PROBES {
                ids.push(site.quiet_request().await.unwrap());
            }
            site.flood(flood).await.expect("the flood's call is valid");
            site.probe(probe, &ids.pop().unwrap()).await.expect("the probe is valid");

            let two = measure(&site, flood, 2, probe, &ids[..MAX_PROBES]).await;
            let many = measure(&site, flood, callers, probe, &ids[MAX_PROBES..]).await;
            let growth = many.mean.div_duration_f64(two.mean);
            let change = many.mean.div_duration_f64(*first_build.get_or_insert(many.mean));
            println!("| {name} | {build} | {two} | {many} | {growth:.1} | {change:.3} |");
        }
    }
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

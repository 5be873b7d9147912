//! Compares the reads of one principal in two builds: their rate with a distant database, and their
//! processor time with a local one. Also compares its lists with two sizes of the pool.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use approval_client::proto::{GetApprovalRequest, ListApprovalsRequest};

use crate::{
    bench::{
        Bench,
        measure::{Figures, measure},
        place::Place,
    },
    callers,
    remote::{ROUNDS, medians, print_row, processor_milliseconds},
};

const ROUND_TRIP: Duration = Duration::from_millis(5);
const CALLERS: usize = 200;

const POOL_ROUND_TRIP: Duration = Duration::from_millis(20);

/// With many more, the default pool would refuse lists that have waited 10 s for their turn.
const POOL_CALLERS: usize = 64;

/// One page of the default size. Every fifth approval is pending, and the others are used.
const APPROVALS: usize = 50;

#[derive(Clone, Copy, Debug)]
enum Read {
    GetApproval,
    ListApprovals,
}

struct Build {
    bench: Bench,
    get: GetApprovalRequest,
}

pub async fn compare(baseline: &Path) {
    let mut builds = [
        Build::new(Bench::start().await).await,
        Build::new(Bench::start_build(baseline).await).await,
    ];

    println!(
        "{:<56} {:>8} {:>8} {:>9}",
        "one principal with 200 callers", "new", "old", "new / old"
    );
    for read in [Read::GetApproval, Read::ListApprovals] {
        let cpu = medians(&rounds(&builds, read, CALLERS).await, processor_milliseconds);
        print_row(&format!("processor ms of {read:?}; local database"), cpu);
    }

    for build in &mut builds {
        build.bench.restart_behind_relay(ROUND_TRIP).await;
    }
    for read in [Read::GetApproval, Read::ListApprovals] {
        let rates = medians(&rounds(&builds, read, CALLERS).await, |figures| figures.per_second);
        print_row(&format!("{read:?} a second; database 5 ms away"), rates);
    }
}

pub async fn compare_pools() {
    let builds = [Build::with_distant_pool(32).await, Build::with_distant_pool(8).await];

    let title = format!("one principal with {POOL_CALLERS} callers");
    println!("{title:<56} {:>8} {:>8} {:>9}", "pool 32", "pool 8", "32 / 8");
    for read in [Read::ListApprovals, Read::GetApproval] {
        let figures = rounds(&builds, read, POOL_CALLERS).await;
        let rates = medians(&figures, |figures| figures.per_second);
        print_row(&format!("{read:?} a second; database 20 ms away"), rates);
    }
}

async fn rounds(builds: &[Build; 2], read: Read, caller_count: usize) -> [Vec<Figures>; 2] {
    let mut rounds = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (build, figures) in builds.iter().zip(&mut rounds) {
            figures.push(build.measure(read, caller_count).await);
        }
    }
    rounds
}

impl Build {
    async fn new(bench: Bench) -> Self {
        let place = Place::new(&bench, "reads", CALLERS, 1).await;
        let backend = bench.caller("backend").await;
        let alice = bench.caller("alice").await;
        let mut approval_id = String::new();
        for number in 0..APPROVALS {
            let operation = place.operation(number);
            let held = backend.ask_about(&operation).await;
            if number % 5 == 0 {
                approval_id = held.approval.unwrap().id;
            } else {
                alice.approve(&held).await;
                backend.ask_about(&operation).await;
            }
        }

        let get = GetApprovalRequest { namespace: place.namespace().to_owned(), approval_id };
        Self { bench, get }
    }

    async fn with_distant_pool(pool_size: usize) -> Self {
        let mut build = Self::new(Bench::start().await).await;

        let config = fs::read_to_string(&build.bench.config).unwrap();
        let (before, after) = config.split_once("[database]\n").unwrap();
        let config = format!("{before}[database]\npool_size = {pool_size}\n{after}");
        fs::write(&build.bench.config, config).unwrap();

        build.bench.restart_behind_relay(POOL_ROUND_TRIP).await;
        build
    }

    async fn measure(&self, read: Read, caller_count: usize) -> Figures {
        let viewers = callers(&self.bench, "viewer", caller_count).await;
        let get = self.get.clone();
        let measuring = measure("reads", viewers, usize::MAX, move |mut viewer, _| {
            let get = get.clone();
            async move {
                match read {
                    Read::GetApproval => drop(viewer.0.get_approval(get).await.unwrap()),
                    Read::ListApprovals => {
                        let namespace = get.namespace;
                        viewer.list(ListApprovalsRequest { namespace, ..Default::default() }).await;
                    }
                }
            }
        });

        // `measure` omits the calls of its warm-up, but those take seconds to leave this queue.
        let start = Instant::now();
        let figures = self.bench.with_costs(measuring).await;
        Figures { per_second: figures.calls as f64 / start.elapsed().as_secs_f64(), ..figures }
    }
}

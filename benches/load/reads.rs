//! Compares the reads of one principal in two builds: their rate with a distant database, and their
//! processor time with a local one.

use std::{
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
        let cpu = medians(&rounds(&builds, read).await, processor_milliseconds);
        print_row(&format!("processor ms of {read:?}; local database"), cpu);
    }

    for build in &mut builds {
        build.bench.restart_behind_relay(ROUND_TRIP).await;
    }
    for read in [Read::GetApproval, Read::ListApprovals] {
        let rates = medians(&rounds(&builds, read).await, |figures| figures.per_second);
        print_row(&format!("{read:?} a second; database 5 ms away"), rates);
    }
}

async fn rounds(builds: &[Build; 2], read: Read) -> [Vec<Figures>; 2] {
    let mut rounds = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (build, figures) in builds.iter().zip(&mut rounds) {
            figures.push(build.measure(read).await);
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

    async fn measure(&self, read: Read) -> Figures {
        let viewers = callers(&self.bench, "viewer", CALLERS).await;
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

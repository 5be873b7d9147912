//! Compares the cost of the same work in a large installation and in a small one. The cost is the
//! processor time of the server plus PostgreSQL, unless a row says otherwise.
//!
//! With `BASELINE=path/to/approval-authority`, it also compares this build with another one. Name
//! rows to run only those: `cargo bench --features jemalloc --bench growth -- stop budget`.

#![allow(clippy::unwrap_used)]

use std::path::Path;

use futures_util::future::join_all;

#[path = "../bench/mod.rs"]
mod bench;
mod calls;
mod deployments;
mod site;

use bench::{CURRENT_BINARY, is_selected};
use site::Site;

/// How often the installations take turns, so that a busy machine affects all of them.
const ROUNDS: usize = 9;

/// The workloads. Each comment names the unit of the size.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    /// People.
    CheckDuringStop,
    Cycle,
    KnownPerson,
    Inbox,
    /// Bindings.
    CheckWithToken,
    CheckWithGroups,
    /// 1 is a JWT, 0 a token.
    CheckWithJwt,
    /// Routes. There are half as many tools.
    CheckAmongRoutes,
    ToolAmongTools,
    /// Named approvers.
    Join,
    PolicyCheck,
    /// Closed approvals in the workspace.
    HeldCheck,
    /// Other workspaces that are stopped.
    UngatedCall,
    /// Uses in the window.
    Budget,
    /// Namespaces.
    IdleWithEmptyLogs,
    Idle,
    Writes,
    /// People, and as many bindings.
    Memory,
}

/// The name on the command line, the description, the small and the large size, and the target.
type Row = (&'static str, &'static str, Work, [usize; 2], f64);

#[rustfmt::skip]
const ROWS: [Row; 18] = [
    ("stop", "ungated `Check` while another person is stopped; people", Work::CheckDuringStop, [10, 10_000], 1.5),
    ("cycle", "create, approve, consume; people", Work::Cycle, [10, 10_000], 1.5),
    ("known", "join with `require_known_person`; people", Work::KnownPerson, [10, 10_000], 1.5),
    ("inbox", "inbox with 200 pending; people", Work::Inbox, [10, 10_000], 1.5),
    ("token", "ungated `Check`, token; bindings", Work::CheckWithToken, [2, 10_000], 1.3),
    ("groups", "ungated `Check`, JWT with 200 groups; bindings", Work::CheckWithGroups, [2, 10_000], 1.3),
    ("jwt", "ungated `Check`; the same RS256 JWT (1) or a token (0)", Work::CheckWithJwt, [0, 1], 1.5),
    ("routes", "ungated `Check`; routes, with half as many tools", Work::CheckAmongRoutes, [12, 1_200], 1.5),
    ("tools", "ungated tool; the same", Work::ToolAmongTools, [12, 1_200], 1.5),
    ("join", "join a pending request; named approvers", Work::Join, [3, 1_000], 1.5),
    ("lint", "`policy check`, 50 actions; named approvers", Work::PolicyCheck, [100, 1_000], 10.0),
    ("held", "held `Check`; closed approvals in its workspace", Work::HeldCheck, [0, 2_000], 1.5),
    ("stops", "call that needs no approval; other workspaces stopped", Work::UngatedCall, [1, 30], 1.5),
    ("budget", "use of a budget, one caller; uses in the window", Work::Budget, [100, 9_000], 1.4),
    ("empty", "idle with `[evidence]` and an endpoint; empty namespaces", Work::IdleWithEmptyLogs, [1, 10_000], 5.0),
    ("idle", "the same; namespaces with a pending request", Work::Idle, [1, 10_000], 5.0),
    ("writes", "write calls for one new event; checkpoints", Work::Writes, [1, 100], 4.0),
    ("memory", "memory 15 s after four reloads; people and bindings", Work::Memory, [10, 10_000], f64::NAN),
];

#[tokio::main]
async fn main() {
    let baseline = bench::path_from_env("BASELINE");
    println!(
        "| work; what grows | sizes | cost when small | large / small | target | two equal builds \
         | baseline: large / small | small, new / baseline | large, new / baseline |\n{}|",
        "|---".repeat(9)
    );
    for row in ROWS.into_iter().filter(|(name, ..)| is_selected(name)) {
        compare(row, baseline.as_deref()).await;
    }
}

async fn compare((_, description, work, [small, large], target): Row, baseline: Option<&Path>) {
    let current = Path::new(CURRENT_BINARY);
    let mut builds = vec![(current, small), (current, large), (current, small)];
    builds.extend(baseline.into_iter().flat_map(|old| [(old, small), (old, large)]));
    let mut sites = Vec::new();
    for (binary, size) in builds {
        sites.push(Site::start(binary, work, size).await);
    }
    let mut rounds: Vec<Vec<f64>> = Vec::new();
    if matches!(work, Work::Idle | Work::IdleWithEmptyLogs | Work::Memory) {
        // These mostly wait, so they can do it at the same time.
        rounds.push(join_all(sites.iter().map(|site| site.cost(0))).await);
    } else {
        for round in 0..=ROUNDS {
            let mut costs = Vec::new();
            for site in &sites {
                costs.push(site.cost(round).await);
            }
            rounds.push(costs);
        }
        // The first round opens connections and prepares statements.
        rounds.remove(0);
    }
    let median = |of: &dyn Fn(&[f64]) -> Option<f64>| {
        let mut values: Vec<f64> = rounds.iter().filter_map(|costs| of(costs)).collect();
        values.sort_by(f64::total_cmp);
        values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
    };
    let ratio = |one: usize, other: usize| {
        format_number(median(&|costs| Some(costs.get(one)? / costs.get(other)?)))
    };
    let unit = match work {
        Work::Writes => "calls",
        Work::Memory => "MiB",
        Work::Idle | Work::IdleWithEmptyLogs => "µs a second",
        _ => "µs",
    };
    let cost = median(&|costs| costs.first().copied());
    let columns =
        [ratio(1, 0), format_number(target), ratio(2, 0), ratio(4, 3), ratio(0, 3), ratio(1, 4)];
    println!("| {description} | {large} / {small} | {cost:.0} {unit} | {} |", columns.join(" | "));
}

/// Empty if there is no number.
fn format_number(number: f64) -> String {
    match number {
        _ if number.is_nan() => String::new(),
        ..0.1 => format!("{number:.4}"),
        ..10.0 => format!("{number:.2}"),
        _ => format!("{number:.0}"),
    }
}

//! The run: clients and subscribers at work while faults happen.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use fastrand::Rng;
use futures_util::future::join_all;
use jiff::SignedDuration;
use test_support::{
    database::deploy,
    edit::Edit,
    harness::BINDINGS,
    history::{
        check::violations,
        outcome::Figures,
        record::{History, Terms},
    },
    rng::seeded_rng,
};
use tokio_util::sync::CancellationToken;

use super::{
    faults::{Postgres, Replica, inject},
    traffic::{Traffic, TrafficConfig},
};

const DATABASE: &str = "approvals";
const REPLICAS: usize = 3;
const TRAFFIC: TrafficConfig =
    TrafficConfig { clients: 12, subscribers: 4, calls_of_each: 400, pause: 0..20 };

/// The time between two reloads.
const POLICY_INTERVAL: Duration = Duration::from_secs(2);

/// Short times, so that approvals expire during a short run.
pub const POLICY: &str = r#"
unlisted_actions = "refuse"
[defaults]
approvals_required = 1
pending_ttl = "3s"
approved_ttl = "2s"
deny_cooldown = "2s"
max_pending = 3
[actions.delete_workspace]
self_approval = true
[actions.org_token_mint]
approvals_required = 2

# Operations in a series, with a budget and a quorum.
[actions.deploy]
approvals_required = 2
series_key = []
[[actions.deploy.cases]]
when = "true"
allow = true
budget = { name = "refunds", max_calls = 3, window = "1s" }

[[actions.refund.cases]]
when = "true"
allow = true
budget = { name = "refunds", max_calls = 3, window = "1s" }
"#;

/// The same policy, for the rules.
pub fn terms() -> Terms {
    Terms {
        quorums: [
            ("delete_workspace".to_owned(), 1),
            ("org_token_mint".to_owned(), 2),
            ("refund".to_owned(), 1),
            ("deploy".to_owned(), 2),
        ]
        .into(),
        pending_ttl: SignedDuration::from_secs(3),
        approved_ttl: SignedDuration::from_secs(2),
        deny_cooldown: SignedDuration::from_secs(2),
        max_pending: 3,
        budget: (3, SignedDuration::from_secs(1)),
        series: vec!["deploy".to_owned()],
    }
}

/// Responses and events that the runs must contain. Without them, they prove little.
const REQUIRED_COVERAGE: &[&str] = &[
    "require: let through",
    "require: replayed",
    "require: allowed",
    "require: PENDING",
    "require: DENIED",
    "require: TOO_MANY_PENDING",
    "require: IDEMPOTENCY_KEY_REUSED",
    "require: unknown",
    "decide: SELF_APPROVAL",
    "decide: unknown",
    "withdraw: done",
    "revoke: done",
    "report: done",
    "require: STOPPED",
    "require: WORKSPACE_DELETED",
    "CANCELLED",
    "CANCELLED by the policy",
    "DENIAL_LIFTED",
    "MARKED_STALE",
    "REVIEWED",
    "REVOKED while pending",
    "ESCALATED",
    "EXPIRED",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn random_histories_satisfy_all_invariants() {
    let mut rng = seeded_rng();
    let mut missing = REQUIRED_COVERAGE.to_vec();
    // On a busy machine, approvals expire before much happens to them. Then it takes more runs.
    for _ in 0..3 {
        let Figures { answers, events, lost, .. } = checked_run(rng.fork()).await;
        assert!(lost > 0, "nothing was lost around COMMIT");
        missing.retain(|it| !answers.contains_key(*it) && !events.contains_key(*it));
        if missing.is_empty() {
            return;
        }
    }
    panic!("{missing:?} never happened");
}

async fn checked_run(rng: Rng) -> Figures {
    let began = Instant::now();
    let (history, found, figures) = run(rng).await;
    println!(
        "{} calls of {} clients to {REPLICAS} servers in {:?}; {} servers killed, {} stopped, {} \
         crashes of the database, {} COMMITs or their responses lost\n  answers: {:?}\n  {} events: {:?}",
        history.calls.len(),
        TRAFFIC.clients,
        began.elapsed(),
        figures.kills,
        figures.stops,
        figures.crashes,
        figures.lost,
        figures.answers,
        history.events.len(),
        figures.events,
    );
    let first: Vec<_> = found.iter().take(5).collect();
    assert!(first.is_empty(), "{} violations, such as {first:#?}", found.len());
    figures
}

async fn run(mut rng: Rng) -> (History, Vec<String>, Figures) {
    let postgres = Postgres::start().await;
    let url = deploy(&postgres.cluster, DATABASE).await;
    let policy = format!("{POLICY}{BINDINGS}");
    let replicas = join_all((0..REPLICAS).map(|_| Replica::start(&url, &policy, rng.fork())));
    let replicas = replicas.await;
    let servers: Vec<_> = replicas.iter().map(Replica::address).collect();
    let traffic = Traffic::start(&servers, &TRAFFIC, &mut rng).await;
    let mut figures = Figures::default();
    let done = CancellationToken::new();
    let faults = async {
        let postgres = inject(&replicas, postgres, rng.fork(), &mut figures).await;
        done.cancel();
        postgres
    };
    let (postgres, strict_periods) =
        tokio::join!(faults, alternate_policies(&replicas, &policy, &traffic, &done));
    figures.lost = replicas.iter().map(Replica::lost).sum();
    let url = postgres.cluster.url(DATABASE);
    let (history, mut found) = traffic.end(replicas, &url, terms()).await;
    postgres.assert_no_deadlock();
    let history = History { strict_periods, ..history };
    found.extend(violations(&history));
    figures.count(&history);
    (history, found, figures)
}

/// Switches between a policy and a stricter one. Returns [`History::strict_periods`].
async fn alternate_policies(
    replicas: &[Replica],
    lenient: &str,
    traffic: &Traffic,
    done: &CancellationToken,
) -> Vec<Range<Duration>> {
    let strict = lenient
        .set("defaults.approvals_required", 2)
        .unset("actions.delete_workspace.self_approval");
    let mut periods = Vec::new();
    while !done.is_cancelled() {
        tokio::time::sleep(POLICY_INTERVAL).await;
        replicas[0].reload(&strict).await;
        tokio::time::sleep(POLICY_INTERVAL).await;
        join_all(replicas[1..].iter().map(|replica| replica.reload(&strict))).await;
        let start = traffic.now();
        tokio::time::sleep(POLICY_INTERVAL).await;
        periods.push(start..traffic.now());
        join_all(replicas.iter().map(|replica| replica.reload(lenient))).await;
    }
    periods
}

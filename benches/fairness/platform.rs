//! The throughput of one principal that serves many tenants. Limits for each principal must leave
//! it 0.95 of the baseline's.
//!
//! Each row mixes in the work that such limits apply to: reads and large requests.

use std::time::Duration;

use approval_client::proto::{
    GetApprovalRequest, ListApprovalsRequest, Outcome, WatchStart,
    watch_approvals_response::Message,
};
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tonic::transport::Endpoint;

use crate::{
    bench::{
        Bench, builds, envoy, is_selected,
        measure::{Figures, measure},
        place::Place,
    },
    site::{plan, request},
};

#[derive(Clone, Copy)]
enum Work {
    Plain,
    LockedLog,
    Reconnect,
    Envoy,
    DistantDatabase,
    /// Only large requests, with a distant database.
    LargeRequests,
}

/// The distant rows are last, because the servers stay behind the relay.
const ROWS: [(&str, Work); 6] = [
    ("plain", Work::Plain),
    ("locked", Work::LockedLog),
    ("reconnect", Work::Reconnect),
    ("envoy", Work::Envoy),
    ("distant", Work::DistantDatabase),
    ("distant-large", Work::LargeRequests),
];

const CALLERS: usize = 32;
const TENANTS: usize = 200;

/// How often the builds take turns, so that a busy machine affects both.
const ROUNDS: usize = 7;

/// One in so many requests is large.
const LARGE_REQUEST_INTERVAL: usize = 16;

/// The large requests that wait for the locked log.
const BLOCKED_CALLS: usize = 8;

const ROUND_TRIP: Duration = Duration::from_millis(2);

pub async fn compare() {
    let mut rows = ROWS.to_vec();
    rows.retain(|(name, _)| is_selected("platform") || is_selected(name));
    if rows.is_empty() {
        return;
    }

    let mut benches = Vec::new();
    for (build, program) in builds() {
        benches.push((build, Bench::start_build(&program).await));
    }

    println!("\nMedians, with the ratio to the first build in brackets.\n");
    println!("| platform | build | per second | per second of processor time |\n|---|---|--:|--:|");
    let mut has_relay = false;
    for (name, work) in rows {
        if matches!(work, Work::DistantDatabase | Work::LargeRequests) && !has_relay {
            has_relay = true;
            for (_, bench) in &mut benches {
                bench.restart_behind_relay(ROUND_TRIP).await;
            }
        }
        compare_row(&benches, name, work).await;
    }
}

async fn compare_row(benches: &[(&str, Bench)], name: &str, work: Work) {
    let mut rates = vec![Vec::new(); benches.len()];
    let mut cpu_rates = rates.clone();
    for round in 0..ROUNDS {
        for (index, (_, bench)) in benches.iter().enumerate() {
            let figures = measure_round(bench, &format!("{name} {round}"), work).await;
            let cpu = figures.database.server_cpu + figures.database.cpu;
            rates[index].push(figures.per_second);
            cpu_rates[index].push(1.0 / cpu.as_secs_f64());
        }
    }

    for (index, (build, _)) in benches.iter().enumerate() {
        println!("| {name} | {build} | {} | {} |", cell(&rates, index), cell(&cpu_rates, index));
    }
}

fn cell(rounds_by_build: &[Vec<f64>], build: usize) -> String {
    let value = median(rounds_by_build[build].clone());
    format!("{value:.0} ({:.2})", value / median(rounds_by_build[0].clone()))
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

async fn measure_round(bench: &Bench, what: &str, work: Work) -> Figures {
    match work {
        Work::Plain | Work::DistantDatabase => cycles(bench, what).await,
        Work::LockedLog => cycles_beside_a_locked_log(bench, what).await,
        Work::Reconnect => reconnects(bench, what).await,
        Work::LargeRequests => large_requests(bench, what).await,
        Work::Envoy => checks(bench, what).await,
    }
}

fn plan_for(number: usize) -> String {
    if number.is_multiple_of(LARGE_REQUEST_INTERVAL) { plan() } else { String::new() }
}

/// Requests, lists, reads, approves and uses an operation.
async fn cycles(bench: &Bench, what: &str) -> Figures {
    let place = Place::new(bench, what, CALLERS, TENANTS).await;
    let callers = vec![(bench.caller("backend").await, bench.caller("alice").await); CALLERS];

    let measuring = measure(what, callers, usize::MAX, move |(mut backend, alice), number| {
        let operation = place.operation(number);
        async move {
            let namespace = operation.namespace;
            let call = request(&namespace, &operation.workspace, number, &plan_for(number));
            let held = backend.0.require_approval(call.clone()).await.unwrap().into_inner();

            let list = ListApprovalsRequest {
                namespace: namespace.clone(),
                page_size: 1,
                ..Default::default()
            };
            alice.list(list).await;
            let approval_id = held.approval.as_ref().unwrap().id.clone();
            backend.0.get_approval(GetApprovalRequest { namespace, approval_id }).await.unwrap();

            alice.approve(&held).await;
            let used = backend.0.require_approval(call).await.unwrap().into_inner();
            assert_eq!(used.outcome(), Outcome::Approved);
        }
    });
    bench.with_costs(measuring).await
}

async fn cycles_beside_a_locked_log(bench: &Bench, what: &str) -> Figures {
    let stuck = Place::new(bench, &format!("stuck {what}"), BLOCKED_CALLS, 1).await;
    let mut session = bench.connect().await;
    let transaction = session.transaction().await.unwrap();
    let lock = "SELECT FROM approval_authority.log_locks WHERE namespace = $1 FOR UPDATE";
    assert_eq!(transaction.execute(lock, &[&stuck.namespace()]).await.unwrap(), 1);

    let mut blocked = JoinSet::new();
    for number in 0..BLOCKED_CALLS {
        let mut backend = bench.caller("backend").await;
        let call = request(stuck.namespace(), "w0", number, &plan());
        blocked
            .spawn(async move { while backend.0.require_approval(call.clone()).await.is_err() {} });
    }

    let figures = cycles(bench, what).await;
    blocked.shutdown().await;
    figures
}

async fn large_requests(bench: &Bench, what: &str) -> Figures {
    let place = Place::new(bench, what, CALLERS, TENANTS).await;
    let callers = vec![bench.caller("backend").await; CALLERS];
    let plan = plan();

    let measuring = measure(what, callers, usize::MAX, move |mut backend, number| {
        let operation = place.operation(number);
        let call = request(&operation.namespace, &operation.workspace, number, &plan);
        async move {
            backend.0.require_approval(call).await.unwrap();
        }
    });
    bench.with_costs(measuring).await
}

/// Opens a tenant's stream, and reads its pending request.
async fn reconnects(bench: &Bench, what: &str) -> Figures {
    let place = Place::new(bench, what, CALLERS, TENANTS).await;
    let backend = bench.caller("backend").await;
    join_all((0..TENANTS).map(async |number| {
        let call = request(&place.operation(number).namespace, "w0", number, &plan_for(number));
        backend.0.clone().require_approval(call).await.unwrap();
    }))
    .await;

    // A connection each, because HTTP/2 servers close one that cancels very many streams.
    let viewers = join_all((0..CALLERS).map(|_| bench.caller("viewer"))).await;
    let measuring = measure(what, viewers, usize::MAX, move |viewer, number| {
        let namespace = place.operation(number).namespace;
        async move {
            let mut stream = viewer.watch(&namespace, WatchStart::Pending).await;
            loop {
                let response = stream.message().await.unwrap().unwrap();
                if matches!(response.message, Some(Message::PendingApproval(_))) {
                    break;
                }
            }
        }
    });
    bench.with_costs(measuring).await
}

/// Checks requests that need no approval.
async fn checks(bench: &Bench, what: &str) -> Figures {
    let endpoint = Endpoint::from_shared(format!("http://{}", bench.servers[0].address)).unwrap();
    let channels = vec![endpoint.connect().await.unwrap(); CALLERS];

    let measuring = measure(what, channels, usize::MAX, |channel, number| async move {
        let token = "backend-token-for-benches";
        assert!(envoy::check(&channel, token, "", "PUT /uploads/plan", &plan_for(number)).await);
    });
    bench.with_costs(measuring).await
}

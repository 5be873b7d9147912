//! Compares two builds on calls as they occur in production: with tags, a team lead, a second
//! server, a reported result, and a workspace that is stopped.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use approval_client::proto::{
    GetApprovalRequest, OperationResult, Outcome, ReportResultRequest, StopRequest,
};
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::{
    BUDGET, DEFAULT_CALLERS,
    bench::{Bench, Caller, Deployment, measure::measure, percentile, place::Place, simple},
    callers, cycle,
    remote::print_row,
};

/// The simulated round trip. It is so long that all other time is negligible.
const COUNTING_ROUND_TRIP: Duration = Duration::from_millis(50);
const REAL_ROUND_TRIP: Duration = Duration::from_millis(2);

const POLICY: &str = r#"
[actions.transfer]
approvals_required = 2
cases = [{ when = "'small-team' in tags", approvals_required = 1 }]

[actions.deploy]
fields = { n = "number" }
series_key = []

[[bindings]]
role = "approver"
principals = ["tokens:lead"]
namespaces = ["*"]
workspaces = ["root"]
actions = ["*"]

[[bindings]]
role = "requester"
principals = ["tokens:team"]
namespaces = ["*"]
workspaces = ["root"]
"#;

const STEPS: [&str; 7] = [
    "a request whose terms read tags",
    "a lead's Decide",
    "its use on a server that has not seen it",
    "ReportResult",
    "a call within a budget",
    "a request in a series",
    "a use in a series",
];

pub async fn compare(baseline: &Path) {
    println!("{:<56} {:>8} {:>8} {:>9}", "real calls", "new", "old", "new / old");
    let mut rows = Vec::new();
    for program in [Path::new(crate::CURRENT_BINARY), baseline] {
        rows.push([count_round_trips(program).await, measure_times(program).await].concat());
    }
    for ((name, new), (_, old)) in rows[0].iter().zip(&rows[1]) {
        print_row(name, [*new, *old]);
    }
}

/// Two servers whose database is a round trip away. Also returns the owner's URL at that distance.
async fn deploy(program: &Path, round_trip: Duration) -> (Bench, String) {
    let mut files = Deployment::default();
    files.policy += &format!("{BUDGET}{POLICY}");
    let mut bench = Bench::deploy(program, &files).await;
    let relay = bench.restart_behind_relay(round_trip).await;
    bench.add_server().await;
    (bench, format!("{} user=authority", relay.url))
}

async fn count_round_trips(program: &Path) -> Vec<(String, f64)> {
    let (mut bench, _) = deploy(program, COUNTING_ROUND_TRIP).await;
    // The fastest counts, because a new connection first prepares its statements.
    let steps = step_times(&bench, 8).await.map(|mut times| percentile(&mut times, 0));
    let mut times = Vec::from_iter(STEPS.into_iter().zip(steps));
    let [ungated, other_tenant] = crowd_times(&bench).await;
    times.push(("32 ungated calls beside a stop", ungated));
    times.push(("another tenant's GetApproval meanwhile", other_tenant));
    times.push(("a connection's first batch", first_batch_time(&mut bench).await));
    let row = |(name, time): (&str, Duration)| {
        (format!("round trips of {name}"), time.div_duration_f64(COUNTING_ROUND_TRIP))
    };
    times.into_iter().map(row).collect()
}

async fn measure_times(program: &Path) -> Vec<(String, f64)> {
    let (mut bench, distant_url) = deploy(program, REAL_ROUND_TRIP).await;
    let steps = step_times(&bench, 100).await.map(|mut times| percentile(&mut times, 50));
    let real_cycle: Duration = steps[..4].iter().sum();
    let mut rows =
        vec![("ms of the first four together".to_owned(), real_cycle.as_secs_f64() * 1e3)];

    bench.servers.truncate(1);
    for (name, subject, is_stopped) in
        [("beside a stop", "backend", true), ("of a subtree's requester", "team", false)]
    {
        let place = Place::new(&bench, name, DEFAULT_CALLERS, 1).await;
        if is_stopped {
            stop_another_workspace(&bench, &place).await;
        }
        let callers = callers(&bench, subject, DEFAULT_CALLERS).await;
        let figures = measure(name, callers, usize::MAX, move |caller, number| {
            let place = place.clone();
            async move { ungated(&caller, &place, number).await }
        });
        rows.push((format!("ungated calls a second {name}"), figures.await.per_second));
    }

    let lone_cycle = cycle(&bench, "lone cycle", 1, 1).await.p50;
    bench.connect().await.batch_execute(include_str!("../bench/simple.sql")).await.unwrap();
    bench.url = distant_url;
    let simple_cycle = simple::cycle(&bench, "simple cycle", 1, 1).await.p50;
    rows.push((
        "a lone cycle / the simple gate's".to_owned(),
        lone_cycle.div_duration_f64(simple_cycle),
    ));
    rows
}

async fn timed<T>(times: &mut Vec<Duration>, call: impl Future<Output = T>) -> T {
    let start = Instant::now();
    let answer = call.await;
    times.push(start.elapsed());
    answer
}

/// The times of each of [`STEPS`].
async fn step_times(bench: &Bench, rounds: usize) -> [Vec<Duration>; 7] {
    let place = Place::new(bench, "steps", 1, 1).await;
    let tag = "SET session_replication_role = replica;
        UPDATE approval_authority.workspaces SET tags = '[\"small-team\"]' WHERE id = 'root'";
    bench.connect().await.batch_execute(tag).await.unwrap();
    let backend = bench.caller("backend").await;
    let mut elsewhere = bench.caller_of(&bench.servers[1], "backend").await;
    let lead = bench.caller("lead").await;
    let mut times: [Vec<Duration>; 7] = Default::default();
    let [request, decide, first_use, report, budget, series_request, series_use] = &mut times;
    for number in 0..rounds {
        let operation = place.operation(number);
        let held = timed(request, backend.ask_for("transfer", &operation)).await;
        timed(decide, lead.approve(&held)).await;
        let used = timed(first_use, elsewhere.ask_for("transfer", &operation)).await;
        assert_eq!(used.outcome(), Outcome::Approved);
        let result = ReportResultRequest {
            namespace: operation.namespace.clone(),
            approval_id: used.approval.unwrap().id,
            result: OperationResult::Succeeded.into(),
            ..Default::default()
        };
        timed(report, elsewhere.0.report_result(result)).await.unwrap();

        let allowed = timed(budget, backend.ask_for("refund", &operation)).await;
        assert_eq!(allowed.outcome(), Outcome::NotRequired);
        let held = timed(series_request, backend.ask_for("deploy", &operation)).await;
        lead.approve(&held).await;
        let used = timed(series_use, backend.ask_for("deploy", &operation)).await;
        assert_eq!(used.outcome(), Outcome::Approved);
    }
    times
}

async fn stop_another_workspace(bench: &Bench, place: &Place) {
    let stop = StopRequest {
        namespace: place.namespace().to_owned(),
        workspace_id: "suspended".to_owned(),
        reason: "unpaid".to_owned(),
        ..Default::default()
    };
    bench.caller("alice").await.0.stop(stop).await.unwrap();
}

async fn ungated(caller: &Caller, place: &Place, number: usize) {
    let answer = caller.ask_for("read", &place.operation(number)).await;
    assert_eq!(answer.outcome(), Outcome::NotRequired);
}

/// The median time of 32 concurrent calls beside a stop, and of another tenant's read meanwhile.
async fn crowd_times(bench: &Bench) -> [Duration; 2] {
    let place = Place::new(bench, "crowd", 32, 1).await;
    stop_another_workspace(bench, &place).await;
    let backend = bench.caller("backend").await;
    let mut viewer = bench.caller("viewer").await;
    let other = Place::new(bench, "other tenant", 1, 1).await.operation(0);
    let read = GetApprovalRequest {
        approval_id: backend.ask_about(&other).await.approval.unwrap().id,
        namespace: other.namespace,
    };
    let mut times = [Vec::new(), Vec::new()];
    let [of_crowd, of_read] = &mut times;
    for _ in 0..9 {
        let crowd = join_all((0..32).map(|number| ungated(&backend, &place, number)));
        let meanwhile = async {
            sleep(COUNTING_ROUND_TRIP / 2).await;
            timed(of_read, viewer.0.get_approval(read.clone())).await.unwrap();
        };
        tokio::join!(timed(of_crowd, crowd), meanwhile);
    }
    times.map(|mut times| percentile(&mut times, 50))
}

/// The background jobs of a new server open connections, but run no batch on them. The fastest
/// attempt is one that finds such a connection free.
async fn first_batch_time(bench: &mut Bench) -> Duration {
    let place = Place::new(bench, "first batch", 1, 1).await;
    bench.servers.truncate(1);
    let mut times = Vec::new();
    for number in 0..4 {
        bench.restart_server().await;
        let backend = bench.caller("backend").await;
        let is_idle = "SELECT count(*) > 2 AND bool_and(state_change < now() - interval '60 ms')
            FROM pg_stat_activity WHERE usename = 'service'";
        let client = bench.connect().await;
        while !client.query_one(is_idle, &[]).await.unwrap().get::<_, bool>(0) {
            sleep(Duration::from_millis(5)).await;
        }
        timed(&mut times, backend.ask_about(&place.operation(number))).await;
    }
    percentile(&mut times, 0)
}
